//! Mistakes of an operator who starts a member, and how that operator follows the advice.
//!
//! Some cannot be noticed by any program, so they are made only where they can:
//! - Flags that would found a cluster of one, or another cluster, are used while a member that
//!   knows better gets through.
//! - An old copy is put back when all other voters have what it lacks.

use std::sync::Arc;

use quorate_core::Machine;
use quorate_core::config::Peer;
use quorate_core::ids::{ClusterId, LogIndex, MemberId, Term};
use quorate_core::member::{ApplyRules, Config, StateInput, StateOutput, ToState};
use quorate_core::membership::MemberRecord;
use quorate_core::schema::{encode_metadata, own_meta};
use quorate_core::storage::{
    HardState, LogContents, SnapshotMetadata, StateRead as _, Table, Write,
};
use quorate_core::time::Time;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb::ConfState;

use super::driver::{Event, MILLISECOND, SECOND, World};
use super::factory::Factory;
use super::member_config::config_of;
use super::observe::{Observation, Observer, Stop, Verdict};
use super::plan::Replacement;
use super::queue::Class;
use super::table::Content;

/// The ID of every cluster that flags describe by mistake.
const OTHER_CLUSTER: ClusterId = ClusterId(0xc2);
/// Time between a copy and the stop of its member.
const COPY_AGE: u64 = 2 * SECOND;
/// Time in which an operator reads advice, and follows it.
const READING: u64 = 300 * MILLISECOND;

/// A copy of a member's directory.
pub(super) struct OldCopy {
    log: LogContents,
    store: Content,
    /// The members at that time.
    members: Vec<pb::Member>,
    /// The member's term when it was stopped; `None` while it still runs.
    stopped_in: Option<Term>,
}

/// Replaces the members and the position of a store, as a restore does.
pub(super) fn give_to_new_cluster(store: &mut Content, peers: Vec<Peer>) -> SnapshotMetadata {
    let voters = peers.iter().map(|peer| peer.id.get()).collect();
    let metadata = SnapshotMetadata {
        index: LogIndex(peers.len() as u64),
        term: Term(1),
        conf_state: ConfState { voters, ..ConfState::default() },
    };
    let own = own_meta();
    let own = own.map(|name| Write { table: Table::Meta, key: name.into(), value: None });
    let members = [Table::Members, Table::MembersRemoved].map(|table| store.rows_of(table));
    let members = members.into_iter().flatten().map(|row| Write { value: None, ..row });
    let record = |Peer { id, name, peer_urls }| {
        MemberRecord { id: id.get(), name, peer_urls, ..MemberRecord::default() }.row()
    };
    let new = peers.into_iter().map(record).chain(encode_metadata(&metadata));
    store.apply(&own.chain(members).chain(new).collect::<Vec<_>>());
    metadata
}

impl<F: Factory, O: Observer> World<F, O> {
    /// Changes the flags of a member that gets an empty disk.
    pub(super) fn choose_flags(&mut self, node: usize, replacement: Replacement) {
        let (member, cluster) = (self.nodes[node].id(), self.nodes[node].config.cluster);
        let flags = &mut self.nodes[node].identity.flags;
        match replacement {
            Replacement::Existing => flags.is_new = false,
            Replacement::GrownList | Replacement::ForgottenExisting => {
                flags.peers.retain(|peer| peer.id <= member);
                let is_first = member == MemberId(1);
                flags.is_new = is_first || replacement == Replacement::ForgottenExisting;
                flags.cluster = if is_first { cluster } else { OTHER_CLUSTER };
            }
            Replacement::SameFlags
            | Replacement::Restored
            | Replacement::OldCopy
            | Replacement::LateRollback => {}
        }
    }

    /// Whether a member without entries may be started now.
    pub(super) fn may_start_blank(&self, node: usize) -> bool {
        let member = &self.nodes[node];
        let flags = &member.identity.flags;
        let is_misleading = flags.peers.len() == 1 || flags.cluster == OTHER_CLUSTER;
        let knows_better = |other: usize| {
            let view = self.nodes[other].view.as_ref();
            let mut members = view.iter().flat_map(|view| view.facts().members.iter());
            self.dials(other, node)
                && members.any(|it| it.id == member.id().get() && !it.client_ur_ls.is_empty())
        };
        !(member.has_lost_disk && flags.is_new && is_misleading)
            || (0..self.nodes.len()).any(knows_better)
    }

    /// Whether a restore with the first members' flags gives the running cluster's ID and members.
    pub(super) fn has_first_members(&self) -> bool {
        self.member_list.members.iter().map(|it| it.id).eq(1..=self.plan.shape.nodes)
    }

    /// Gives a member that has an empty disk these rows, as `utl snapshot restore` does.
    pub(super) fn restore(&mut self, node: usize, mut store: Content) {
        let peers = config_of(&self.plan, 0).bootstrap;
        let metadata = give_to_new_cluster(&mut store, peers);
        let hard_state = HardState { term: Term(1), vote: 1, commit: metadata.index };
        let log = LogContents { metadata, hard_state, entries: Vec::new() };
        self.nodes[node].restored_at = Some(store.revision());
        self.nodes[node].fill_disk(log, store);
    }

