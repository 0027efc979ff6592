//! Faults that destroy data: a member loses its disk, or rows of its store.
//!
//! ```text
//!   replace-disk   stop -> empty log, empty store -> start (variants: `start_mistakes`)
//!   lose-rows      crash -> rows are gone, but `meta` is up to date -> start: it must notice
//!   damage         a read finds a damaged row -> the member serves nothing until it is repaired
//!   alter-digest   crash -> another digest -> start: the majority must notice, and repair it
//! ```
//!
//! A member "lacks data" from such a loss until it has caught up to where it was. Meanwhile no
//! other member loses anything, so the cluster must survive each of these faults. Those of
//! [`host_mistakes`](super::host_mistakes) take no such care.
//!
//! A sole member may refuse to start without its rows. Then its operator puts the old disk back.

use std::sync::Arc;

use quorate_core::View;
use quorate_core::error::StorageFault;
use quorate_core::ids::{LogIndex, MemberId, Term};
use quorate_core::member::{MemberKind, Note, StateInput};
use quorate_core::start::is_kept_when_replaced;
use quorate_core::storage::{StateRead as _, Table, Write};
use quorate_proto::etcdserverpb as pb;

use super::read_fault::ReadFault;
use crate::world::driver::{MILLISECOND, Phase, World};
use crate::world::factory::Factory;
use crate::world::node::{AppliedState, Node};
use crate::world::observe::{Observation, Observer, Stop, Verdict};
use crate::world::plan::{Fault, Replacement, Setup};
use crate::world::shell_observation::ShellObservation;

/// Error text of the injected storage fault.
pub(crate) const DAMAGE: &str = "a damaged row, for a test";

/// Number of repairs since its start after which a damaged member halts instead.
const REPAIRS_MAX: u32 = 3;
/// Most reads of the store that succeed before the injected failure.
const GOOD_READS_MAX: u64 = 16;

/// The simulator's record of data that a member has lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Loss {
    /// The member has caught up when it has applied this entry again.
    upto: LogIndex,
    /// The highest term in which the member had sent a message before the loss.
    pub(crate) term: Term,
    pub(crate) what: LossKind,
}

/// What a member has lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LossKind {
    /// Rows of the store. The log is intact.
    Rows,
    /// The whole data directory.
    Disk {
        /// Whether a peer that knew the old directory has told the restarted member of the loss.
        knows_of_loss: bool,
    },
    /// The newest writes, because an old copy has replaced the directory.
    NewestData {
        /// Whether all other members had applied those writes when they were lost here.
        is_held_by_others: bool,
    },
}

impl<F: Factory, O: Observer> World<F, O> {
    /// Injects a fault that destroys data. Returns false if the member may not lose anything now,
    /// or had nothing to lose.
    pub(crate) fn inflict_loss(&mut self, node: usize, fault: Fault) -> bool {
        match fault {
            Fault::ReplaceDisk { existing, orderly, rest, .. } => match Replacement::of(existing) {
                Replacement::OldCopy => self.copy_directory(node, rest),
                Replacement::LateRollback => self.roll_back_late(node, rest),
                how => self.replace_disk(node, how, orderly == 1, rest),
            },
            Fault::LoseRows { table, how, share, rest, .. } => {
                self.lose_rows(node, table, how, share, rest)
            }
            Fault::Damage { .. } => self.find_damage(node),
            _ => false,
        }
    }

    fn replace_disk(
        &mut self,
        node: usize,
        how: Replacement,
        orderly: bool,
        downtime: u64,
    ) -> bool {
        let store = self.nodes[node].disk.store.snapshot();
        let is_serving = self.nodes[node].view.as_ref().is_some_and(|view| !view.facts().is_fenced);
        let may_restore = is_serving && self.has_first_members() && store.revision() > 1;
        let is_impossible = how == Replacement::Restored && !may_restore;
        if is_impossible || !self.may_lose(node) {
            return false;
        }
        self.stop(node, Stop::Crash, orderly);
        self.lose_disk(node);
        self.choose_flags(node, how);
        if how == Replacement::Restored {
            self.restore(node, store);
        }
        self.start_after(node, downtime);
        true
    }

