//! Clusters with `--join`: nobody but the members chooses who they are.
//!
//! The list has one name for each of the first machines, or one name for all of them. A name
//! follows its machine. Addresses come from a small pool, so machines often get those of others.
//! After the faults all machines run, and the list leads to all.

mod bad_days;
mod size;
mod statuses;
mod steps;
mod worst_days;

use quorate_core::Request;
use quorate_core::autopilot::Settings;
use quorate_core::ids::MemberId;
use quorate_core::input::MemberAddition;
use quorate_core::lifecycle::Lifecycle;
use quorate_core::start::Decision;
use quorate_core::time::Duration;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb::MessageType;

use super::plan::{Plan, Setup};
use crate::world::checks::excuses::Exception;
use crate::world::driver::{Phase, World};
use crate::world::factory::Factory;
use crate::world::faults::impostors::Impostor;
use crate::world::links::exchanges::ANSWER_MAX;
use crate::world::members::lifecycle::RESTART;
use crate::world::observe::{Observer, Stop, Verdict};
use crate::world::operations::wrong_requests;
use crate::world::rng::{Purpose, Rng};
use crate::world::shell_observation::ShellObservation;
use bad_days::PendingRestore;
use size::OperatorRequest;
use steps::LeaderKnowledge;

/// The name under which failures are reported.
const ORACLE: &str = "join";
/// The learner that the operator adds by hand, and never starts.
const BY_HAND: MemberId = MemberId(0xb1_4a4d);

/// The settings of a cluster with `--join`, and the state of its operator.
pub(crate) struct Join {
    replace_after: Duration,
    /// The machines to which each name of the list resolves.
    names: Vec<Vec<usize>>,
    /// The list of the cluster that is founded at the first one's addresses.
    successor_urls: Vec<String>,
    /// The size that the operator wants, until a member shows it.
    resize: Option<u32>,
    /// The size that the operator has asked for last.
    size: OperatorRequest<usize>,
    /// The survivors and the downtime, if the next write is to cost the majority.
    loss: Option<(u64, u64)>,
    /// When a status has first said that the majority is lost, since the last leader.
    lost_since: Option<u64>,
    machines: Vec<JoinHost>,
    /// Since when the cluster has had its size, after the faults.
    sized_since: Option<u64>,
    rng: Rng,
}

#[derive(Default)]
struct JoinHost {
    /// It gets heartbeats but no data until then, as during a long snapshot.
    stalled_until: u64,
    /// It answers as a release without `--join` does until then.
    old_until: u64,
    /// Since when its log has asked the operator for a restart.
    wants_restart_since: Option<u64>,
    /// Whether the operator wants it retired or admitted, once the operator has said so.
    is_to_retire: Option<bool>,
    /// The same, with what the operator has seen of it.
    retirement: OperatorRequest<bool>,
    /// Whether its disk is full although the faults are over.
    stays_full: bool,
    /// Whether it has ever changed its address.
    has_moved: bool,
    staging: Option<PendingRestore>,
    knowledge: LeaderKnowledge,
}

impl Join {
    /// Takes over the names and the retirements of another cluster.
    pub(crate) fn copy_list(&mut self, original: &Self) {
        self.names.clone_from(&original.names);
        for (machine, original) in self.machines.iter_mut().zip(&original.machines) {
            machine.is_to_retire = original.is_to_retire;
            machine.retirement = original.retirement;
        }
        self.size = original.size;
    }

    /// A recovery or a restore may lose what the operator has seen, and the cluster shrinks.
    pub(crate) fn forget_confirmations(&mut self) {
        self.size.forget();
        self.machines.iter_mut().for_each(|machine| machine.retirement.forget());
        self.sized_since = None;
        self.lost_since = None;
    }

    /// `None` if the cluster runs with etcd's flags.
    pub(crate) fn of(plan: &Plan, setup: &[Setup]) -> Option<Self> {
        setup.iter().find_map(|setup| {
            let Setup::Join { replace_after_ms, has_one_name } = *setup else { return None };
            let first = 0..plan.shape.nodes as usize;
            Some(Self {
                replace_after: Duration::from_millis(replace_after_ms),
                names: match has_one_name {
                    0 => first.map(|node| vec![node]).collect(),
                    _ => vec![first.collect()],
                },
                successor_urls: Vec::new(),
                resize: None,
                size: OperatorRequest::granted(plan.shape.nodes as usize),
                loss: None,
                lost_since: None,
                machines: (0..plan.machines()).map(|_| JoinHost::default()).collect(),
                sized_since: None,
                rng: Rng::new(plan.seed, Purpose::Operator, 0),
            })
        })
    }
}

