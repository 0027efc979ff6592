//! Starts and ends timed faults.

use quorate_core::input::Memory;
use quorate_core::member::{ReplicaInput, StateInput};

use crate::world::driver::{Event, FaultEnd, Phase, World};
use crate::world::factory::Factory;
use crate::world::network::Place;
use crate::world::node::ApplyLag;
use crate::world::observations::troubles::Trouble;
use crate::world::observe::{Observation, Observer, Stop};
use crate::world::plan::numbers::EXACT_PACE;
use crate::world::plan::{Direction, Fault};
use crate::world::queue::Class;
use crate::world::turns::PlannedCrash;

impl<F: Factory, O: Observer> World<F, O> {
    /// The plan's next fault strikes.
    pub(crate) fn inject_fault(&mut self, number: usize) {
        if let Some(next) = self.plan.faults.get(number + 1) {
            self.queue.push(next.at, Class::Fault, Event::Strike(number + 1));
        }
        if self.phase != Phase::Faults {
            return;
        }
        let fault = self.plan.faults[number].fault;
        self.note(None, || {
            let mut text = String::from("! ");
            fault.write(&mut text);
            text
        });
        if self.inflict(fault) {
            self.count_fired(fault.word());
            (0..self.nodes.len()).for_each(|node| self.survey(node));
        }
    }

    /// Counts a fault of this kind.
    pub(crate) fn count_fired(&mut self, word: &'static str) {
        *self.fired.entry(word).or_default() += 1;
    }

    /// Applies a fault. Returns false if it had no target.
    fn inflict(&mut self, fault: Fault) -> bool {
        let now = self.now();
        let nodes = self.nodes.len() as u64;
        let number = |node: u64| (node % nodes) as usize;
        match fault {
            Fault::Crash { node, outputs, rest } => {
                self.crash_after(Some(number(node)), outputs, rest)
            }
            Fault::CrashLeader { outputs, rest } => self.crash_after(self.leader(), outputs, rest),
            Fault::CrashAll { rest } => {
                (0..self.nodes.len()).filter(|&n| self.crash_after(Some(n), 0, rest)).count() > 0
            }
            Fault::Pause { node, rest, frozen } => self.pause(Some(number(node)), rest, frozen),
            Fault::PauseLeader { rest, frozen } => self.pause(self.leader(), rest, frozen),
            Fault::Cut { from, to, both, rest } => self.cut(from, to, both == 1, rest),
            Fault::IsolateLeader { way, rest } => {
                let Some(leader) = self.leader() else { return false };
                let one = 1 << leader;
                let others = !(1 << leader);
                match Direction::of(way) {
                    Direction::Both => self.cut(one, others, true, rest),
                    Direction::Inbound => self.cut(others, one, false, rest),
                    Direction::Outbound => self.cut(one, others, false, rest),
                }
            }
            Fault::Clog { from, to, rest } => {
                let a = Place::Member(number(from));
                let b = Place::Member(number(to));
                self.network.clog(a, b, now.saturating_add(rest));
                true
            }
            Fault::Reset { from, to } => {
                self.network.reset(Place::Member(number(from)), Place::Member(number(to)));
                true
            }
            Fault::Misroute { from, to, at, rest } => {
                let a = Place::Member(number(from));
                let b = Place::Member(number(to));
                self.network.misroute(a, b, number(at), now.saturating_add(rest));
                true
            }
            Fault::CutClients { node, way, rest } => {
                self.cut_clients(number(node), Direction::of(way), rest)
            }
            Fault::LagApply { node, step, rest } => {
                self.nodes[number(node)].lag = ApplyLag { step, until: now.saturating_add(rest) };
                true
            }
            Fault::TurnClock { node, pace } => {
                let drift = pace as i64 - EXACT_PACE as i64;
                self.nodes[number(node)].clock.turn(now, drift.clamp(-500_000, 500_000) as i32);
                self.note_clock(number(node));
                self.wake_both(number(node));
                true
            }
            Fault::MoveLeader { node } => self.move_leader(number(node)),
            Fault::SlowDisk { node, .. }
            | Fault::StallDisk { node, .. }
            | Fault::StallStore { node, .. }
            | Fault::HangDisk { node, .. }
            | Fault::FailSync { node, .. } => self.harm_disk(number(node), fault),
            Fault::ReplaceDisk { node, .. }
            | Fault::LoseRows { node, .. }
            | Fault::Damage { node } => self.inflict_loss(number(node), fault),
            Fault::FillDisk { node, .. }
            | Fault::Starve { node, .. }
            | Fault::RewriteFiles { node } => self.change_conditions(number(node), fault),
        }
    }