    /// Empties the disk of a machine that is down.
    pub(crate) fn lose_disk(&mut self, node: usize) {
        let member = self.nodes[node].id();
        let upto = self.nodes[node].disk.log.last();
        self.note_loss(node, upto.max(LogIndex(1)), LossKind::Disk { knows_of_loss: false });
        self.nodes[node].replace_disk();
        self.nodes[node].config.cluster = self.cluster;
        if self.join.is_some() {
            self.nodes[node].config.member = MemberId(0);
            self.nodes[node].config.bootstrap.clear();
            // The member stays a voter until the autopilot has replaced it.
            self.has_risked_quorum |= self.member_list.contains(member);
        }
        self.note(Some(node), || format!("= disk replaced, log ended at {upto}"));
        self.tell(&Observation::DiskReplaced { member });
    }

    /// Records a loss. If the member has not caught up from an earlier one, the record covers both.
    fn note_loss(&mut self, node: usize, upto: LogIndex, what: LossKind) {
        let member = &self.nodes[node];
        let mut loss = Loss { upto, term: member.term, what };
        if let Some(earlier) = self.losses.get(&member.id()) {
            loss.term = loss.term.max(earlier.term);
            loss.upto = if self.lacks_data(node) { upto.max(earlier.upto) } else { upto };
        }
        if member.is_member() {
            self.losses.insert(member.id(), loss);
        }
    }

    /// Changes the record of a lost disk into that of a rollback: an old copy takes its place.
    pub(crate) fn note_old_copy(&mut self, member: MemberId, is_held_by_others: bool) {
        self.losses
            .entry(member)
            .and_modify(|loss| loss.what = LossKind::NewestData { is_held_by_others });
    }

    /// Records that a stopped member has lost its store, which had applied the log up to `upto`.
    pub(crate) fn lose_store(&mut self, node: usize, upto: LogIndex) {
        self.nodes[node].applied = AppliedState::default();
        self.note_loss(node, upto, LossKind::Rows);
        let member = self.nodes[node].id();
        self.tell(&Observation::RowsLost { member });
    }

    fn lose_rows(&mut self, node: usize, table: u64, how: u64, share: u64, downtime: u64) -> bool {
        let may_grow = self.join.is_some() || !self.clients.operator.unconfirmed.is_empty();
        let is_sole =
            self.member_list.members.len() == 1 && !may_grow && self.nodes[node].is_member();
        // No quorum survives without a sole member, but `restore_rows` can give its rows back.
        let is_recoverable = is_sole || self.may_lose(node);
        if !is_recoverable || !self.nodes[node].is_up() {
            return false;
        }
        let upto = self.nodes[node].applied.index;
        self.crash(node, downtime, Stop::Crash);
        let lost = self.nodes[node].disk.store.lose(table, how, share);
        if lost == 0 {
            return false;
        }
        self.note(Some(node), || format!("= {lost} rows lost"));
        self.lose_store(node, upto);
        true
    }

    /// Reports a damaged row to a running member, or makes one of its next reads fail. The member
    /// must repair itself, up to [`REPAIRS_MAX`] times.
    fn find_damage(&mut self, node: usize) -> bool {
        if !self.may_lose(node) || !self.nodes[node].is_up() {
            return false;
        }
        let member = &mut self.nodes[node];
        if self.setup.contains(&Setup::ReadFaults {}) {
            let reads = member.rng.below(GOOD_READS_MAX);
            member.read_fault.get_or_insert_with(|| ReadFault::after(reads));
        } else {
            self.note_damage(node);
            self.give_state(node, StateInput::Damaged { fault: StorageFault::damage(DAMAGE) });
        }
        true
    }

    fn note_damage(&mut self, node: usize) {
        let upto = std::mem::take(&mut self.nodes[node].applied).index;
        self.note_loss(node, upto, LossKind::Rows);
    }

    /// The read failure that waits for this member, if the cluster can afford it now.
    pub(crate) fn due_read_fault(&self, node: usize) -> Option<Arc<ReadFault>> {
        let fault = self.nodes[node].read_fault.as_ref().filter(|it| !it.has_struck())?;
        (self.phase == Phase::Faults && self.may_lose(node)).then(|| Arc::clone(fault))
    }

    /// Updates the records when a member reports that a read has fenced it, or that it is repaired.
    pub(crate) fn follow_repair(&mut self, node: usize, note: &Note) {
        let member = &mut self.nodes[node];
        match note {
            Note::Fenced { .. } if member.read_fault.as_ref().is_some_and(|it| it.has_struck()) => {
                self.count_fired("read-failed");
                self.note_damage(node);
            }
            Note::Repaired => {
                member.repairs += 1;
                member.read_fault = None;
            }
            _ => {}
        }
    }

