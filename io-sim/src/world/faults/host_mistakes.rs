//! An operator who empties, rolls back, copies, moves or stops a machine at any moment, without
//! regard for the quorum. The [exceptions](crate::world::checks::excuses) say what may follow.

use std::sync::Arc;

use quorate_core::has_other_voters;
use quorate_core::ids::{ClusterId, MemberId};
use quorate_core::member::ReplicaInput;
use quorate_core::storage::LogContents;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb::MessageType;

use super::impostors::Impostor;
use crate::world::checks::excuses::Exception;
use crate::world::driver::{Event, MILLISECOND, Phase, SECOND, World};
use crate::world::factory::Factory;
use crate::world::links::exchanges::DIAL_INTERVAL;
use crate::world::members::host::Files;
use crate::world::observe::{Observer, Sent, Stop};
use crate::world::plan::Setup;
use crate::world::queue::Class;
use crate::world::table::Content;

/// Time between a copy and the stop of its member, in [`Replacement::OldCopy`].
///
/// [`Replacement::OldCopy`]: crate::world::plan::Replacement::OldCopy
const COPY_AGE: u64 = 2 * SECOND;
/// Time for which a server that is asked to stop waits for its successor.
const HANDOVER_MAX: u64 = 500 * MILLISECOND;
/// Time for which it then waits for its last uploads.
const UPLOADS_MAX: u64 = 5 * SECOND;
/// Time between two checks of whether the handover or the uploads are done.
const HANDOVER_POLL: u64 = 10 * MILLISECOND;

/// A copy of a member's directory.
#[derive(Clone)]
pub(crate) struct OldCopy {
    cluster: ClusterId,
    member: MemberId,
    log: LogContents,
    store: Content,
    files: Files,
    /// The members at that time.
    members: Arc<[pb::Member]>,
    /// Whether it takes the directory's place at the next start.
    is_due: bool,
    /// The number of recoveries and restores before it.
    remedies: u64,
}

/// A later step of something that the operator has begun. `downtime` is the time for which a
/// machine then stays off.
pub(crate) enum FollowUp {
    /// Crashes the member, which gets its old copy at the next start.
    StopForCopy { downtime: u64 },
    /// Stops the machine, and replaces its directory by this copy.
    RollBack { copy: Box<OldCopy>, downtime: u64 },
    /// Waits until the member no longer leads, at most until `by`. Then it awaits its uploads.
    AwaitHandover { by: u64, downtime: u64 },
    /// Waits for the last uploads of the process `boot`, at most until `by`. Then it stops it.
    AwaitUploads { by: u64, downtime: u64, boot: u64 },
    /// Takes power and disks from all machines but those in the bit mask `survivors`.
    LoseOthers { survivors: u64, downtime: u64 },
    /// Stops the machine, and empties its disk.
    Empty { downtime: u64 },
    /// Asks the member for the cluster's status again.
    ShowStatus,
}

impl<F: Factory, O: Observer> World<F, O> {
    /// Does the part of the setup whose time has come.
    pub(crate) fn operate(&mut self, setup: Setup) {
        if self.phase != Phase::Faults {
            return;
        }
        self.note(None, || {
            let mut text = String::from("! ");
            setup.write(&mut text);
            text
        });
        self.count_fired(setup.word());
        let now = self.now();
        let count = self.nodes.len();
        let number = |node: u64| node as usize % count;
        match setup {
            Setup::Stop { node, rest: downtime, .. } => self.stop_orderly(number(node), downtime),
            Setup::Empty { node, rest: downtime, .. } => self.empty(number(node), downtime),
            Setup::RollBack { node, age, rest: downtime, .. } => {
                if let Some(copy) = self.copy_of(number(node)) {
                    let follow_up = FollowUp::RollBack { copy: copy.into(), downtime };
                    self.schedule_follow_up(number(node), now.saturating_add(age), follow_up);
                }
            }
            Setup::AskStatus { node, .. } => self.begin_status(number(node)),
            _ if setup.changes_limits() => self.begin_limit_change(setup),
            other => self.operate_join(other),
        }
    }

    pub(crate) fn schedule_follow_up(&mut self, node: usize, at: u64, follow_up: FollowUp) {
        self.queue.push(at, Class::Fault, Event::FollowUp(node, follow_up));
    }

