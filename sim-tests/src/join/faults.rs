//! Injects faults, and acts as the operator and a client.

use quorate_core::Request;
use quorate_core::ids::MemberId;
use quorate_core::input::MemberAddition;
use quorate_core::time::{Duration, Time};
use quorate_proto::etcdserverpb as pb;

use super::{Event, World};

/// Most machines at a time.
const HOSTS_MAX: usize = 8;

/// Tries a fault on a host, and returns whether it was possible.
type Fault = fn(&mut World, usize) -> bool;

const FAULTS: [(&str, Fault); 16] = [
    ("fault: a process restarts", World::restart),
    ("fault: a process freezes", World::freeze),
    ("fault: a machine is cut off", World::cut_off),
    ("fault: a machine gets no entries", World::stall),
    ("fault: a machine comes", World::come),
    ("fault: a machine goes for good", World::go),
    ("fault: a machine moves", World::relocate),
    ("fault: all machines move", World::relocate_all),
    ("fault: a disk is lost", World::lose_disk),
    ("fault: a disk moves, and its machine stays", World::move_disk),
    ("fault: all disks but one are lost", World::lose_most_disks),
    ("fault: a member runs an older release", World::roll_back),
    ("operator: adds a learner by hand", World::add_by_hand),
    ("operator: sets the size", World::set_size),
    ("operator: stops machines, and sets the size", World::stop_and_shrink),
    ("operator: wants more voters while spares lag", World::stall_and_grow),
];

impl World {
    /// Injects one fault. Each seed has only those whose bit is set in `kinds`.
    pub(super) fn inject(&mut self, kinds: u64) {
        let (kind, hosts) = (self.rng.below(FAULTS.len() as u64) as usize, self.existing());
        let leader = self.leader().filter(|_| self.rng.below(4) == 0);
        let host = leader.unwrap_or_else(|| *self.rng.pick(&hosts));
        // Until a cluster has begun, its founders must stay where they are.
        let is_possible = kind < 5 || self.oracle.newest.roster.voters() > 0;
        let (name, fault) = FAULTS[kind];
        if kinds >> kind & 1 == 1 && is_possible && fault(self, host) {
            self.log(host, name);
            self.count(name);
        }
    }

    fn existing(&self) -> Vec<usize> {
        (0..self.hosts.len()).filter(|host| self.hosts[*host].exists()).collect()
    }

    pub(super) fn leader(&self) -> Option<usize> {
        let role = |host: &usize| self.hosts[*host].member().map(|it| it.facts.role);
        let leaders = (0..self.hosts.len()).filter(|it| role(it).is_some_and(|it| it.is_leader));
        leaders.max_by_key(|host| role(host).map(|it| it.term))
    }

    /// The end of a fault, which is short or long.
    fn draw_end(&mut self) -> Time {
        let most = *self.rng.pick(&[2_000, 10_000, 50_000]);
        self.draw_time(0, most)
    }

    fn restart(&mut self, host: usize) -> bool {
        self.stop(host);
        let end = self.draw_end();
        self.at(end, Event::Start(host));
        true
    }

    fn freeze(&mut self, host: usize) -> bool {
        self.hosts[host].frozen_until =
            self.draw_time(0, 12_000).max(self.hosts[host].frozen_until);
        true
    }

    fn cut_off(&mut self, host: usize) -> bool {
        self.hosts[host].cut_until = self.draw_end();
        true
    }

    fn stall(&mut self, host: usize) -> bool {
        self.hosts[host].stalled_until = self.draw_time(0, 60_000);
        true
    }

    fn come(&mut self, _: usize) -> bool {
        let has_room = self.existing().len() < HOSTS_MAX;
        if has_room {
            let host = self.add_host();
            // Some never get their snapshot.
            if self.rng.below(5) == 0 && self.hosts.iter().all(|it| it.stalled_until < Time::FAR) {
                self.hosts[host].stalled_until = Time::FAR;
            }
            self.start(host);
        }
        has_room
    }

    fn go(&mut self, host: usize) -> bool {
        let is_possible = self.lose_disk(host);
        if is_possible {
            self.hosts[host].url.clear();
            // A shared name leads only to machines that exist.
            self.names
                .iter_mut()
                .filter(|it| it.len() > 1)
                .for_each(|it| it.retain(|n| *n != host));
        }
        is_possible
    }

    fn relocate(&mut self, host: usize) -> bool {
        if !self.hosts[host].is_by_hand {
            self.hosts[host].url = self.free_url();
        }
        self.restart(host)
    }

    fn relocate_all(&mut self, _: usize) -> bool {
        self.rng.below(3) == 0 && self.existing().into_iter().all(|host| self.relocate(host))
    }

    pub(super) fn wipe(&mut self, host: usize) {
        self.stop(host);
        (self.hosts[host].data, self.hosts[host].former) = (None, None);
        self.after(0, 3_000, Event::Start(host));
    }

    fn lose_disk(&mut self, host: usize) -> bool {
        let is_possible = self.has_quorum_of_disks(Some(host));
        if is_possible {
            self.wipe(host);
        }
        is_possible
    }

