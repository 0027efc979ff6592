//! A disaster after the run: only one member's store is left, from some time ago. It becomes a
//! cluster with `--force-new-cluster`, and goes on with the backup in the same bucket.
//!
//! Writes are lost that way, so it happens beside the run, whose oracles would object.

use std::sync::Arc;

use prost::Message as _;
use quorate_core::backup::{Backup, Change, Input, Output, Settings};
use quorate_core::ids::Term;
use quorate_core::membership::force_new_cluster;
use quorate_core::storage::Entry;
use quorate_core::time::Time;
use quorate_core::{Config, Machine as _, StateInput, StateOutput, View};
use quorate_proto::etcdserverpb::InternalRaftRequest;
use quorate_proto::membershippb::{Attributes, ClusterMemberAttrSetRequest};

use super::bucket::{Access, Answer, BucketObservation, Objects};
use super::node::Build;
use super::table::Content;

/// Timers of the backup in which it must have a base again.
const TIMERS_MAX: usize = 20;

/// The store and configuration of the one member that is left.
pub(super) struct Survivor {
    pub(super) config: Config,
    pub(super) store: Content,
    /// The timeline whose backup it wrote.
    pub(super) timeline: u64,
}

impl Survivor {
    /// Recovers at this time of day, and returns the bucket then. `None` if it has no other members
    /// to remove.
    pub(super) fn recover(
        mut self,
        build: &impl Build,
        settings: Settings,
        objects: Objects,
        time_ms: u64,
    ) -> Option<BucketObservation> {
        let (view, changes) = self.remove_others(build, time_ms)?;
        let applied = changes.last()?.index;
        let (mut backup, backlog, mut now) =
            (Backup::new(settings), Objects::default(), Time::ZERO);
        let access = |objects| Access { objects, now_ms: time_ms, answer: Answer::Honest };
        backup.handle(now, Input::Applied { changes, leads: Some(self.timeline) });
        for _ in 0..TIMERS_MAX {
            while backup.status(now).lag.is_some()
                && let Some(output) = backup.poll_output()
            {
                match output {
                    Output::Job(job) => {
                        let done = job.run(&access(&objects), &access(&backlog), time_ms);
                        backup.handle(now, Input::Done(done));
                    }
                    Output::TakeSnapshot => backup.handle(now, Input::Snapshot(view.clone())),
                    _ => {}
                }
            }
            now = backup.poll_timeout().map_or(now, |wake| wake.at.max(now));
            backup.handle_timeout(now);
        }
        Some(BucketObservation::Recovered { objects, applied, time_ms })
    }

    fn remove_others<B: Build>(&mut self, build: &B, time_ms: u64) -> Option<(View, Vec<Change>)> {
        let snapshot = Arc::new(self.store.clone());
        let mut state = build.open_state(&self.config, snapshot, Time::ZERO).ok()?;
        let (last, mut changes) = (build.snapshot_metadata(&state), Vec::new());
        let members = &self.store_all::<B>(&mut state)?.facts.members;
        let mut entries = force_new_cluster(self.config.member, members, (last.index, last.term))?;
        // Its first entry as leader, and a write that the history it leaves does not have.
        let (index, term) = (entries.last()?.index.next(), Term(last.term.get() + 1));
        entries.push(Entry { index, term, ..Entry::default() });
        let data = self.new_name().encode_to_vec().into();
        entries.push(Entry { index: index.next(), term, data, ..Entry::default() });
        let input = StateInput::Committed { entries };
        build.handle_showing(&mut state, (Time::ZERO, time_ms), input, &mut changes);
        Some((self.store_all::<B>(&mut state)?, changes))
    }

    fn new_name(&self) -> InternalRaftRequest {
        let member_attributes =
            Some(Attributes { name: "survivor".into(), client_urls: Vec::new() });
        let set =
            ClusterMemberAttrSetRequest { member_id: self.config.member.get(), member_attributes };
        InternalRaftRequest { cluster_member_attr_set: Some(set.into()), ..<_>::default() }
    }

    /// Stores what the state writes, and returns its last view.
    fn store_all<B: Build>(&mut self, state: &mut B::State) -> Option<View> {
        let mut last = None;
        while let Some(output) = state.poll_output() {
            match output {
                StateOutput::Store(batch) => {
                    self.store.apply(&batch.writes);
                    let snapshot = Arc::new(self.store.clone());
                    state.handle(Time::ZERO, StateInput::Stored { number: batch.number, snapshot });
                }
                StateOutput::Publish(view) => last = Some(view),
                _ => {}
            }
        }
        last
    }
}
