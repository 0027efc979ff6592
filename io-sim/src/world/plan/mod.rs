//! The plan of a run: the size of the cluster, its random faults, the timed faults, and what the
//! clients do.
//!
//! ```text
//!   seed --draw--> Plan <--read, write--> text
//!                    `--> World
//! ```
//!
//! The simulator runs a plan, not a seed: a failure replays from its text even after the generator
//! has changed, and a shrinker can remove lines. Faults of single messages and writes are drawn
//! during the run, from the plan's seed and fault profile.

#[doc(hidden)]
pub use crate::renamed::in_world_plan::*;

use crate::world::engine::plain_text::{worded_enum, worded_struct};

mod bad_days;
mod calls;
mod faults;
mod generate;
pub(crate) mod implied;
mod insisting;
mod limits;
mod load;
mod machines;
pub(crate) mod numbers;
mod schedule;
mod setup;
mod text;
mod worst_days;

pub use calls::ClientCall;
pub use numbers::{Direction, Replacement};
pub use schedule::{Schedule, Setup};
pub use text::{PlanError, schedule_key};

worded_struct! {
    /// Size of the cluster and its load. Times are in milliseconds.
    Shape {
        /// Members.
        nodes,
        /// Duration of the fault phase, in seconds.
        seconds,
        /// Clients that make calls; the last of them does not wait for answers.
        workers,
        /// Clients that watch.
        watchers,
        /// Clients that each renew one lease.
        keepers,
        /// Calls per second, over all workers.
        rate,
        /// Number of keys.
        keys,
        /// Transactions per thousand calls.
        txn_per_mille,
        /// Interval between compactions.
        compact_every_ms,
        /// Interval between bursts of leases that end together; 0: none.
        burst_every_ms,
        /// Applied entries between two snapshots.
        snapshot_count,
        /// Entries kept for slow followers.
        catchup_entries,
        /// TTL of renewed leases, in seconds; no other lease is longer.
        lease_ttl,
        /// Heartbeat interval of the cluster.
        heartbeat_ms,
        /// Election timeout of the cluster.
        election_ms,
        /// Spare machines, which may join the cluster.
        spares,
        /// Users besides root, whose names workers use; 0: authentication is never enabled.
        users,
        /// Lifetime of an unused auth token, in milliseconds; 0: the default.
        token_ms,
        /// Age at which members compact revisions by themselves; 0: never.
        auto_compact_ms,
        /// Quota of the store, in bytes; 0: the default.
        quota_bytes,
        /// Interval at which members learn their store's size, and an operator clears alarms and
        /// revokes leases that outlive the run; 0: never.
        upkeep_ms,
        /// 1: watchers also choose extreme numbers.
        extremes,
    }
}

worded_struct! {
    /// Random faults, which may strike at any time. Probabilities are fractions of 2^32.
    FaultProfile {
        /// Base latency between members, in microseconds.
        peer_us,
        /// Base latency between clients and members, in microseconds.
        client_us,
        /// A message between members is lost.
        drop,
        /// A message between members arrives twice.
        duplicate,
        /// A message between members overtakes others.
        reorder,
        /// A message between members takes a hundred times as long.
        slow,
        /// A message arrives at another member.
        misdeliver,
        /// A client's request is lost.
        request_lost,
        /// An answer to a client is lost.
        reply_lost,
        /// A connection breaks, and the messages on it are lost.
        reset,
        /// The transfer of a snapshot fails halfway.
        image_cut,
        /// Maximum drift of clocks, in parts per million.
        drift_ppm,
        /// Maximum additional time of a state machine's turn, in microseconds.
        step_us,
        /// Time after which a slow watcher returns credit, in milliseconds.
        credit_ms,
        /// Interval between checkpoints of a lease.
        checkpoint_ms,
        /// Interval between progress notifications of an idle watch.
        progress_ms,
        /// A proposal is refused, as by an overloaded leader.
        refuse,
        /// A snapshot is sent twice.
        image_twice,
        /// A snapshot takes many seconds.
        image_late,
        /// Applied entries between two snapshots; 0: the value in the shape.
        snapshot_count,
        /// Entries kept for slow followers, plus one; 0: the value in the shape.
        catchup_entries,
        /// Tightened limits in the members, as a bit mask.
        pinch,
    }
}

