//! Mistakes of an operator who starts a member: wrong flags, a restored snapshot beside a running
//! cluster, or a release that is too old.
//!
//! A member that finds that it has the wrong data stops, and prints advice. The simulator checks
//! that the stop was justified, and then follows the advice as an operator would.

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
use quorate_proto::raftpb::ConfState;

use super::impostors::Impostor;
use crate::world::checks::excuses::Exception;
use crate::world::driver::{MILLISECOND, Phase, World};
use crate::world::factory::Factory;
use crate::world::member_config::{first_members, id_base};
use crate::world::node::Node;
use crate::world::observe::{Observer, Stop, Verdict};
use crate::world::plan::Replacement;
use crate::world::table::Content;

/// Time in which an operator reads advice, and follows it.
const OPERATOR_DELAY: u64 = 300 * MILLISECOND;

/// Replaces the members and the position of a store, as a restore does.
pub(crate) fn give_to_new_cluster(store: &mut Content, peers: Vec<Peer>) -> SnapshotMetadata {
    let voters = peers.iter().map(|peer| peer.id.get()).collect();
    let metadata = SnapshotMetadata {
        index: LogIndex(peers.len() as u64),
        term: Term(1),
        conf_state: ConfState { voters, ..ConfState::default() },
    };
    let delete_meta =
        own_meta().map(|name| Write { table: Table::Meta, key: name.into(), value: None });
    let old_members = [Table::Members, Table::MembersRemoved].map(|table| store.rows_of(table));
    let delete_members = old_members.into_iter().flatten().map(|row| Write { value: None, ..row });
    let record = |Peer { id, name, peer_urls }| {
        MemberRecord { id: id.get(), name, peer_urls, ..MemberRecord::default() }.row()
    };
    let new_rows = peers.into_iter().map(record).chain(encode_metadata(&metadata));
    store.apply(&delete_meta.chain(delete_members).chain(new_rows).collect::<Vec<_>>());
    metadata
}

/// The log beside a store that was restored at this position.
pub(crate) fn log_of_restore(metadata: SnapshotMetadata) -> LogContents {
    let hard_state = HardState { term: Term(1), vote: 1, commit: metadata.index };
    LogContents { metadata, hard_state, entries: Vec::new() }
}

impl<F: Factory, O: Observer> World<F, O> {
    /// Changes the flags of a member that gets an empty disk.
    pub(crate) fn choose_flags(&mut self, node: usize, replacement: Replacement) {
        let member = self.nodes[node].id();
        let cluster = self.nodes[node].config.cluster;
        let flags = &mut self.nodes[node].host.flags;
        match replacement {
            Replacement::Existing => flags.is_new = false,
            Replacement::GrownList | Replacement::ForgottenExisting => {
                flags.peers.retain(|peer| peer.id <= member);
                let is_first = member.get() == id_base(&self.setup) + 1;
                flags.is_new = is_first || replacement == Replacement::ForgottenExisting;
                flags.cluster = if is_first { cluster } else { ClusterId(!member.get()) };
            }
            Replacement::SameFlags
            | Replacement::Restored
            | Replacement::OldCopy
            | Replacement::LateRollback => {}
        }
    }

    /// Whether a restore with the first members' flags gives the running cluster's ID and members.
    pub(crate) fn has_first_members(&self) -> bool {
        let first = first_members(&self.plan, &self.setup).into_iter().map(|peer| peer.id.get());
        self.member_list.members.iter().map(|it| it.id).eq(first)
    }

    /// Gives a member that has an empty disk these rows, as `utl snapshot restore` does.
    pub(crate) fn restore(&mut self, node: usize, mut store: Content) {
        let peers = first_members(&self.plan, &self.setup);
        let log = log_of_restore(give_to_new_cluster(&mut store, peers));
        self.has_restored = true;
        self.nodes[node].restored_at = Some(store.revision());
        self.nodes[node].fill_disk(log, store);
    }