impl<F: Factory, O: Observer> World<F, O> {
    /// The settings of the autopilot on a machine.
    pub(crate) fn join_settings(&self, node: usize) -> Settings {
        let member = &self.nodes[node];
        let mut settings = Settings::default();
        settings.election_timeout = member.config.election_timeout;
        let Some(join) = &self.join else { return settings };
        settings.name.clone_from(&member.config.name);
        settings.url = member.host.urls.concat();
        settings.addresses = match member.host.impostor {
            Some(Impostor::Successor) => join.successor_urls.clone(),
            _ => (0..join.names.len()).map(|number| format!("name-{number}")).collect(),
        };
        settings.initial_voters = self.plan.shape.nodes as usize;
        settings.replace_after = join.replace_after;
        settings.restore.extend(self.restore_from().map(|_| "the backup"));
        settings
    }

    /// The machines to which a name or a URL leads.
    pub(crate) fn resolve(&self, url: &String) -> Vec<usize> {
        let number = url.strip_prefix("name-").and_then(|number| number.parse::<usize>().ok());
        match self.join.as_ref().zip(number) {
            Some((join, number)) => join.names[number].clone(),
            None => self.machine_with(url).into_iter().collect(),
        }
    }

    /// Gives a machine one of the lowest free addresses.
    pub(crate) fn give_address(&mut self, node: usize) {
        let Some(join) = &mut self.join else { return };
        join.machines[node].has_moved |= !self.nodes[node].host.urls.is_empty();
        let place = join.rng.below(3) as usize;
        let all = (1..).map(|number| format!("http://10.0.0.{number}:2380"));
        let url = all.filter(|url| self.machine_with(url).is_none()).nth(place);
        self.nodes[node].host.urls = url.into_iter().collect();
    }

    pub(crate) fn knows_profiles(&self, node: usize) -> bool {
        self.join.as_ref().is_none_or(|join| join.machines[node].old_until <= self.now())
    }

    /// Whether a message of that kind does not reach the machine now.
    pub(crate) fn withholds(&self, node: usize, kind: Option<MessageType>) -> bool {
        matches!(kind, Some(MessageType::MsgApp | MessageType::MsgSnap))
            && self.join.as_ref().is_some_and(|join| self.now() < join.machines[node].stalled_until)
    }

    /// Does a part of the setup that only clusters with `--join` have.
    pub(crate) fn operate_join(&mut self, setup: Setup) {
        let now = self.now();
        let healing = self.plan.healing();
        let count = self.nodes.len();
        let Some(join) = &mut self.join else { return };
        let number = |node: u64| node as usize % count;
        let end = |rest: u64| now.saturating_add(rest).min(healing);
        match setup {
            Setup::Arrive { node, .. } => self.arrive_at_cluster(number(node)),
            Setup::Resize { voters, .. } => {
                join.resize = Some(voters.clamp(1, 9) as u32);
                join.size = OperatorRequest::made(voters.clamp(1, 9) as usize, now);
                self.leader().into_iter().for_each(|leader| self.ask_for_size(leader));
            }
            Setup::Retire { node, is_undone, .. } => {
                join.machines[number(node)].is_to_retire = Some(is_undone == 0);
                join.machines[number(node)].retirement = OperatorRequest::made(is_undone == 0, now);
            }
            Setup::Withhold { node, rest, .. } => {
                join.machines[number(node)].stalled_until = end(rest);
            }
            Setup::NoProfiles { node, rest, .. } => {
                join.machines[number(node)].old_until = end(rest)
            }
            Setup::Move { node, rest, .. } => self.move_machine(number(node), rest),
            Setup::Copy { node, to, .. } if number(node) != number(to) => {
                let Some(copy) = self.copy_of(number(node)) else { return };
                self.has_risked_quorum = true;
                self.arrive_at_cluster(number(to));
                self.switch_off(number(to), 0);
                self.roll_back(number(to), copy);
            }
            Setup::Successor { rest, .. } => self.found_successor(rest),
            Setup::AddByHand { .. } => {
                let peer_ur_ls = vec!["http://by-hand:2380".to_owned()];
                let request = pb::MemberAddRequest { peer_ur_ls, is_learner: true };
                self.order(Request::MemberAdd(MemberAddition { id: BY_HAND, request }));
            }
            other => self.begin_worst_day(other),
        }
    }

    /// Starts a machine, if it has never run.
    fn arrive_at_cluster(&mut self, node: usize) {
        if self.nodes[node].host.urls.is_empty() {
            self.give_address(node);
            self.start_after(node, 0);
        }
    }

    fn move_machine(&mut self, node: usize, rest: u64) {
        // A founder that moves before it has a log leaves its vote at the old address.
        self.has_risked_quorum |= self.nodes[node].is_blank();
        self.switch_off(node, rest);
        self.give_address(node);
    }

    /// The first machines move, and unused ones found a cluster at their addresses meanwhile.
    fn found_successor(&mut self, rest: u64) {
        let first = self.plan.shape.nodes as usize;
        let unused =
            (first..self.nodes.len()).filter(|node| self.nodes[*node].host.urls.is_empty());
        let unused: Vec<usize> = unused.collect();
        let Some(join) = self.join.as_mut().filter(|_| unused.len() >= first) else { return };
        join.successor_urls = self.nodes[..first].iter().map(|it| it.host.urls.concat()).collect();
        for (node, heir) in (0..first).zip(unused) {
            self.nodes[heir].host.urls = self.nodes[node].host.urls.clone();
            self.nodes[heir].host.impostor = Some(Impostor::Successor);
            self.move_machine(node, rest);
            self.start_after(heir, 0);
        }
    }

