//! Faults that destroy data: a member loses its disk, or rows of its store.
//!
//! ```text
//!   replace-disk   stop -> empty log, empty store -> start (other ways: `mistakes`)
//!   lose-rows      crash -> rows gone, newest of `meta` there -> start: must notice
//!   damage         a read finds a damaged row -> the member serves nothing until it is repaired
//!   alter-digest   crash -> another digest -> start: the majority must notice, and repair it
//!                                                                  |
//!   until it has again what it had, no other member loses anything <'
//! ```
//!
//! These losses come one after the other, so the cluster must outlast each. Those of
//! [`machines`](super::host_mistakes) do not wait.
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
use crate::world::node::Node;
use crate::world::observe::{Observation, Observer, Stop, Verdict};
use crate::world::plan::{Fault, Replacement, Setup};
use crate::world::shell_observation::ShellObservation;

/// Text of the fault that a member is told of.
pub(crate) const DAMAGE: &str = "a damaged row, for a test";

/// Repairs in one run, after which a member halts.
const REPAIRS_MAX: u32 = 3;
/// Most sound reads of a state before the one that fails.
const SOUND_READS_MAX: u64 = 16;

/// A member that lacks something it had.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Loss {
    /// It has everything again when it has applied this entry.
    upto: LogIndex,
    /// The highest term in which it had spoken.
    pub(crate) term: Term,
    pub(crate) what: Lost,
}

/// The extent of a loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lost {
    /// Rows of the store. The log is whole.
    Rows,
    /// The whole directory. The next one `is_told` of it if it hears from a peer that knew it.
    Disk { is_told: bool },
    /// All that an old copy lacks. It `is_elsewhere` if all other members had it by then.
    NewestData { is_elsewhere: bool },
}

impl<F: Factory, O: Observer> World<F, O> {
    /// False if the member may not lose anything now, or had nothing to lose.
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

    fn replace_disk(&mut self, node: usize, how: Replacement, orderly: bool, rest: u64) -> bool {
        let store = self.nodes[node].disk.store.snapshot();
        let is_sound = self.nodes[node].view.as_ref().is_some_and(|view| !view.facts().is_fenced);
        let may_restore = is_sound && self.has_first_members() && store.revision() > 1;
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
        self.start_after(node, rest);
        true
    }