    /// Whether a damaged member has used up its repairs, or knows no other voter to ask.
    pub(crate) fn is_beyond_repair(&self, node: usize) -> bool {
        let member = &self.nodes[node];
        let is_alone = |members: &[pb::Member]| {
            members.iter().all(|it| !MemberKind::of(it).votes() || it.id == member.id().get())
        };
        member.repairs >= REPAIRS_MAX
            || is_alone(&member.known)
            || is_alone(&self.member_list.members)
    }

    /// Restarts a member with a wrong digest of its state. The member may pass that digest on in a
    /// snapshot, so from now on it can take all members to decide which state is right.
    pub(crate) fn alter_digest(&mut self, node: usize) {
        if self.phase != Phase::Faults || node >= self.nodes.len() || !self.may_lose(node) {
            return;
        }
        self.crash(node, 100 * MILLISECOND, Stop::Crash);
        let table = Table::Meta;
        let key = bytes::Bytes::from_static(b"quorate.digest");
        let store = &mut self.nodes[node].disk.store;
        let Ok(Some(digest)) = store.durable().get(table, &key) else { return };
        let value = Some(digest.iter().map(|byte| !byte).collect());
        store.alter(Write { table, key, value });
        // With its checksum the member would notice the change at its start.
        store.alter(Write { table, key: "quorate.checksum".into(), value: None });
        self.altered_in = self.nodes.iter().map(|node| node.boot).collect();
        self.count_fired("digest-altered");
        self.tell_shell(&ShellObservation::DigestAltered { member: self.nodes[node].id() });
    }

    /// Checks that a member starts fenced if its store is marked as differing from the others.
    pub(crate) fn check_fenced(&mut self, node: usize, view: &View) {
        let member = &self.nodes[node];
        if member.view.is_none()
            && !view.facts().is_fenced
            && is_kept_when_replaced(member.disk.store.durable())
        {
            let what = format!("member {} starts to serve data that differs", member.id());
            self.object(Verdict::Correctness, "agreement", what);
        }
    }

    /// Whether the quorum survives without this member, and no other member lacks data.
    pub(crate) fn may_lose(&self, node: usize) -> bool {
        let member = &self.nodes[node];
        member.is_member()
            && !member.is_lost
            && self.member_list.contains(member.id())
            && self.lacking() == 0
            && self.quorum_survives(1 << node)
    }

    /// Whether the member on this machine has lost data, and has not yet caught up.
    pub(crate) fn lacks_data(&self, node: usize) -> bool {
        let member = &self.nodes[node];
        let Some(&Loss { upto, what, .. }) = self.losses.get(&member.id()) else { return false };
        let has_log =
            what == LossKind::Rows || member.role.is_leader || member.acknowledged >= upto;
        member.applied.index < upto || !has_log
    }

    /// Whether the member lacks data because an old copy has replaced its directory.
    pub(crate) fn is_old_copy(&self, node: usize) -> bool {
        let loss = self.losses.get(&self.nodes[node].id());
        self.lacks_data(node)
            && matches!(loss, Some(Loss { what: LossKind::NewestData { .. }, .. }))
    }

    /// Whether a rolled-back member cannot know yet that it has caught up. It is in a later term
    /// than at the rollback, but its log has no entry of such a term, which alone would prove it.
    pub(crate) fn is_unsure_of_refill(&self, member: &Node<F>) -> bool {
        let Some(Loss { what: LossKind::NewestData { .. }, term, .. }) =
            self.losses.get(&member.id())
        else {
            return false;
        };
        member.disk.log.last_term() <= *term && *term < member.term
    }

    /// The machines whose members lack data, as a bit mask.
    pub(crate) fn lacking(&self) -> u64 {
        (0..self.nodes.len()).map(|node| u64::from(self.lacks_data(node)) << node).sum()
    }

    /// Handles a member that refuses to start because rows are missing. Only a sole member may do
    /// so, as no peer can repair it: it gets its old disk back. Returns false for any other.
    pub(crate) fn restore_rows(&mut self, node: usize) -> bool {
        let id = self.nodes[node].id();
        let is_sole = self.member_list.members.iter().all(|member| member.id == id.get());
        if !is_sole || !self.nodes[node].disk.store.restore() {
            return false;
        }
        self.count_fired("rows-restored");
        self.start_after(node, 100 * MILLISECOND);
        true
    }
}
