//! Carries messages by URL, so that one for a member's old address reaches whoever has that now.

use quorate_core::Machine as _;
use quorate_core::autopilot::{Input, Profile, Reply};
use quorate_core::ids::MemberId;
use quorate_core::in_memory::Packet;
use quorate_core::member::{ReplicaInput, StateInput};
use quorate_core::membership::MemberRecord;
use quorate_core::peer::Class;
use quorate_core::start::{Answer, Greeting, HistoryInput};
use quorate_proto::etcdserverpb as pb;

use super::World;
use super::host::Process;
use super::oracle::Basis;

/// Something that happens at a host. `run` names the process for which it is meant.
pub(super) enum Event {
    Start(usize),
    Timer(usize),
    /// The operator wants that number of voters.
    Resize(u32),
    Ask {
        host: usize,
        run: u64,
        url: String,
        profile: Box<Profile>,
    },
    /// `from` has the member that the asker lists at the URL, if that has replied.
    Answered {
        host: usize,
        run: u64,
        input: Input,
        from: Vec<MemberId>,
    },
    Step {
        host: usize,
        run: u64,
        input: Box<StateInput>,
        basis: Basis,
    },
    Packet {
        host: usize,
        run: u64,
        packet: Box<Packet>,
    },
}

impl World {
    pub(super) fn handle(&mut self, event: Event) {
        let (host, run) = match event {
            Event::Start(host) => return self.start(host),
            Event::Resize(voters) => return self.resize = Some(voters),
            Event::Timer(host) => (host, self.hosts[host].run),
            Event::Ask { host, run, .. }
            | Event::Answered { host, run, .. }
            | Event::Step { host, run, .. }
            | Event::Packet { host, run, .. } => (host, run),
        };
        let (now, it) = (self.now, &mut self.hosts[host]);
        match (event, &mut it.process) {
            _ if it.run != run => return,
            (event, _) if now < it.frozen_until => {
                return self.at(self.hosts[host].frozen_until, event);
            }
            (Event::Ask { url, profile, .. }, _) => return self.ask(host, url, &profile),
            (Event::Answered { input, .. }, Process::Joining(join)) => join.handle(now, input),
            (Event::Answered { input, from, .. }, Process::Open(member)) => {
                member.autopilot.handle(now, input);
                it.heard.extend(from.into_iter().map(|from| (from, now)));
            }
            (Event::Step { input, basis, .. }, Process::Open(member)) => {
                member.shell.now = now;
                member.shell.state.handle(now, *input);
                if let Some(output) = member.shell.state.poll_output() {
                    member.shell.execute_state(output.clone());
                    self.check_step(&basis, &output);
                }
            }
            (Event::Packet { packet, .. }, Process::Open(it)) if it.check.admits(packet.from) => {
                it.shell.now = now;
                it.shell.deliver(packet.from, packet.message, packet.snapshot);
            }
            _ => {}
        }
        self.turn(host);
    }

    /// Hosts that are cut off reach only each other.
    fn is_linked(&self, a: usize, b: usize) -> bool {
        (self.now < self.hosts[a].cut_until) == (self.now < self.hosts[b].cut_until)
    }

    /// The host that `from` reaches at that address.
    fn reach(&self, from: usize, url: &str) -> Option<usize> {
        self.hosts.iter().position(|it| it.url == url).filter(|to| self.is_linked(from, *to))
    }

    fn ask(&mut self, host: usize, url: String, profile: &Profile) {
        let name = url.strip_prefix("name-").and_then(|number| number.parse::<usize>().ok());
        let targets = match name {
            Some(name) => self.names[name].clone(),
            None => vec![self.reach(host, &url).unwrap_or(usize::MAX)],
        };
        let members = self.hosts[host].member().map_or(&[][..], |it| &it.facts.members);
        let expected = members.iter().find(|it| it.peer_ur_ls == [&*url]).map(|it| MemberId(it.id));
        let (now, mut from, mut delay) = (self.now, Vec::new(), 20);
        let reply = |to: usize| {
            let is_there = self.hosts.get(to).is_some_and(|it| it.frozen_until <= now);
            if !is_there || !self.is_linked(host, to) {
                delay = 2_000;
                return Reply::Failed("timeout".into());
            }
            let it = &mut self.hosts[to];
            match &mut it.process {
                Process::Off => Reply::Failed("refused".into()),
                Process::Joining(join) => Reply::Profile(join.answer(profile).into()),
                Process::Open(_) if it.old_release.contains(&now) => Reply::Unsupported,
                Process::Open(member) => {
                    from.extend(expected.filter(|id| *id == member.facts.member));
                    Reply::Profile(member.autopilot.answer(now, profile).into())
                }
            }
        };
        let input = Input::Answered { url, replies: targets.into_iter().map(reply).collect() };
        self.after(1, delay, Event::Answered { host, run: self.hosts[host].run, input, from });
    }

