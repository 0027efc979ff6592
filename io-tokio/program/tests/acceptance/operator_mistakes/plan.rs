//! The steps of a round, drawn from its seed before anything starts.

use crate::faulty_fs::Rng;

/// Number of members. One more host is free, for replacements.
pub(super) const MEMBERS: usize = 3;
/// Steps of a round. The last one is always a mistake.
const STEPS: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Program {
    Quorate,
    Etcd,
}

/// How the cluster begins, on the first three hosts.
#[derive(Debug)]
pub(crate) struct Founding {
    pub(crate) programs: [Program; MEMBERS],
    /// As under kubeadm: members join one by one, and the flags of each name only earlier ones.
    pub(crate) is_grown: bool,
    /// Whether logs are cut so soon that members catch up by snapshots.
    pub(crate) has_short_log: bool,
}

/// What an operator does. Members are named by the numbers of their hosts.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    /// Kills a member, and starts it when the others have gone on.
    Kill {
        host: usize,
    },
    /// Stops a member with SIGTERM, and starts it at once.
    Restart {
        host: usize,
    },
    MoveLeader {
        host: usize,
    },
    /// Adds a member on the free host and removes the old one. The member `late` is down until the
    /// new one leads.
    Replace {
        old: usize,
        new: usize,
        program: Program,
        late: Option<usize>,
    },
    /// Stops etcd, adopts its directory, and starts Quorate.
    ReplaceInPlace {
        host: usize,
    },
    /// With `is_prompt`, the member starts before the others have noticed that it was gone.
    Mistake {
        host: usize,
        mistake: Mistake,
        is_prompt: bool,
    },
}

/// A mistake on a member that runs Quorate. etcd does not survive some of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mistake {
    /// It starts on an empty directory, with the flags that it had.
    WipedDisk,
    /// It is added anew, and starts with the right list but `--initial-cluster-state new`.
    ForgottenExisting,
    /// A snapshot is restored on this member only, with its own flags or a list of all members.
    LoneRestore { lists_all: bool },
    /// It starts from an earlier copy of its directory.
    OldCopy,
    /// It is removed and added again at its URL, and starts with the flags that it had.
    AddedAgain { keeps_data: bool },
    /// An older release starts on its directory, then the present one again.
    LateRollback,
}

pub(super) struct Plan {
    pub(super) founding: Founding,
    pub(super) steps: Vec<Step>,
}

/// The program on each host after the steps so far; `None` on the free one.
struct Planner {
    rng: Rng,
    hosts: Vec<Option<Program>>,
    has_older_release: bool,
}

impl Plan {
    pub(super) fn draw(seed: u64, has_older_release: bool) -> Self {
        let mut rng = Rng::new(seed);
        let mut programs = [(); MEMBERS].map(|()| draw_program(&mut rng));
        if !programs.contains(&Program::Quorate) {
            programs[0] = Program::Quorate;
        }
        let founding =
            Founding { programs, is_grown: !rng.one_in(3), has_short_log: rng.one_in(2) };
        let hosts = programs.into_iter().map(Some).chain([None]).collect();
        let mut planner = Planner { rng, hosts, has_older_release };
        let draw = |number| match number == STEPS || planner.rng.one_in(3) {
            true => planner.mistake(),
            false => planner.action(),
        };
        Self { founding, steps: (1..=STEPS).map(draw).collect() }
    }
}

fn draw_program(rng: &mut Rng) -> Program {
    if rng.one_in(2) { Program::Quorate } else { Program::Etcd }
}

impl Planner {
    fn pick(&mut self, is_wanted: impl Fn(usize, Option<Program>) -> bool) -> Option<usize> {
        let hosts = (0..self.hosts.len()).filter(|host| is_wanted(*host, self.hosts[*host]));
        let hosts: Vec<usize> = hosts.collect();
        hosts.get(self.rng.below(hosts.len() as u64) as usize).copied()
    }

    fn action(&mut self) -> Step {
        let host = self.pick(|_, program| program.is_some()).expect("a member");
        match (self.rng.below(6), self.pick(|_, program| program == Some(Program::Etcd))) {
            (0, _) => Step::Kill { host },
            (1, _) => Step::Restart { host },
            (2, _) => Step::MoveLeader { host },
            (3, Some(host)) => {
                self.hosts[host] = Some(Program::Quorate);
                Step::ReplaceInPlace { host }
            }
            _ => self.replacement(host),
        }
    }

    fn replacement(&mut self, old: usize) -> Step {
        let new = self.pick(|_, program| program.is_none()).expect("a free host");
        self.hosts[old] = None;
        let late = self.pick(|_, program| program.is_some()).filter(|_| self.rng.one_in(2));
        // Mistakes need a member that runs Quorate.
        let has_quorate = self.hosts.contains(&Some(Program::Quorate));
        let program = if has_quorate { draw_program(&mut self.rng) } else { Program::Quorate };
        self.hosts[new] = Some(program);
        Step::Replace { old, new, program, late }
    }

    fn mistake(&mut self) -> Step {
        // The first node is special: its flags may name nobody else.
        let wants_first = self.rng.one_in(3) && self.hosts[0] == Some(Program::Quorate);
        let host = self
            .pick(|host, program| program == Some(Program::Quorate) && (host == 0 || !wants_first));
        let mistake = match self.rng.below(6) {
            0 => Mistake::ForgottenExisting,
            1 => Mistake::LoneRestore { lists_all: self.rng.one_in(3) },
            2 => Mistake::OldCopy,
            3 => Mistake::AddedAgain { keeps_data: self.rng.one_in(2) },
            4 if self.has_older_release => Mistake::LateRollback,
            _ => Mistake::WipedDisk,
        };
        Step::Mistake { host: host.expect("a member"), mistake, is_prompt: self.rng.one_in(2) }
    }
}
