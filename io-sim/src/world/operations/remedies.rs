//! The operator repairs a cluster that cannot go on by itself, as the manual says. Such a repair, a
//! recovery or a restore, is called a remedy.
//!
//! ```text
//!   `cluster status` advises it ----------------------------> cluster recover
//!   the faults are over, and most voters have lost their data -> cluster recover --force
//!   histories have forked, or that is refused -> stop all, utl recover, empty the other machines
//! ```
//!
//! A remedy ends each excuse. The oracle [`kept`](crate::world::checks::acknowledged_writes) and
//! the world's own checks cover the cluster from there, and it must go through all phases after the
//! faults again.

use std::cmp::Reverse;
use std::sync::Arc;

use quorate_core::ids::{LogIndex, MemberId};
use quorate_core::lifecycle::recovery::{Attempt, Force, Refusal, Step};
use quorate_core::output::Persist;
use quorate_core::recovery::{Replay, Revisions};
use quorate_core::schema::stored_metadata;

use super::membership::MemberList;
use crate::world::checks::acknowledged_writes::ORACLE;
use crate::world::checks::calm::QuietPhase;
use crate::world::checks::rest::IdleCheck;
use crate::world::driver::{Phase, World};
use crate::world::factory::Factory;
use crate::world::faults::impostors::Impostor;
use crate::world::members::lifecycle::RESTART;
use crate::world::observe::{Observer, Stop, Verdict};

impl<F: Factory, O: Observer> World<F, O> {
    /// Recovers the cluster after an exception has excused a violation of the world's own checks.
    pub(crate) fn repair_cluster(&mut self) {
        self.note(None, || String::from("! the operator mends the cluster"));
        let has_one_history = self.exception.is_none() && self.join.is_some();
        if has_one_history && self.recover_running(Force::OverSilence) {
            return;
        }
        for node in 0..self.nodes.len() {
            self.stop(node, Stop::Crash, false);
            self.nodes[node].host.end();
        }
        let has_data = |node: &usize| self.is_surviving(*node) && self.nodes[*node].is_member();
        let mut survivors: Vec<usize> = (0..self.nodes.len()).filter(has_data).collect();
        // Recovering any but the machine with the most committed entries would lose writes in vain.
        survivors.sort_by_key(|node| Reverse(self.commits.last_held(&self.nodes[*node])));
        let Some(survivor) =
            survivors.into_iter().find(|node| self.recover(*node, Revisions::Raised).is_ok())
        else {
            self.count_fired("no-data-left");
            self.phase = Phase::Done;
            return;
        };
        self.count_fired("recovered-stopped");
        for node in (0..self.nodes.len()).filter(|node| *node != survivor) {
            self.wipe(node);
            self.nodes[node].awaits = None;
            self.nodes[node].awaits_next = None;
        }
    }

    /// Sends `cluster recover` to all members at once. Returns whether one has accepted it.
    pub(crate) fn recover_running(&mut self, force: Force) -> bool {
        let mut accepted = Vec::new();
        for node in 0..self.nodes.len() {
            let may_answer = self.is_surviving(node) && self.resumes_at(node).is_none();
            if may_answer && self.nodes[node].serves_clients() {
                accepted.extend(self.ask_recovery(node, force).map(|revisions| (node, revisions)));
            }
        }
        let Some(&(node, revisions)) = accepted.first() else { return false };
        let id = self.nodes[node].id();
        if let Some((other, _)) = accepted.iter().find(|(other, _)| self.dials(node, *other)) {
            let what = format!("members {id} and {} are both recovered", self.nodes[*other].id());
            self.object(Verdict::Correctness, ORACLE, what);
        }
        self.check_survivor(node);
        self.stop(node, Stop::Crash, true);
        match self.recover(node, revisions) {
            Ok(()) if force == Force::No => self.count_fired("recovered"),
            Ok(()) => self.count_fired("recovered-by-force"),
            // The server ends with this error, and its supervisor starts it again.
            Err(_) => {
                self.start_after(node, RESTART);
                return false;
            }
        }
        true
    }

    /// Runs a member's attempt, as its server does. `None` if it refuses.
    fn ask_recovery(&mut self, node: usize, force: Force) -> Option<Revisions> {
        let mut attempt = Attempt::new(force, self.backups.is_on());
        let now = self.nodes[node].clock.local(self.now());
        loop {
            let goes_on =
                match self.lifecycle_of(node).map(|lifecycle| attempt.advance(lifecycle, now)) {
                    Some(Ok(Step::Accept(revisions))) => return Some(revisions),
                    Some(Ok(Step::ListBackup)) => self.compare_with_backup(node, &mut attempt),
                    Some(Ok(Step::AskPromise(url))) => self.ask_promise(node, &url),
                    Some(Err(_)) | None => false,
                };
            if !goes_on {
                return None;
            }
        }
    }