    pub(crate) fn run_follow_up(&mut self, node: usize, follow_up: FollowUp) {
        match follow_up {
            FollowUp::AwaitUploads { by, downtime, boot } => {
                self.finish_uploads(node, by, downtime, boot)
            }
            _ if self.phase != Phase::Faults => {}
            FollowUp::StopForCopy { downtime } => {
                let member = &mut self.nodes[node];
                let copy = member.old_copy.take().filter(|_| member.is_up());
                member.old_copy = copy.map(|copy| OldCopy { is_due: true, ..copy });
                self.crash(node, downtime, Stop::Crash);
            }
            // etcd's flags would be those of another member by now.
            FollowUp::RollBack { copy, .. }
                if self.join.is_none() && copy.member != self.nodes[node].id() => {}
            FollowUp::RollBack { copy, downtime } => {
                self.has_risked_quorum = true;
                self.switch_off(node, downtime);
                self.roll_back(node, *copy);
            }
            FollowUp::AwaitHandover { by, downtime }
                if self.now() < by && self.nodes[node].role.is_leader =>
            {
                self.schedule_follow_up(
                    node,
                    self.now() + HANDOVER_POLL,
                    FollowUp::AwaitHandover { by, downtime },
                );
            }
            FollowUp::AwaitHandover { downtime, .. } => {
                let by = self.now() + UPLOADS_MAX;
                let boot = self.nodes[node].boot;
                self.finish_uploads(node, by, downtime, boot);
            }
            FollowUp::LoseOthers { survivors, downtime } => {
                for other in (0..self.nodes.len()).filter(|other| survivors >> other & 1 == 0) {
                    self.stop(other, Stop::Crash, false);
                    self.empty(other, downtime);
                }
            }
            FollowUp::Empty { downtime } => self.empty(node, downtime),
            FollowUp::ShowStatus => self.show_status(node),
        }
    }

    /// Members keep connecting, and the operator looks after the machines.
    pub(crate) fn run_periodic_work(&mut self) {
        self.queue.push(self.now() + DIAL_INTERVAL, Class::Client, Event::Tend);
        (0..self.nodes.len()).for_each(|node| self.await_greetings(node));
        self.tend_join();
        self.tend_limits();
        if self.phase != Phase::Faults {
            self.end_impostors();
        }
    }

    /// The operator empties the machines of all impostors.
    pub(crate) fn end_impostors(&mut self) {
        for node in 0..self.nodes.len() {
            if self.nodes[node].host.impostor.is_some() {
                self.move_directory_away(node);
            }
        }
    }

    /// Stops a member as the server does at a signal: a leader hands over first.
    fn stop_orderly(&mut self, node: usize, downtime: u64) {
        if self.nodes[node].role.is_leader {
            let why = "this member is shutting down";
            self.give_replica(node, ReplicaInput::TransferLeader { to: None, why });
        }
        let by = self.now() + HANDOVER_MAX;
        self.run_follow_up(node, FollowUp::AwaitHandover { by, downtime });
    }

    /// Ends the process once its backup has stopped, or the time for that or the faults is over.
    fn finish_uploads(&mut self, node: usize, by: u64, downtime: u64, boot: u64) {
        let next = self.now() + HANDOVER_POLL;
        let may_wait = self.nodes[node].boot == boot && next < by.min(self.plan.healing());
        if may_wait && !self.stop_backup(node) {
            return self.schedule_follow_up(
                node,
                next,
                FollowUp::AwaitUploads { by, downtime, boot },
            );
        }
        self.switch_off(node, downtime);
    }

    /// Ends the process, whose last messages still arrive. No other starts for `downtime`.
    pub(crate) fn switch_off(&mut self, node: usize, downtime: u64) {
        self.stop(node, Stop::Crash, true);
        let until = self.now().saturating_add(downtime).min(self.plan.healing());
        let host = &mut self.nodes[node].host;
        host.end();
        host.off_until = host.off_until.max(until);
        self.start_after(node, downtime);
    }

    fn empty(&mut self, node: usize, downtime: u64) {
        if self.nodes[node].is_member() {
            self.has_risked_quorum = true;
            self.switch_off(node, downtime);
            self.lose_disk(node);
        }
    }