    /// A member stops because of another history. That is right only if it was restored; its
    /// operator then starts it on an empty directory.
    pub(super) fn follow_advice(&mut self, node: usize, advice: &str) {
        let member = self.nodes[node].id();
        if self.nodes[node].restored_at.is_none() {
            let what = format!("member {member} has its cluster's history, but stops: {advice}");
            return self.object(Verdict::Crash, "history", what);
        }
        self.note(Some(node), || format!("= {advice}"));
        self.count_fired("other-history");
        self.stop(node, Stop::Crash, false);
        self.nodes[node].replace_disk();
        self.tell(&Observation::DiskReplaced { member });
        self.start_after(node, READING);
    }

    /// Copies a running member's directory. Later the member is stopped for `rest`.
    pub(super) fn copy_directory(&mut self, node: usize, rest: u64) -> bool {
        let members = self.member_list.members.clone();
        let member = &mut self.nodes[node];
        if !member.is_up() || member.old_copy.is_some() {
            return false;
        }
        let log = member.disk.log.load(&member.disk.log.beginning());
        let Some(log) = log.ok().filter(LogContents::has_data) else { return false };
        let store = member.disk.store.durable().clone();
        member.old_copy = Some(OldCopy { log, store, members, stopped_in: None });
        self.queue.push(self.now() + COPY_AGE, Class::Fault, Event::StopForCopy(node, rest));
        true
    }

    pub(super) fn stop_for_copy(&mut self, node: usize, rest: u64) {
        let is_possible = self.nodes[node].is_up() && !self.is_healed(node);
        let member = &mut self.nodes[node];
        let Some(copy) = member.old_copy.take().filter(|_| is_possible && !member.is_lost) else {
            return;
        };
        member.old_copy = Some(OldCopy { stopped_in: Some(member.role.term), ..copy });
        self.crash(node, rest, Stop::Crash);
    }

    /// Puts the copy in place of the directory of a member that was stopped for that.
    pub(super) fn put_old_copy_back(&mut self, node: usize) {
        let copy = self.nodes[node].old_copy.take_if(|copy| copy.stopped_in.is_some());
        let Some(OldCopy { log, store, members, stopped_in }) = copy else { return };
        let (member, upto) = (self.nodes[node].id(), self.nodes[node].disk.log.last());
        let has_all = |id: u64| {
            let other = self.machine_of(MemberId(id)).map(|at| &self.nodes[at]);
            other.is_some_and(|it| {
                it.applied.0 > upto && it.role.leader.is_some() && Some(it.role.term) >= stopped_in
            })
        };
        let mut others = self.member_list.members.iter().filter(|it| it.id != member.get());
        let is_harmless = members == self.member_list.members
            && self.clients.operator.unconfirmed.is_empty()
            && others.all(|it| has_all(it.id));
        if !is_harmless || !self.may_lose(node) || self.is_healed(node) {
            return;
        }
        self.lose_disk(node, upto);
        self.nodes[node].fill_disk(log, store);
        self.note(Some(node), || String::from("= old copy put back"));
        self.count_fired("old-copy");
    }

    /// Checks that an older release does not open a store with a newer layout.
    fn check_layout_refused(&mut self, node: usize, older: &Config) {
        let store = self.nodes[node].disk.store.snapshot();
        let layout = store.get(Table::Meta, b"quorate.layout").ok().flatten();
        let is_newer =
            layout.is_some_and(|it| it[..] > older.rules_known.number().to_be_bytes()[..]);
        if is_newer && self.factory.open_state(older, Arc::new(store), Time::ZERO).is_ok() {
            let what = format!("member {} opens a layout that it does not know", older.member);
            self.object(Verdict::Correctness, "version", what);
        }
    }

    /// The first release is started after the rules have changed. It sets the store aside, and
    /// fills another from the log by its own rules. Then the newest release is started again.
    pub(super) fn roll_back_late(&mut self, node: usize, rest: u64) -> bool {
        let member = &self.nodes[node];
        let upto = member.applied.0;
        let is_newer = member.view.as_ref().is_some_and(|view| {
            view.facts().apply_rules > ApplyRules::First && !view.facts().is_fenced
        });
        let may_refill = !member.config.log_is_from_etcd && !member.config.newcomers_need_snapshot;
        if !is_newer || !may_refill || !self.may_lose(node) {
            return false;
        }
        self.crash(node, rest, Stop::Crash);
        let now = self.now();
        let mut config = self.nodes[node].config.clone();
        config.rules_known = ApplyRules::First;
        self.check_layout_refused(node, &config);
        let member = &mut self.nodes[node];
        let Ok(log) = member.disk.log.load(&SnapshotMetadata::default()) else { return false };
        let (now, empty) = (member.clock.local(now), Arc::new(Content::default()));
        let Ok(mut state) = self.factory.open_state(&config, empty, now) else { return false };
        let entries = log.entries.into_iter().take_while(|entry| entry.index <= upto).collect();
        state.handle(now, StateInput::FromReplica(ToState::Committed { entries }));
        let mut rows = Vec::new();
        while let Some(output) = state.poll_output() {
            if let StateOutput::Store(batch) = output {
                rows.extend(batch.writes);
            }
        }
        member.disk.store.replace(&rows);
        self.note(Some(node), || String::from("= store filled by the first release"));
        self.count_fired("late-rollback");
        self.lose_store(node, upto);
        true
    }
}