    /// Asks the member at that URL to agree to this recovery. Returns false only if it refuses.
    fn ask_promise(&mut self, node: usize, url: &String) -> bool {
        let config = &self.nodes[node].config;
        let cluster = config.cluster;
        let member = config.member;
        let answers = |at: &usize| {
            let machine = &self.nodes[*at];
            machine.is_up() && machine.config.cluster == cluster && self.is_linked(node, *at)
        };
        let Some(at) = self.machine_with(url).filter(answers) else { return true };
        let now = self.nodes[at].clock.local(self.now());
        self.lifecycle_of(at)
            .is_none_or(|lifecycle| lifecycle.promise_recovery(now, member).is_ok())
    }

    /// Returns whether the backup lets the attempt go on.
    fn compare_with_backup(&mut self, node: usize, attempt: &mut Attempt) -> bool {
        let Some(view) = self.nodes[node].view.clone() else { return false };
        let own = (view.facts().timeline, view.kv().revision().get());
        let owner = self.owner_of(node);
        let now_ms = self.backups.time_of_day_ms(self.now(), node);
        let Ok(mut inventory) = self.backups.inventory() else { return false };
        let verdict = attempt.check_backup(Ok(&inventory), own, &owner, now_ms);
        let Err(Refusal::BackupIsNewer(advice)) = verdict else { return verdict.is_ok() };
        inventory.timelines.retain(|timeline, _| !self.backups.is_of_test_copy(*timeline));
        let without_copy =
            Attempt::new(Force::No, true).check_backup(Ok(&inventory), own, &owner, now_ms);
        if !matches!(without_copy, Err(Refusal::BackupIsNewer(_))) {
            let id = self.nodes[node].id();
            let what = format!("member {id} advises to give its data up for a test copy: {advice}");
            self.object(Verdict::Correctness, ORACLE, what);
        }
        false
    }

    /// Adds the entries of a recovery to the log of a member that is down, and starts it.
    fn recover(&mut self, node: usize, revisions: Revisions) -> Result<(), String> {
        let now_ms = self.backups.time_of_day_ms(self.now(), node);
        let member = &mut self.nodes[node];
        if member.disk.store.lacks_rows() || member.restored_at.is_some() {
            return Err("its store is of no use".into());
        }
        let store = Arc::new(member.disk.store.snapshot());
        let log = member.disk.log.load(&stored_metadata(&*store).map_err(|fault| fault.what)?)?;
        let replay = Replay::of(&member.config, store, &log)?;
        if replay.view.facts().is_fenced || !log.has_data() {
            return Err("it has no usable data".into());
        }
        let additions =
            replay.plan_recovery(log.hard_state, revisions, now_ms, member.rng.bits())?;
        // After an exception, two histories may have entries of equal index and term.
        let has_one_history = self.exception.is_none();
        let held =
            if has_one_history { self.commits.last_held(&self.nodes[node]) } else { LogIndex(0) };
        let hard_state = Some(additions.hard_state);
        let entries = additions.entries;
        let member = &mut self.nodes[node];
        member.write_offline(Persist { number: 1, hard_state, entries, snapshot: None }, None);
        member.host.files.marker = None;
        let members = MemberList::recovered(replay.view.facts(), additions.hard_state.commit);
        self.note(Some(node), || format!("= recovered at entry {}", replay.last.0));
        self.commits.note_raise(replay.view.kv().revision().get(), now_ms);
        self.check_raised(additions.revision);
        self.begin_history(node, held, members);
        let facts = replay.view.facts();
        let is_known = |id: &MemberId| {
            facts.removed.contains(id) || facts.members.iter().any(|it| it.id == id.get())
        };
        let ids = self.nodes.iter().map(|it| it.config.member).filter(|id| *id != MemberId(0));
        self.unknown_to_survivor = ids.filter(|id| !is_known(id)).collect();
        self.start_after(node, RESTART);
        Ok(())
    }

    /// From now on, only the history of this machine counts. It keeps the entries up to `held`.
    pub(crate) fn begin_history(&mut self, node: usize, held: LogIndex, members: MemberList) {
        self.end_first_history();
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            if self.nodes[other].is_member() {
                self.break_clients(other);
                self.nodes[other].host.impostor = Some(Impostor::LeftOut);
            }
        }
        self.commits.cut_after(held);
        self.cluster = self.nodes[node].config.cluster;
        self.member_list = members;
        self.exception = None;
        self.is_excused = false;
        self.needs_remedy = false;
        self.has_risked_quorum = false;
        self.has_restored = false;
        self.losses.clear();
        self.unknown_to_survivor.clear();
        self.clients.operator.unconfirmed.clear();
        self.join.iter_mut().for_each(crate::world::join::Join::forget_confirmations);
        if self.phase != Phase::Faults {
            self.repeat_last_phases();
        }
    }

    fn repeat_last_phases(&mut self) {
        self.phase = Phase::Resizing;
        self.healed_at = self.now();
        self.calm = QuietPhase::default();
        self.abandon_calls();
        self.last_requests.clear();
        self.clients.final_writes.clear();
        let has_asked_for_alarm = self.rest.has_asked_for_alarm;
        self.rest = IdleCheck::default();
        self.rest.has_asked_for_alarm = has_asked_for_alarm;
    }
}