    /// Empties the disk of a machine that is down.
    pub(crate) fn lose_disk(&mut self, node: usize) {
        let member = self.nodes[node].id();
        let upto = self.nodes[node].disk.log.last();
        self.note_loss(node, upto.max(LogIndex(1)), Lost::Disk { is_told: false });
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

    /// A member that loses something again still lacks what it lost before.
    fn note_loss(&mut self, node: usize, upto: LogIndex, what: Lost) {
        let member = &self.nodes[node];
        let mut loss = Loss { upto, term: member.term, what };
        if let Some(earlier) = self.losses.get(&member.id()) {
            loss.term = loss.term.max(earlier.term);
            loss.upto = if self.lacks_data(node) { upto.max(earlier.upto) } else { upto };
        }
        self.losses.extend(member.is_member().then(|| (member.id(), loss)));
    }

    /// A member whose disk was lost gets an old copy of it.
    pub(crate) fn note_old_copy(&mut self, member: MemberId, is_elsewhere: bool) {
        self.losses.entry(member).and_modify(|loss| loss.what = Lost::NewestData { is_elsewhere });
    }

    /// Notes that the store of a member that is down is of no use. It had applied `upto`.
    pub(crate) fn lose_store(&mut self, node: usize, upto: LogIndex) {
        self.nodes[node].applied = (LogIndex(0), 0);
        self.note_loss(node, upto, Lost::Rows);
        let member = self.nodes[node].id();
        self.tell(&Observation::RowsLost { member });
    }

    fn lose_rows(&mut self, node: usize, table: u64, how: u64, share: u64, rest: u64) -> bool {
        let is_sole =
            self.member_list.members.len() == 1 && self.clients.operator.unconfirmed.is_empty();
        let is_sole = is_sole && self.join.is_none() && self.nodes[node].is_member();
        if !is_sole && !self.may_lose(node) || !self.nodes[node].is_up() {
            return false;
        }
        let upto = self.nodes[node].applied.0;
        self.crash(node, rest, Stop::Crash);
        let lost = self.nodes[node].disk.store.lose(table, how, share);
        if lost == 0 {
            return false;
        }
        self.note(Some(node), || format!("= {lost} rows lost"));
        self.lose_store(node, upto);
        true
    }

    /// A running member is told of a damaged row, or will read one. It repairs itself a few times
    /// in each run.
    fn find_damage(&mut self, node: usize) -> bool {
        if !self.may_lose(node) || !self.nodes[node].is_up() {
            return false;
        }
        let member = &mut self.nodes[node];
        if self.setup.contains(&Setup::ReadFaults {}) {
            let reads = member.rng.below(SOUND_READS_MAX);
            member.read_fault.get_or_insert_with(|| ReadFault::after(reads));
        } else {
            self.note_damage(node);
            self.give_state(node, StateInput::Damaged { fault: StorageFault::damage(DAMAGE) });
        }
        true
    }

    fn note_damage(&mut self, node: usize) {
        let (upto, _) = std::mem::take(&mut self.nodes[node].applied);
        self.note_loss(node, upto, Lost::Rows);
    }

    /// The fault of a member's reads, if it may strike now.
    pub(crate) fn due_read_fault(&self, node: usize) -> Option<Arc<ReadFault>> {
        let fault = self.nodes[node].read_fault.as_ref().filter(|it| !it.has_struck())?;
        (self.phase == Phase::Faults && self.may_lose(node)).then(|| Arc::clone(fault))
    }

    /// Follows a member from a failed read to its repair.
    pub(crate) fn follow_repair(&mut self, node: usize, note: &Note) {
        let member = &mut self.nodes[node];
        match note {
            Note::Fenced { .. } if member.read_fault.as_ref().is_some_and(|it| it.has_struck()) => {
                self.count_fired("read-failed");
                self.note_damage(node);
            }
            Note::Repaired => (member.repairs, member.read_fault) = (member.repairs + 1, None),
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

    /// Restarts a member with another digest. It may pass that on in a snapshot, so from now on
    /// only all members together know which state is right.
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

    /// Checks that a member serves nothing from a store that says that it differs.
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

    /// Whether the member on this machine lacks something that it had.
    pub(crate) fn lacks_data(&self, node: usize) -> bool {
        let member = &self.nodes[node];
        let Some(&Loss { upto, what, .. }) = self.losses.get(&member.id()) else { return false };
        let has_log = what == Lost::Rows || member.role.is_leader || member.acknowledged >= upto;
        member.applied.0 < upto || !has_log
    }

    /// Whether it lacks that because it was rolled back.
    pub(crate) fn is_old_copy(&self, node: usize) -> bool {
        let loss = self.losses.get(&self.nodes[node].id());
        self.lacks_data(node) && matches!(loss, Some(Loss { what: Lost::NewestData { .. }, .. }))
    }

    /// Whether it was rolled back, and has no entry of the later leader that has refilled it. Only
    /// such an entry shows to the member that it is complete.
    pub(crate) fn is_unsure_of_refill(&self, member: &Node<F>) -> bool {
        let Some(Loss { what: Lost::NewestData { .. }, term, .. }) = self.losses.get(&member.id())
        else {
            return false;
        };
        member.disk.log.last_term() <= *term && *term < member.term
    }

    /// Machines that lack something they had, as a bit mask.
    pub(crate) fn lacking(&self) -> u64 {
        (0..self.nodes.len()).map(|node| u64::from(self.lacks_data(node)) << node).sum()
    }

    /// A member does not start without its rows. True if that is right, because nobody else has
    /// them: then the old disk is put back.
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