    /// Empties the machine that acknowledges a cluster's first entry, if the setup says so.
    pub(crate) fn note_acknowledgement(&mut self, node: usize, sent: Sent) {
        let is_acknowledgement = sent.kind == MessageType::MsgAppResp && !sent.reject;
        if is_acknowledgement && let Some(downtime) = self.founder_emptied_for.take() {
            self.count_fired("empty-founder");
            self.schedule_follow_up(node, self.now(), FollowUp::Empty { downtime });
        }
    }

    /// The durable content of a member's directory, if it has entries and all its rows.
    pub(crate) fn copy_of(&self, node: usize) -> Option<OldCopy> {
        let member = &self.nodes[node];
        if !member.is_member() || member.disk.store.lacks_rows() || member.restored_at.is_some() {
            return None;
        }
        let log = member.disk.log.copy(&member.disk.log.beginning()).ok()?.without_torn_beginning();
        (log != LogContents::default()).then(|| OldCopy {
            cluster: member.config.cluster,
            member: member.id(),
            log,
            store: member.disk.store.durable().clone(),
            files: member.host.files.clone(),
            members: Arc::clone(&member.known),
            is_due: false,
            remedies: self.commits.remedies,
        })
    }

    /// Copies a running member's directory. Later the member is stopped for `downtime`.
    pub(crate) fn copy_directory(&mut self, node: usize, downtime: u64) -> bool {
        if !self.nodes[node].is_up() || self.nodes[node].old_copy.is_some() {
            return false;
        }
        let Some(copy) = self.copy_of(node) else { return false };
        self.nodes[node].old_copy = Some(copy);
        self.schedule_follow_up(node, self.now() + COPY_AGE, FollowUp::StopForCopy { downtime });
        true
    }

    /// Puts the copy in place of the directory of a member that was stopped for that.
    pub(crate) fn put_old_copy_back(&mut self, node: usize) {
        let copy = self.nodes[node].old_copy.take_if(|copy| copy.is_due);
        if let Some(copy) = copy.filter(|_| self.may_lose(node) && !self.is_healed(node)) {
            self.roll_back(node, copy);
        }
    }

    /// Gives a machine that is off the copy in place of its directory.
    pub(crate) fn roll_back(&mut self, node: usize, copy: OldCopy) {
        let OldCopy { cluster, member: id, log, store, files, members, remedies, .. } = copy;
        let is_held_by_others = self.are_all_others_ahead(node, &members);
        self.lose_disk(node);
        let is_duplicate = self.machine_of(id).is_some_and(|other| other != node);
        let last = log.entries.last().map_or(log.metadata.index, |entry| entry.index);
        // A newcomer's log may have only a term, and no voters at all.
        let was_sole_voter = has_other_voters(&log, MemberId(0)) && !has_other_voters(&log, id);
        let has_other_voters_now = self.member_list.voters().iter().any(|voter| *voter != id);
        let fork = (was_sole_voter && has_other_voters_now).then_some(Impostor::Fork(last));
        let predates_remedy = remedies < self.commits.remedies;
        let is_left_out = cluster != self.cluster || !self.member_list.contains(id);
        let left_out = (predates_remedy && is_left_out).then_some(Impostor::LeftOut);
        let impostor = if is_duplicate { Some(Impostor::Copy) } else { left_out.or(fork) };
        if impostor.is_none() {
            self.note_old_copy(id, is_held_by_others);
            if was_sole_voter || predates_remedy {
                self.enter_exception(Exception::Rollback);
            }
        }
        let member = &mut self.nodes[node];
        member.config.cluster = cluster;
        member.config.member = id;
        member.fill_disk(log, store);
        member.host.files = files;
        member.host.impostor = impostor;
        self.note(Some(node), || String::from("= old copy put back"));
        self.count_fired(if fork.is_some() { "old-sole-voter" } else { "old-copy" });
    }

    /// Whether the members are still these, and all others are ahead of the one on this machine.
    fn are_all_others_ahead(&self, node: usize, members: &[pb::Member]) -> bool {
        let own = &self.nodes[node];
        let upto = own.disk.log.last();
        let is_ahead = |member: &pb::Member| {
            let other = self.machine_of(MemberId(member.id)).map(|at| &self.nodes[at]);
            other.is_some_and(|other| {
                other.applied.index > upto
                    && other.role.leader.is_some()
                    && other.role.term >= own.term
            })
        };
        members == self.member_list.members
            && !self.has_risked_quorum
            && self.clients.operator.unconfirmed.is_empty()
            && members.iter().filter(|member| member.id != own.id().get()).all(is_ahead)
    }
}