    fn move_leader(&mut self, node: usize) -> bool {
        let Some(leader) = self.leader() else { return false };
        let to = Some(self.nodes[node].id());
        self.give_replica(leader, ReplicaInput::TransferLeader { to, why: "a test" });
        true
    }

    /// The running member that leads in the highest term.
    pub(crate) fn leader(&self) -> Option<usize> {
        let leads = |n: &usize| self.nodes[*n].is_member() && self.nodes[*n].role.is_leader;
        (0..self.nodes.len()).filter(leads).max_by_key(|&n| self.nodes[n].role.term)
    }

    fn crash_after(&mut self, node: Option<usize>, outputs: u64, rest: u64) -> bool {
        let Some(node) = node.filter(|&n| self.nodes[n].is_up()) else { return false };
        if outputs == 0 {
            self.crash(node, rest, Stop::Crash);
        } else {
            self.nodes[node].planned_crash = Some(PlannedCrash { outputs, rest });
        }
        true
    }

    fn pause(&mut self, node: Option<usize>, rest: u64, frozen: u64) -> bool {
        let Some(node) = node.filter(|&n| self.nodes[n].is_up()) else { return false };
        let until = self.now().saturating_add(rest);
        for turn in &mut self.nodes[node].turns {
            turn.busy_until = turn.busy_until.max(until);
        }
        self.nodes[node].paused_until = self.nodes[node].paused_until.max(until);
        let member = self.nodes[node].id();
        self.tell(&Observation::Paused { member, is_frozen: frozen == 1 });
        self.trouble_for(node, Trouble::Pause, rest);
        let still = if frozen == 1 { rest } else { 0 };
        self.end_after(node, rest, FaultEnd::Pause(still));
        true
    }

    pub(crate) fn cut(&mut self, from: u64, to: u64, both: bool, rest: u64) -> bool {
        let until = self.now().saturating_add(rest);
        let nodes = self.nodes.len();
        let has = |set: u64, node: usize| set >> node & 1 == 1;
        let mut is_any = false;
        for (a, b) in (0..nodes).flat_map(|a| (0..nodes).map(move |b| (a, b))) {
            if a == b || !has(from, a) || !has(to, b) {
                continue;
            }
            is_any = true;
            self.network.cut(Place::Member(a), Place::Member(b), until);
            if both {
                self.network.cut(Place::Member(b), Place::Member(a), until);
            }
        }
        is_any
    }

    fn cut_clients(&mut self, node: usize, way: Direction, rest: u64) -> bool {
        let until = self.now().saturating_add(rest);
        for client in 0..self.clients.count() {
            let client = Place::Client(client);
            let member = Place::Member(node);
            if way != Direction::Outbound {
                self.network.cut(client, member, until);
            }
            if way != Direction::Inbound {
                self.network.cut(member, client, until);
            }
        }
        true
    }

    fn harm_disk(&mut self, node: usize, fault: Fault) -> bool {
        if !self.nodes[node].is_up() {
            return false;
        }
        self.nodes[node].disk.harm(fault, self.queue.now(), self.plan.healing());
        match fault {
            Fault::SlowDisk { rest, .. } => self.end_after(node, rest, FaultEnd::SlowDisk),
            Fault::HangDisk { rest, .. } => self.end_after(node, rest, FaultEnd::HungDisk(rest)),
            // The small files beside the log wait, too.
            Fault::StallDisk { rest, .. } => self.trouble_for(node, Trouble::SlowLog, rest),
            _ => {}
        }
        true
    }

    /// Ends a lasting fault.
    pub(crate) fn end(&mut self, node: usize, boot: u64, ending: FaultEnd) {
        let now = self.now();
        let is_same_run = self.nodes[node].boot == boot && self.nodes[node].is_up();
        match ending {
            FaultEnd::SlowDisk => self.nodes[node].disk.pace.slow_down(100),
            FaultEnd::Pause(still) if is_same_run && !self.is_healed(node) => {
                self.nodes[node].clock.stood_still(now, still);
                self.note_clock(node);
                if now >= self.nodes[node].paused_until {
                    let member = self.nodes[node].id();
                    self.tell(&Observation::Resumed { member });
                }
                self.wake_both(node);
            }
            // Applies even if the member was restarted in the meantime: what hung in this run stays
            // lost.
            FaultEnd::HungDisk(rest) => {
                let was_hung = self.nodes[node].disk.pace.is_hung();
                self.nodes[node].disk.pace.heal();
                if was_hung {
                    self.crash(node, rest / 10, Stop::Crash);
                }
            }
            FaultEnd::FullDisk => self.give_space_back(node),
            FaultEnd::LowMemory if is_same_run => {
                self.give_state(node, StateInput::Memory(Memory::Enough));
            }
            FaultEnd::Pause(_) | FaultEnd::LowMemory => {}
        }
    }
}