worded_enum! {
    /// A timed fault. Members are numbered from 0; `rest` is in nanoseconds.
    Fault {
        /// A member loses power after some more outputs, and restarts later.
        Crash "crash" {
            /// The member.
            node,
            /// Number of outputs still executed.
            outputs,
            /// Downtime.
            rest,
        }
        /// The leader loses power after some more outputs, and restarts later.
        CrashLeader "crash-leader" {
            /// Number of outputs still executed.
            outputs,
            /// Downtime.
            rest,
        }
        /// All members lose power at once.
        CrashAll "crash-all" {
            /// Downtime.
            rest,
        }
        /// A member pauses.
        Pause "pause" {
            /// The member.
            node,
            /// Duration.
            rest,
            /// 1: its clock stands still, too, so it does not notice.
            frozen,
        }
        /// The leader pauses.
        PauseLeader "pause-leader" {
            /// Duration.
            rest,
            /// 1: its clock stands still, too, so it does not notice.
            frozen,
        }
        /// All messages from one set of members to another are lost. Sets are bit masks.
        Cut "cut" {
            /// Senders.
            from,
            /// Receivers.
            to,
            /// 1: in both directions.
            both,
            /// Duration.
            rest,
        }
        /// The leader is cut off from the other members.
        IsolateLeader "isolate-leader" {
            /// 0: both ways, 1: it receives nothing, 2: it can send nothing.
            way,
            /// Duration.
            rest,
        }
        /// Messages on one link are delayed, and arrive in order at the end.
        Clog "clog" {
            /// Sender.
            from,
            /// Receiver.
            to,
            /// Duration.
            rest,
        }
        /// The connections between two members break.
        Reset "reset" {
            /// Sender.
            from,
            /// Receiver.
            to,
        }
        /// A member and its clients are cut off from each other.
        CutClients "cut-clients" {
            /// The member.
            node,
            /// 0: both ways, 1: requests are lost, 2: answers are lost.
            way,
            /// Duration.
            rest,
        }
        /// All operations of a disk take longer.
        SlowDisk "slow-disk" {
            /// The member.
            node,
            /// Duration of operations, in percent of the normal one.
            percent,
            /// Duration.
            rest,
        }
        /// A disk completes no operation for some time.
        StallDisk "stall-disk" {
            /// The member.
            node,
            /// Duration.
            rest,
        }
        /// A disk completes no operation until the member is killed and restarts with a working
        /// disk.
        HangDisk "hang-disk" {
            /// The member.
            node,
            /// Time until the restart.
            rest,
        }
        /// The next sync fails: the member halts, and restarts later.
        FailSync "fail-sync" {
            /// The member.
            node,
            /// Downtime.
            rest,
        }
        /// A member applies entries slowly.
        LagApply "lag-apply" {
            /// The member.
            node,
            /// Additional time of each turn, in nanoseconds.
            step,
            /// Duration.
            rest,
        }
        /// A clock changes its rate.
        TurnClock "turn-clock" {
            /// The member.
            node,
            /// Drift in parts per million, plus one million.
            pace,
        }
        /// An operator moves leadership.
        MoveLeader "move-leader" {
            /// The new leader.
            node,
        }
        /// The store completes no operation for some time; the log still does.
        StallStore "stall-store" {
            /// The member.
            node,
            /// Duration.
            rest,
        }
        /// Messages to one member arrive at another, because its address was reassigned.
        Misroute "misroute" {
            /// Sender.
            from,
            /// Receiver.
            to,
            /// The member at which they arrive.
            at,
            /// Duration.
            rest,
        }
        /// A member stops, gets another disk, and restarts.
        ReplaceDisk "replace-disk" {
            /// The member.
            node,
            /// The number of a [`Replacement`]: the disk and the flags with which it starts.
            existing,
            /// 1: an orderly stop, so the messages it sent last still arrive.
            orderly,
            /// Downtime.
            rest,
        }
        /// A member loses power, and restarts with rows missing from its store. The newest rows of
        /// the table `meta` are always kept.
        LoseRows "lose-rows" {
            /// The member.
            node,
            /// Number of the table; that of `meta` means all other tables together.
            table,
            /// 0: the newest rows, 1: the oldest, 2: random ones, 3: all.
            how,
            /// Lost rows per thousand, unless all are lost.
            share,
            /// Downtime.
            rest,
        }
        /// A member's disk is nearly full for some time.
        FillDisk "fill-disk" {
            /// The member.
            node,
            /// Duration.
            rest,
        }
        /// A member has little memory for some time.
        Starve "starve" {
            /// The member.
            node,
            /// 0: little, 1: none.
            level,
            /// Duration.
            rest,
        }
        /// A member's store rewrites its files, which frees space.
        RewriteFiles "rewrite-files" {
            /// The member.
            node,
        }
        /// A read outside of the state machine finds a damaged row: the member needs a snapshot.
        Damage "damage" {
            /// The member.
            node,
        }
    }
}