    fn ask_for_size(&mut self, node: usize) {
        let Some(voters) = self.join.as_ref().and_then(|join| join.resize) else { return };
        if !self.nodes[node].is_member() || self.resumes_at(node).is_some() {
            return;
        }
        let now = self.nodes[node].clock.local(self.now());
        // After a refusal, the operator asks again.
        let _ =
            self.lifecycle_of(node).and_then(Lifecycle::autopilot).map(|it| it.resize(now, voters));
    }

    /// The operator repeats a request for a size, and follows the advice in the logs.
    pub(crate) fn tend_join(&mut self) {
        let now = self.now();
        let wanted = self.voters_wanted();
        let Some(join) = &mut self.join else { return };
        join.resize.take_if(|voters| Some(*voters as usize) == wanted);
        let node = join.rng.below(self.nodes.len() as u64) as usize;
        let is_read = |since: &mut u64| self.phase != Phase::Faults && *since + ANSWER_MAX < now;
        if join.machines[node].wants_restart_since.take_if(is_read).is_some()
            && self.nodes[node].host.is_starting()
        {
            self.switch_off(node, 0);
        }
        if self.phase != Phase::Faults
            && let Some(removal) = wrong_requests::undo(&self.member_list.members)
        {
            self.order(removal);
        }
        self.confirm_requests();
        self.ask_for_status(node);
        self.follow_advice_to_recover();
        self.ask_for_size(node);
        self.ask_for_retirements(node);
        self.announce_removals();
    }

    /// All machines run, and the list of a cluster that has begun leads to all.
    pub(crate) fn heal_join(&mut self) {
        let count = self.nodes.len();
        let has_begun = self.has_begun;
        let Some(join) = &mut self.join else { return };
        join.names[0].extend((self.plan.shape.nodes as usize..count).filter(|_| has_begun));
        // The autopilot may just be giving a lost machine a vote.
        self.has_risked_quorum |= self.lost != 0;
        (0..count).for_each(|node| self.arrive_at_cluster(node));
    }

    /// Checks that a machine founds no cluster beside listed data, and notes to which it belongs.
    pub(crate) fn check_decision(&mut self, node: usize, decision: &Decision) {
        let is_own_cluster = decision.cluster == self.cluster;
        let is_second = self.machine_of(decision.member).is_some_and(|other| other != node);
        let impostor = &mut self.nodes[node].host.impostor;
        if *impostor == Some(Impostor::Successor) && (decision.is_founder || !is_own_cluster) {
            return;
        }
        *impostor = is_second.then_some(Impostor::Copy);
        if !decision.is_founder {
            *impostor = impostor.or((!is_own_cluster).then_some(Impostor::Mistaken));
            return;
        }
        self.check_restored(node, decision);
        let since = self.now().saturating_sub(3 * ANSWER_MAX);
        let mut listed = self.nodes[..self.plan.shape.nodes as usize].iter();
        if listed.any(|machine| machine.begun_at.is_some_and(|at| at < since)) {
            let what = "a cluster is founded or restored while a listed machine has data";
            self.object(Verdict::Correctness, ORACLE, what.into());
        }
        if !is_own_cluster && self.cluster.get() != 0 && !self.has_staged_keys(node) {
            self.check_second_founding(node);
        }
        self.cluster = decision.cluster;
    }

    fn check_second_founding(&mut self, founder: usize) {
        // `losses` has only members, but a recovery may have left the founder out.
        if !self.losses.is_empty() || self.nodes[founder].has_lost_disk {
            return self.enter_exception(Exception::UnnoticedLoss);
        }
        if self.nodes.iter_mut().any(|it| it.is_member() && (it.is_up() || !it.is_blank())) {
            let what = "the listed machines found two clusters";
            return self.object(Verdict::Correctness, ORACLE, what.into());
        }
        self.tell_shell(&ShellObservation::FoundingAbandoned);
    }

    /// A member was told of its removal: its machine joins again, if the autopilot agrees.
    pub(crate) fn leave_cluster(&mut self, node: usize) {
        let Some(autopilot) = self.lifecycle_of(node).and_then(Lifecycle::autopilot) else {
            return;
        };
        let is_lasting = autopilot.is_removed_by_recovery();
        match autopilot.leave() {
            Ok(former) => {
                self.count_fired("set-aside");
                self.retire(node);
                self.nodes[node].host.files.former = Some(former);
            }
            Err(advice) if is_lasting => self.follow_advice(node, &advice, true),
            Err(_) => self.crash(node, RESTART, Stop::Crash),
        }
    }
}