    fn move_disk(&mut self, host: usize) -> bool {
        let is_possible = self.existing().len() < HOSTS_MAX
            && !self.hosts[host].is_by_hand
            && self.has_quorum_of_disks(Some(host));
        if is_possible {
            self.stop(host);
            let other = self.add_host();
            self.hosts[other].data = self.hosts[host].data.take();
            self.wipe(host);
            self.restart(other);
        }
        is_possible
    }

    fn lose_most_disks(&mut self, last: usize) -> bool {
        let is_possible = self.seed.is_multiple_of(7) && self.names.concat().contains(&last);
        if is_possible {
            self.existing().into_iter().filter(|host| *host != last).for_each(|it| self.wipe(it));
            self.restart(last);
        }
        is_possible
    }

    fn roll_back(&mut self, host: usize) -> bool {
        self.hosts[host].old_release = self.now..self.draw_end();
        true
    }

    fn add_by_hand(&mut self, _: usize) -> bool {
        let (host, id) = (self.hosts.len(), MemberId(self.rng.bits()));
        let Some(leader) = self.leader().filter(|_| self.oracle.by_hand.is_none()) else {
            return false;
        };
        let url = format!("http://by-hand-{host}:2380");
        let request = pb::MemberAddRequest { peer_ur_ls: vec![url.clone()], is_learner: true };
        self.request(leader, Request::MemberAdd(MemberAddition { id, request }), None);
        self.oracle.by_hand = Some(id);
        // Its machine gets the flags of all others, or never starts.
        if self.rng.below(3) > 0 {
            self.add_host();
            (self.hosts[host].url, self.hosts[host].is_by_hand) = (url, true);
            self.after(500, 5_000, Event::Start(host));
        }
        true
    }

    fn set_size(&mut self, _: usize) -> bool {
        self.resize = Some(*self.rng.pick(&[1, 2, 3, 3, 3, 4, 5, 5]));
        true
    }

    fn stop_and_shrink(&mut self, _: usize) -> bool {
        let (voters, leader) = (self.oracle.newest.voters().count(), self.leader());
        let Some(leader) = leader.filter(|_| voters >= 3) else { return false };
        for host in self.existing().into_iter().filter(|it| *it != leader).take((voters - 1) / 2) {
            self.restart(host);
        }
        self.resize = Some(voters as u32 - 2);
        self.ask_for_size(leader);
        true
    }

    fn stall_and_grow(&mut self, _: usize) -> bool {
        let (newest, end) = (&self.oracle.newest, self.now + Duration::from_secs(20));
        let spares = || newest.members.iter().filter(|member| member.is_learner);
        let voters = newest.voters().count() as u32;
        if voters >= 5 || spares().next().is_none() {
            return false;
        }
        for host in self.hosts.iter_mut().filter(|host| spares().any(|it| host.has_data_of(it.id)))
        {
            host.stalled_until = host.stalled_until.max(end);
        }
        self.after(0, 8_000, Event::Resize(voters + 1));
        true
    }

    fn ask_for_size(&mut self, host: usize) {
        let Some(member) = self.hosts[host].member_mut() else { return };
        self.resize.take_if(|voters| self.oracle.newest.roster.voters() == *voters as usize);
        // After a refusal, the operator asks again.
        let _ = self.resize.map(|voters| member.autopilot.resize(self.now, voters));
    }

    fn request(&mut self, host: usize, request: Request, key: Option<String>) {
        let is_awake = self.hosts[host].frozen_until <= self.now;
        let Some(member) = self.hosts[host].member_mut().filter(|_| is_awake) else { return };
        member.shell.now = self.now;
        let token = member.shell.request(request);
        member.puts.extend(key.map(|key| (token, key)));
        self.turn(host);
    }

    /// Writes a new key through some member, and repeats the operator's request there.
    pub(super) fn act_as_client(&mut self) {
        let (hosts, key) = (self.existing(), self.now.to_string());
        let host = *self.rng.pick(&hosts);
        self.ask_for_size(host);
        let put = pb::PutRequest { key: key.clone().into(), ..pb::PutRequest::default() };
        self.request(host, Request::Put(put), Some(key));
    }

    /// Ends all faults, but for a machine that never gets entries. The list leads to all machines.
    pub(super) fn heal(&mut self) {
        for host in self.existing() {
            let it = &mut self.hosts[host];
            (it.cut_until, it.old_release) = Default::default();
            it.stalled_until = if it.stalled_until < Time::FAR { Time::ZERO } else { Time::FAR };
            if self.oracle.begun_at.is_some() && !self.names.concat().contains(&host) {
                self.names[0].push(host);
            }
            self.start(host);
        }
    }

    /// Starts a machine if there are fewer usable ones than voters are wanted.
    pub(super) fn supply_machines(&mut self) {
        let usable = self.hosts.iter().filter(|it| it.exists() && !it.is_by_hand);
        if usable.filter(|it| it.stalled_until < Time::FAR).count()
            < self.oracle.newest.roster.voters()
        {
            let host = self.add_host();
            self.start(host);
        }
    }
}