    /// Answers a question of the history check.
    pub(super) fn ask_members(&self, host: usize, url: &str) -> Result<Answer, String> {
        let facts = match self.reach(host, url).map(|to| &self.hosts[to].process) {
            Some(Process::Open(member)) => &member.facts,
            Some(Process::Joining(_)) => return Ok(Answer::default()),
            Some(Process::Off) | None => return Err("no connection".into()),
        };
        let record = |pb::Member { id, name, peer_ur_ls, client_ur_ls, is_learner }| MemberRecord {
            id,
            name,
            peer_urls: peer_ur_ls,
            client_urls: client_ur_ls,
            is_learner,
        };
        Ok(Answer {
            cluster: facts.cluster,
            members: facts.members.iter().cloned().map(record).collect(),
            own_urls: vec![self.hosts[host].url.clone()],
            applied: facts.applied,
            history: Some(facts.history),
            revision: None,
        })
    }

    pub(super) fn send(&mut self, host: usize, packet: Packet) {
        let Some(sender) = self.hosts[host].member() else { return };
        let is_urgent = Class::of(&packet.message) == Class::Urgent;
        let takes = |to: &usize| {
            let (it, now) = (&self.hosts[*to], self.now);
            it.member().is_some_and(|member| {
                let is_stalled = now < it.stalled_until && !member.facts.role.is_leader;
                member.facts.member == packet.to
                    && !member.facts.removed.contains(&packet.from)
                    && (is_urgent || !is_stalled)
            })
        };
        let to = sender.book.urls_of(packet.to).filter_map(|url| self.reach(host, url)).find(takes);
        if let Some(sender) = self.hosts[host].member_mut().filter(|_| packet.snapshot.is_some()) {
            let report = ReplicaInput::SnapshotSent { to: packet.to, delivered: to.is_some() };
            sender.shell.replica.handle(self.now, report);
        }
        if let Some(to) = to {
            // Each link has one latency, and so keeps the order of its messages.
            let (run, latency) = (self.hosts[to].run, 1 + (self.seed + (host * to) as u64) % 9);
            self.after(latency, latency, Event::Packet { host: to, run, packet: Box::new(packet) });
        }
    }

    /// Each member connects to all URLs in its address book, and greets whoever is there.
    pub(super) fn connect_all(&mut self) {
        for host in 0..self.hosts.len() {
            let it = &self.hosts[host];
            let Some(member) = it.member().filter(|_| it.frozen_until <= self.now) else {
                continue;
            };
            let greeting = Greeting {
                cluster: member.facts.cluster,
                from: member.facts.member,
                peer_urls: member.book.own_urls().to_vec(),
                history: member.check.history(),
            };
            for (id, urls) in member.book.routes() {
                urls.iter().for_each(|url| self.greet(host, id, url, &greeting));
            }
        }
    }

    fn greet(&mut self, host: usize, id: MemberId, url: &str, greeting: &Greeting) {
        let now = self.now;
        let to = self.reach(host, url).filter(|to| self.hosts[*to].frozen_until <= now);
        match to.map(|to| &mut self.hosts[to].process) {
            Some(Process::Joining(join)) => join.handle(now, Input::Greeted(greeting.clone())),
            Some(Process::Open(other)) if other.facts.member == id => {
                other.check.handle(now, HistoryInput::Greeted(greeting.clone()));
                other.book.handle_greeting(greeting.from, &greeting.peer_urls);
                if other.facts.removed.contains(&greeting.from)
                    && let Some(member) = self.hosts[host].member_mut()
                {
                    member.shell.replica.handle(now, ReplicaInput::Removed);
                }
            }
            _ => {}
        }
    }
}