    /// Handles a member that has stopped because it has met another history, or takes itself for
    /// a copy. Its operator starts it on an empty directory.
    ///
    /// Now and then a supervisor is quicker, and first restarts it with its data. A stop that
    /// `is_lasting` leaves a marker file, which refuses such a start.
    pub(crate) fn follow_advice(&mut self, node: usize, advice: &str, is_lasting: bool) {
        let member = &self.nodes[node];
        let has_right_data =
            member.host.impostor.is_none_or(|impostor| impostor == Impostor::Successor)
                && member.restored_at.is_none();
        // A founder that has applied nothing cannot tell a wrongly restored peer from a restore of
        // the whole cluster that has left it out. So it may stop, whatever that does to the quorum.
        let may_suspect_restore = self.has_restored && member.begun_at.is_none();
        if has_right_data && may_suspect_restore {
            self.has_risked_quorum = true;
        } else if has_right_data {
            let id = member.config.member;
            let has_moved = self.has_unlisted_urls(node);
            // The manual says that such a member can take itself for a copy.
            if has_moved && self.serves_with_other_join_list() {
                return self.switch_off(node, OPERATOR_DELAY);
            }
            if has_moved && self.has_copy_of(id) {
                self.enter_exception(Exception::Copy);
            }
            if self.runs_member_missed_by_recovery() {
                self.enter_exception(Exception::Rollback);
            }
            // The stop is wrong, unless one of these exceptions, or an earlier one, excuses it.
            let what = format!("member {id} has its cluster's history, but stops: {advice}");
            self.object(Verdict::Crash, "history", what);
        }
        self.note(Some(node), || format!("= {advice}"));
        self.count_fired("other-history");
        let member = &mut self.nodes[node];
        member.host.files.marker = is_lasting.then(|| advice.to_owned());
        let may_restart_with_data = !member.host.files.was_restarted && self.phase == Phase::Faults;
        if !may_restart_with_data || member.rng.one_in(2) {
            return self.move_directory_away(node);
        }
        member.host.files.was_restarted = true;
        self.count_fired("restarted-with-data");
        self.switch_off(node, OPERATOR_DELAY);
    }

    /// Whether the membership that this member knows does not list it at its machine's URLs.
    fn has_unlisted_urls(&self, node: usize) -> bool {
        let member = &self.nodes[node];
        let mut records = member.known.iter().filter(|it| it.id == member.config.member.get());
        records.all(|record| record.peer_ur_ls != member.host.urls)
    }

    /// Whether some member of this cluster was started with the `--join` of a second cluster.
    fn serves_with_other_join_list(&self) -> bool {
        self.nodes.iter().any(|node| node.serves_clients() && node.host.has_other_list)
    }

    /// Whether some machine has a copy of this member's directory.
    fn has_copy_of(&self, id: MemberId) -> bool {
        let is_copy = |node: &Node<F>| node.host.impostor == Some(Impostor::Copy);
        self.nodes.iter().any(|node| is_copy(node) && node.config.member == id)
    }

    /// Whether a member runs that the last recovery did not know, and so could not remove.
    fn runs_member_missed_by_recovery(&self) -> bool {
        let was_missed = |node: &Node<F>| self.unknown_to_survivor.contains(&node.config.member);
        self.nodes.iter().any(|node| node.is_up() && was_missed(node))
    }

    /// The operator empties a machine that has the wrong data, and corrects its flags.
    pub(crate) fn move_directory_away(&mut self, node: usize) {
        self.stop(node, Stop::Crash, false);
        self.nodes[node].host.flags.is_new &= self.nodes[node].is_member();
        self.lose_disk(node);
        self.start_after(node, OPERATOR_DELAY);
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

    /// Downgrades a member to the first release after the cluster has adopted newer apply rules.
    /// That release sets the store aside, and fills another from the log by its own rules. Then
    /// the newest release is started again. Returns whether all this was possible.
    pub(crate) fn roll_back_late(&mut self, node: usize, downtime: u64) -> bool {
        let member = &self.nodes[node];
        let upto = member.applied.index;
        let has_newer_rules = member.view.as_ref().is_some_and(|view| {
            view.facts().apply_rules > ApplyRules::First && !view.facts().is_fenced
        });
        let may_refill = !member.config.log_is_from_etcd && !member.config.newcomers_need_snapshot;
        if !has_newer_rules || !may_refill || !self.may_lose(node) {
            return false;
        }
        self.crash(node, downtime, Stop::Crash);
        let now = self.now();
        let mut config = self.nodes[node].config.clone();
        config.rules_known = ApplyRules::First;
        self.check_layout_refused(node, &config);
        let member = &mut self.nodes[node];
        let Ok(log) = member.disk.log.load(&SnapshotMetadata::default()) else { return false };
        let now = member.clock.local(now);
        let empty = Arc::new(Content::default());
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