worded_enum! {
    /// A membership change by the operator. Members are given by their place in the member list.
    MemberChange {
        /// Adds a spare machine.
        Add "add" {
            /// 1: as a learner.
            learner,
        }
        /// Promotes a learner.
        Promote "promote" {}
        /// Removes a member.
        Remove "remove" {
            /// The member.
            place,
        }
        /// Removes the leader.
        RemoveLeader "remove-leader" {}
        /// Removes a member that is down.
        RemoveSilent "remove-silent" {}
        /// Loses a machine with its disk, removes its member, and adds another.
        Replace "replace" {
            /// The member.
            place,
        }
        /// Changes a member's peer URLs.
        Update "update" {
            /// The member.
            place,
        }
        /// Moves leadership.
        MoveLeader "move" {
            /// The new leader.
            place,
        }
    }
}

worded_enum! {
    /// A change by the auth admin. Users and roles are given by number; 0 is the user and the role
    /// root. A span is a number of keys, as in [`ClientCall`].
    AuthChange {
        /// Enables authentication.
        Enable "enable" {}
        /// Disables authentication.
        Disable "disable" {}
        /// Adds a user.
        AddUser "add-user" {
            /// The user.
            user,
        }
        /// Deletes a user.
        DeleteUser "delete-user" {
            /// The user.
            user,
        }
        /// Changes a user's password, which ends the user's tokens.
        ChangePassword "change-password" {
            /// The user.
            user,
        }
        /// Adds a role.
        AddRole "add-role" {
            /// The role.
            role,
        }
        /// Deletes a role.
        DeleteRole "delete-role" {
            /// The role.
            role,
        }
        /// Grants a role to a user.
        Grant "grant-role" {
            /// The user.
            user,
            /// The role.
            role,
        }
        /// Revokes a role from a user.
        Withdraw "withdraw-role" {
            /// The user.
            user,
            /// The role.
            role,
        }
        /// Grants a permission to a role.
        Permit "permit" {
            /// The role.
            role,
            /// The first key.
            key,
            /// Number of keys.
            span,
            /// 0: read, 1: write, 2: both.
            kind,
        }
        /// Revokes a permission from a role.
        Forbid "forbid" {
            /// The role.
            role,
            /// The first key.
            key,
            /// Number of keys.
            span,
        }
    }
}

/// An auth change and its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimedAuthChange {
    /// Earliest time, in nanoseconds.
    pub at: u64,
    /// The change.
    pub order: AuthChange,
}

/// A membership change and its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimedMemberChange {
    /// Earliest time, in nanoseconds.
    pub at: u64,
    /// The change.
    pub member_change: MemberChange,
}

/// A fault and its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimedFault {
    /// Time in nanoseconds.
    pub at: u64,
    /// The fault.
    pub fault: Fault,
}

/// A call, its worker and its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimedCall {
    /// Earliest time, in nanoseconds.
    pub at: u64,
    /// The worker.
    pub worker: u64,
    /// The call.
    pub client_call: ClientCall,
}

