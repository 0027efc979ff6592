//! The oracles: each observes a simulated run or reads a history, and reports violations.
//!
//! ```text
//!   world --Observation--> Oracles --+-- raft, durability, agreement, membership, lease, auth,
//!                                    |   reconfig, version, compaction, bounds, progress,
//!                                    |   liveness, history, retention, admin, etcd, facts,
//!                                    |   prompt, failover, rest, replies, catch-up, fitness,
//!                                    |   abandoned, failed-write, admission, fairness,
//!                                    |   cause: at once
//!                                    +-- Recorder --at the end--> linear, watch, locks, restore
//! ```
//!
//! An oracle is an [`Observer`]: it receives every event and returns a [`Violation`] with a
//! one-sentence description as soon as it finds one. The last event, `Finished`, asks for the final
//! verdict. No oracle answers "unknown". If a violation ends the run, the history so far is checked
//! as well, because the violation may only be the effect of an earlier wrong response.
//!
//! The "world" is the simulated machines, network, disks and clocks. A `ShellObservation` comes
//! from the simulator's event loop around a member, and shows, for example, the member's inputs and
//! outputs. `HistoryParted` says that a documented exception to the guarantees has let the members'
//! data diverge. After it, only `bounds` and the simulator's own checks go on.
//!
//! Invariants:
//! - an oracle never reads the memory of `core`: it checks only what leaves the members;
//! - no oracle takes an expected value from the member that it checks, and a fact that lets one
//!   oracle skip a check is itself checked by another one;
//! - each oracle has tests with a correct run that it accepts and incorrect ones that it rejects.

use quorate_core::tight_limits::TightLimits;
use quorate_core::time::{Duration, Time};
use quorate_io_sim::world::bucket::BucketObservation;
use quorate_io_sim::world::observe::{Observation, Observer, Stop, Verdict, Violation};
use quorate_io_sim::world::shell_observation::ShellObservation;

use crate::history::{History, Recorder};
use crate::model::{Model, Settings};

mod abandoned;
mod admin;
mod admission;
pub mod agreement;
pub mod auth;
mod backup;
pub mod bounds;
mod catch_up;
mod cause;
mod cluster;
pub mod compaction;
pub mod durability;
mod earliest;
mod etcd_member;
mod facts;
mod failed_writes;
mod failover;
mod fitness;
mod history;
pub mod lease;
mod limits;
pub mod linear;
pub mod liveness;
pub mod locks;
mod logs;
mod member_list;
pub mod membership;
pub mod progress;
mod prompt;
pub mod raft;
pub mod reconfig;
mod replies;
mod rest;
pub mod version;
pub mod watch;
pub mod wgl;

pub(crate) use earliest::Earliest;

/// No event comes later.
const END: Time = Time(u64::MAX);

/// A violation of correctness.
pub(crate) fn wrong(oracle: &'static str, what: String) -> Violation {
    Violation { verdict: Verdict::Correctness, oracle, what }
}

/// Checks a recorded history with the oracles that need nothing else.
pub fn check_history(history: &History, settings: Settings) -> Result<(), Violation> {
    Earliest::of(|earliest| review_history(history, &Model::new(settings), earliest))
}

/// Notes the wrong responses and watch events of a history that begins in this state.
pub(crate) fn review_history(history: &History, start: &Model, earliest: &mut Earliest) {
    linear::review(history, start, earliest);
    watch::review(history, start.clone(), earliest);
}

/// Declares the struct `List` of oracles, and passes every kind of event to each of them in this
/// order. So no oracle in the list can miss an event.
macro_rules! list_oracles {
    ($($name:ident: $oracle:ty,)+) => {
        #[derive(Default)]
        struct List {
            $($name: $oracle,)+
        }

        impl List {
            fn observe(&mut self, at: Time, seen: &Observation) -> Result<(), Violation> {
                $(self.$name.observe(at, seen)?;)+
                Ok(())
            }

            fn observe_shell(
                &mut self,
                at: Time,
                seen: &ShellObservation<'_>,
            ) -> Result<(), Violation> {
                $(self.$name.observe_shell(at, seen)?;)+
                Ok(())
            }

            fn observe_bucket(
                &mut self,
                at: Time,
                seen: &BucketObservation,
            ) -> Result<(), Violation> {
                $(self.$name.observe_bucket(at, seen)?;)+
                Ok(())
            }
        }
    };
}

// The first violation ends a run, so the general oracles come after those for specific features.
list_oracles! {
    history: history::OneHistory,
    raft: raft::Raft,
    durability: durability::Durability,
    agreement: agreement::Agreement,
    compaction: compaction::Compaction,
    bounds: bounds::Bounds,
    limits: limits::Limits,
    liveness: liveness::Liveness,
    lease: lease::Lease,
    membership: membership::Membership,
    rights: auth::Rights,
    reconfig: reconfig::Reconfig,
    versions: version::Versions,
    progress: progress::Progress,
    locks: locks::Locks,
    backup: backup::Backup,
    admin: admin::Admin,
    etcd_member: etcd_member::EtcdMember,
    facts: facts::TrueFacts,
    admissions: admission::Admissions,
    prompt: prompt::Prompt,
    failover: failover::Failover,
    fitness: fitness::Fitness,
    abandoned: abandoned::Abandoned,
    failed_writes: failed_writes::FailedWrites,
    rest: rest::AtRest,
    replies: replies::Replies,
    catch_up: catch_up::CatchUp,
    causes: cause::Causes,
}