/// Seed, cluster size, faults and calls of a run. A [`Schedule`] adds its setup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// Seed of all random numbers drawn during the run.
    pub seed: u64,
    /// Size of the cluster and its load.
    pub shape: Shape,
    /// Random faults.
    pub fault_profile: FaultProfile,
    /// Machines that must work in the end, as a bit mask; also others, if the membership at that
    /// time needs them.
    pub quorum: u64,
    /// Timed faults, sorted by time.
    pub faults: Vec<TimedFault>,
    /// Calls of the workers, sorted by time.
    pub client_calls: Vec<TimedCall>,
    /// Membership changes, sorted by time.
    pub member_changes: Vec<TimedMemberChange>,
    /// Auth changes, sorted by time.
    pub auth_changes: Vec<TimedAuthChange>,
}

impl Plan {
    /// Time at which faults end within the quorum, in nanoseconds.
    pub(crate) fn healing(&self) -> u64 {
        self.shape.seconds * 1_000_000_000
    }

    /// Number of machines, spares included.
    pub(crate) fn machines(&self) -> usize {
        (self.shape.nodes + self.shape.spares) as usize
    }

    /// Number of machines that may have become members by this time. Faults choose among them.
    fn machines_at(&self, at: u64) -> u64 {
        let earlier = self.member_changes.iter().take_while(|it| it.at <= at);
        let adds = |it: &&TimedMemberChange| {
            matches!(it.member_change, MemberChange::Add { .. } | MemberChange::Replace { .. })
        };
        self.shape.nodes + self.shape.spares.min(earlier.filter(adds).count() as u64)
    }
}

impl Shape {
    /// The reference scenario: three members, 100 calls per second, watchers, leases.
    pub const R3: Self = Self {
        nodes: 3,
        seconds: 60,
        workers: 8,
        watchers: 20,
        keepers: 10,
        rate: 100,
        keys: 40,
        txn_per_mille: 100,
        compact_every_ms: 10_000,
        burst_every_ms: 15_000,
        snapshot_count: 500,
        catchup_entries: 100,
        lease_ttl: 10,
        heartbeat_ms: 100,
        election_ms: 1_000,
        spares: 0,
        users: 0,
        token_ms: 0,
        auto_compact_ms: 0,
        quota_bytes: 0,
        upkeep_ms: 0,
        extremes: 0,
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plan_round_trips_through_text() {
        for seed in 0..20 {
            let shape = Shape { seconds: 10, nodes: 3 + 2 * (seed % 2), ..Shape::R3 };
            let plan = Plan::draw(seed, shape);
            assert!(!plan.client_calls.is_empty());
            assert_eq!(Plan::read(&plan.write()), Ok(plan));
        }
    }

    #[test]
    fn parse_error_names_its_line() {
        let text = Plan::draw(1, Shape { seconds: 1, ..Shape::R3 }).write();
        let wrong = format!("{text}fault 5 meteor 1\n");
        let line = wrong.lines().count();
        let what = format!("unknown fault: meteor; the kinds are {}", Fault::WORDS.join(", "));
        assert_eq!(Plan::read(&wrong), Err(PlanError { line, what }));
        let what = "this fault is written as `fill-disk NODE REST`".into();
        assert_eq!(
            Plan::read(&format!("{text}fault 5 fill-disk\n")),
            Err(PlanError { line, what })
        );
    }

    #[test]
    fn another_seed_is_another_plan_and_faults_are_in_order() {
        let plans: Vec<_> =
            (0..80).map(|seed| Plan::draw(seed, Shape { rate: 1, ..Shape::R3 })).collect();
        let mut words = std::collections::BTreeSet::new();
        let mut kinds = std::collections::BTreeSet::new();
        for plan in &plans {
            assert!(plan.faults.is_sorted_by_key(|timed_fault| timed_fault.at));
            assert!(plan.client_calls.is_sorted_by_key(|planned_call| planned_call.at));
            assert!(plan.member_changes.is_sorted_by_key(|planned_change| planned_change.at));
            kinds.extend(
                plan.member_changes
                    .iter()
                    .map(|planned_change| planned_change.member_change.word()),
            );
            words.extend(plan.faults.iter().map(|timed_fault| timed_fault.fault.word()));
        }
        assert_ne!(plans[0].fault_profile, plans[1].fault_profile);
        assert_eq!(words.len(), Fault::WORDS.len(), "some seed draws each fault");
        assert_eq!(
            kinds.len(),
            MemberChange::WORDS.len(),
            "some seed draws each membership change"
        );
    }
}