/// All oracles as one observer.
#[derive(Default)]
pub struct Oracles {
    list: List,
    recorder: Recorder,
    settings: Settings,
    /// Whether the run came to its end, where the whole history is checked.
    is_finished: bool,
    /// Whether the history was checked already: at the end of the run, after a violation, or after
    /// `HistoryParted`.
    is_reviewed: bool,
    /// The first wrong event of the history.
    first_wrong: Option<(Time, Violation)>,
}

impl Oracles {
    /// The same oracles for members some of whose limits are tightened.
    #[must_use]
    pub fn with_tight_limits(mut self, tight_limits: TightLimits) -> Self {
        self.list.bounds = bounds::Bounds::new(tight_limits);
        self
    }

    /// The same oracles for members whose automatic compaction keeps history for this time.
    #[must_use]
    pub fn with_history_kept_for(mut self, kept_for: Duration) -> Self {
        self.list.compaction = compaction::Compaction::keeping(kept_for);
        self
    }

    /// The same oracles for members that notify idle watches in this interval.
    #[must_use]
    pub fn with_progress_every(mut self, interval: Duration) -> Self {
        self.list.progress = progress::Progress::every(interval);
        self
    }

    /// All oracles, for a cluster with these timeouts and clocks.
    pub fn all(pace: liveness::Pace) -> Self {
        let lease_ttl_min = i64::try_from(pace.lease_ttl_min()).unwrap_or(i64::MAX);
        let list = List {
            lease: lease::Lease::new(pace),
            liveness: liveness::Liveness::new(pace),
            fitness: fitness::Fitness::new(pace),
            failed_writes: failed_writes::FailedWrites::new(pace),
            causes: cause::Causes::new(pace),
            rights: auth::Rights::new(pace),
            admin: admin::Admin::new(pace.election_timeout),
            ..List::default()
        };
        let settings = Settings { lease_ttl_min, ..Settings::default() };
        Self { list, settings, ..Self::default() }
    }

    /// Takes the history, and finds its first wrong event before that time. Later calls find the
    /// same one.
    fn review_history(&mut self, until: Time) -> Result<(), Violation> {
        if !std::mem::replace(&mut self.is_reviewed, true) {
            self.first_wrong = self.find_first_wrong().filter(|(at, _)| *at < until);
        }
        self.first_wrong.clone().map_or(Ok(()), |(_, violation)| Err(violation))
    }

    fn find_first_wrong(&mut self) -> Option<(Time, Violation)> {
        let mut earliest = Earliest::new(self.recorder.commits().to_vec());
        let mut history = std::mem::take(&mut self.recorder).into_history();
        if !self.is_finished {
            history.forget_last_lease_answers();
        }
        review_history(&history, &Model::new(self.settings), &mut earliest);
        self.list.locks.review(&history, self.settings, &mut earliest);
        self.list.agreement.review_hashes(&history, self.settings, &mut earliest);
        earliest.finish()
    }
}

impl Observer for Oracles {
    fn observe(&mut self, at: Time, seen: &Observation) -> Result<(), Violation> {
        check_crash(seen)?;
        if self.is_reviewed {
            return self.list.bounds.observe(at, seen);
        }
        self.recorder.observe(at, seen)?;
        self.list.observe(at, seen)?;
        if matches!(seen, Observation::Finished { .. }) {
            self.is_finished = true;
            return self.review_history(END);
        }
        Ok(())
    }

    fn observe_shell(&mut self, at: Time, seen: &ShellObservation<'_>) -> Result<(), Violation> {
        if let ShellObservation::HistoryParted { since, .. } = seen {
            // A wrong event from `since` on is no violation, even if the check at the end of the
            // run has already found it.
            self.first_wrong.take_if(|(at, _)| *at >= *since);
            return self.review_history(*since);
        }
        if self.is_reviewed {
            return self.list.bounds.observe_shell(at, seen);
        }
        if let ShellObservation::Configured(config) = seen {
            self.settings.txn_ops_max = config.txn_ops_max;
            self.list.limits = limits::Limits::new(config);
        }
        if matches!(seen, ShellObservation::FoundingAbandoned) {
            self.list.raft = raft::Raft::default();
        }
        self.recorder.observe_shell(at, seen)?;
        // These two also need the calls that were committed so far.
        self.list.facts.check(seen, self.recorder.log(), self.settings)?;
        let List { admissions, rights, .. } = &mut self.list;
        admissions.check(seen, self.recorder.log(), rights, self.settings)?;
        self.list.observe_shell(at, seen)
    }

    fn observe_bucket(&mut self, at: Time, seen: &BucketObservation) -> Result<(), Violation> {
        if self.is_reviewed {
            return Ok(());
        }
        self.list.backup.check(at, seen, &self.recorder, self.settings)?;
        self.list.observe_bucket(at, seen)
    }

    fn review(&mut self) -> Option<(Time, Violation)> {
        self.review_history(END).err().and(self.first_wrong.clone())
    }
}

/// A member must never panic.
fn check_crash(seen: &Observation) -> Result<(), Violation> {
    let Observation::Stopped { member, why: Stop::Panic(message) } = seen else { return Ok(()) };
    let what = format!("member {member} panicked: {message}");
    Err(Violation { verdict: Verdict::Crash, oracle: "panic", what })
}

#[cfg(test)]
pub(crate) mod tests;
