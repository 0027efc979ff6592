//! Everything that decides a run: a plan, and how its cluster is set up.
//!
//! ```text
//!   quorate-schedule 2               the lines of a plan, and:
//!   setup older-release 1 0          member 2 begins with the first release
//!   setup locks
//! ```
//!
//! Format 1 has no such lines. Its setup follows from its seed, as it does for a bare [`Plan`].

use super::choices::Choice;
use super::text::{TITLE, numbers};
use super::{Plan, PlanError, Shape};
use crate::world::plain_text::worded_enum;
use crate::world::rng::Rng;
use crate::world::{aim, backups, beside_etcd, client, releases};

const OWN_TITLE: &str = "quorate-schedule 2";

worded_enum! {
    /// Something that holds for a whole run. Machines are numbered from 0, times are in
    /// nanoseconds, and probabilities are fractions of 2^32.
    #[non_exhaustive]
    Setup {
        /// A member has an older release until its second start.
        OlderRelease "older-release" {
            /// The member.
            node,
            /// 0: the first release, 1: one that has etcd's rules.
            release,
        }
        /// Members report an older version after some of their starts.
        OlderReports "older-reports" {
            /// The probability for each start.
            chance,
        }
        /// The cluster comes from etcd, and believes in one more member that runs it.
        FromEtcd "from-etcd" {
            /// The time at which that member is gone.
            until,
        }
        /// A member of etcd joins a cluster that has the newest rules.
        EtcdJoins "etcd-joins" {
            /// The earliest time.
            at,
            /// How long it stays after the cluster has gone back to its rules.
            rest,
        }
        /// A voter plays another member of etcd, for as long as the cluster has one.
        EtcdStandIn "etcd-stand-in" {
            /// The member.
            node,
        }
        /// Most lease clients also take locks, and take part in an election.
        Locks "locks" {}
        /// The operator also makes requests that must be refused.
        WrongRequests "wrong-requests" {}
        /// A member restarts with another digest, as if its data had silently changed.
        AlterDigest "alter-digest" {
            /// The member.
            node,
            /// The time.
            at,
        }
        /// Members record their inputs, and each recording is replayed.
        Recorded "recorded" {}
        /// A member stands for the first election at once, as in `quorate dev`.
        StandsFirst "stands-first" {
            /// The member.
            node,
        }
        /// Lease clients call the members in turn, as etcd's Go client does.
        RoundRobin "round-robin" {}
        /// Members write a continuous backup.
        Backup "backup" {
            /// Its retention, in seconds.
            retention,
            /// Size of its segments, in bytes.
            segment_bytes,
        }
        /// Requests to the backup's bucket go wrong.
        BucketFaults "bucket-faults" {
            /// One fails.
            fail,
            /// One takes effect, but its answer is lost.
            lose,
            /// One takes seconds.
            slow,
        }
        /// The bucket is away.
        BucketOutage "bucket-outage" {
            /// The beginning.
            from,
            /// Duration.
            rest,
        }
        /// The bucket loses one of its objects.
        BucketLoss "bucket-loss" {
            /// The earliest time.
            at,
        }
        /// A machine's time of day is wrong.
        TimeOfDay "time-of-day" {
            /// The machine.
            node,
            /// The error, in milliseconds.
            error_ms,
            /// 1: it is behind.
            behind,
        }
        /// A fault strikes members at a moment of change.
        Aim "aim" {
            /// 0: it was elected, 1: it writes a snapshot, 2: it has installed one, 3: it writes a
            /// membership change, 4: it has applied one, 5: it has started, 6: it cuts its log,
            /// 7: it needs a repair.
            moment,
            /// The probability at each such moment.
            chance,
            /// 0: it loses power within its next outputs, 1: it is cut off, 2: its store stalls,
            /// 3: it is cut off, and then loses power.
            way,
            /// Longest duration.
            rest,
        }
        /// The bucket damages one of its objects.
        BucketDamage "bucket-damage" {
            /// The earliest time.
            at,
            /// 1: a part of a base.
            is_part,
        }
        /// The bucket takes no more than it has, until half a minute after the last fault.
        BucketQuota "bucket-quota" {
            /// The beginning.
            from,
        }
        /// A machine's time of day jumps.
        TimeJump "time-jump" {
            /// The machine.
            node,
            /// The time.
            at,
            /// The distance, in seconds.
            seconds,
            /// 1: it is set back.
            is_back,
        }
        /// After the run, one more cluster begins with the data of the last one.
        Fork "fork" {
            /// 0: with `--force-new-cluster`, 1: as a plain copy of its directory, 2: by a restore.
            way,
            /// The number of the last one's states that it lacks.
            behind,
            /// 1: the last one goes on beside it, and stays the one that later forks begin with.
            is_beside,
            /// 1: it writes a backup to the same bucket.
            has_backup,
        }
        /// Learners serve watches and logins.
        LearnersServeWatches "learners-serve-watches" {}
    }
}

/// A plan with its setup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Schedule {
    /// Sizes, faults and calls.
    pub plan: Plan,
    /// Releases, locks, the backup, and aimed faults.
    pub setup: Vec<Setup>,
}

impl From<Plan> for Schedule {
    /// Adds the setup that the plan's seed stands for.
    fn from(plan: Plan) -> Self {
        let mut setup: Vec<_> = beside_etcd::draw(plan.seed).into_iter().collect();
        setup.extend(releases::draw(&plan, setup.is_empty()));
        setup.extend(client::draw_locks(plan.seed));
        setup.extend(backups::draw(&plan).0);
        Self { plan, setup }
    }
}

impl Schedule {
    /// A schedule with exactly this setup.
    pub fn new(plan: Plan, setup: Vec<Setup>) -> Self {
        Self { plan, setup }
    }

    /// The schedule of a seed, which also chooses the members and seconds that are not given.
    ///
    /// A failure needs few calls, and calls are most of a run's cost. So most seeds have a light
    /// load, and a log that is cut as often as under a heavy one.
    pub fn draw(seed: u64, nodes: Option<u64>, seconds: Option<u64>) -> Self {
        let mut rng = Choice::Setup.rng(seed);
        let nodes = nodes.unwrap_or(*rng.pick(&[1, 2, 3, 3, 3, 3, 3, 3, 3, 3, 3, 4, 5, 5, 5, 7]));
        let (is_long, usual) = (rng.below(50) == 0, *rng.pick(&[10, 20, 30, 60]));
        let seconds = seconds.unwrap_or(if is_long { 150 } else { usual });
        let shape = match *rng.pick(&[10, 10, 10, 25, 25, 25, 25, Shape::R3.rate]) {
            rate if rate == Shape::R3.rate => Shape::R3,
            rate => Shape {
                rate,
                watchers: *rng.pick(&[4, 8]),
                keepers: 4,
                txn_per_mille: *rng.pick(&[100, 300]),
                compact_every_ms: *rng.pick(&[3_000, 10_000]),
                snapshot_count: 5 * rate,
                catchup_entries: rate,
                ..Shape::R3
            },
        };
        let mut schedule = Self::from(Plan::draw(seed, Shape { nodes, seconds, ..shape }));
        // A light load must reach the quota, too. The keys that it keeps must still fit.
        schedule.plan.shape.quota_bytes /= 8;
        if rng.below(3) > 0 {
            schedule.setup.retain(|setup| !backups::is_part(setup));
        }
        schedule.setup.extend(aim::draw(&mut rng));
        schedule.add_rarities(&mut rng);
        backups::add_rarities(&schedule.plan, &mut schedule.setup);
        schedule
    }

    /// Adds what only format 2 can say.
    fn add_rarities(&mut self, rng: &mut Rng) {
        let Self { plan, setup } = self;
        let (node, at) = (rng.below(plan.shape.nodes), rng.below(plan.healing().max(1)));
        let is_from_etcd = setup.iter().any(|it| matches!(it, Setup::FromEtcd { .. }));
        let has_older = setup.iter().any(|it| matches!(it, Setup::OlderRelease { .. }));
        let has_majority = plan.shape.nodes % 2 == 1 && plan.member_changes.is_empty();
        match rng.below(8) {
            0..4 if is_from_etcd => setup.push(Setup::EtcdStandIn { node }),
            _ if is_from_etcd || has_older => {}
            0 => setup.push(Setup::EtcdJoins { at, rest: rng.below(10_000_000_000) }),
            1 | 2 if has_majority && plan.shape.nodes > 1 => {
                // An operator has to clear the alarm of a member that restarts after its repair.
                plan.shape.upkeep_ms = 2_000;
                setup.extend([Setup::AlterDigest { node, at }, aim::AT_REPAIR]);
            }
            _ => {}
        }
        // A leader looks for lost objects four times in each retention time.
        let looks_often =
            setup.iter().any(|it| matches!(it, Setup::Backup { retention: ..60, .. }));
        setup.extend((looks_often && rng.below(3) == 0).then_some(Setup::BucketLoss { at }));
        let others = [
            (3, Setup::WrongRequests {}),
            (12, Setup::Recorded {}),
            (8, Setup::StandsFirst { node }),
            (2, Setup::RoundRobin {}),
        ]
        .into_iter();
        setup.extend(others.filter(|(one_in, _)| rng.below(*one_in) == 0).map(|(_, it)| it));
        let serves_watches = plan.shape.spares > 0 && rng.below(2) == 0;
        setup.extend(serves_watches.then_some(Setup::LearnersServeWatches {}));
    }

    /// Writes it as text.
    pub fn write(&self) -> String {
        let mut text = self.plan.write().replacen(TITLE, OWN_TITLE, 1);
        for setup in &self.setup {
            text.push_str("setup ");
            setup.write(&mut text);
            text.push('\n');
        }
        text
    }

    /// Parses either format. Empty lines and lines that begin with `#` are ignored.
    pub fn read(text: &str) -> Result<Self, PlanError> {
        if !text.lines().any(|line| line.trim() == OWN_TITLE) {
            return Plan::read(text).map(Self::from);
        }
        let (mut setup, mut rest) = (Vec::new(), Vec::new());
        for (line, text) in (1..).zip(text.lines()) {
            // The plan's lines keep their numbers.
            rest.push(match text.split_whitespace().collect::<Vec<_>>()[..] {
                ["setup", word, ref values @ ..] => {
                    let read = numbers(values).ok().and_then(|values| Setup::read(word, &values));
                    let what = || format!("unknown setup: {word} {}", values.join(" "));
                    setup.push(read.ok_or_else(|| PlanError { line, what: what() })?);
                    ""
                }
                _ if text.trim() == OWN_TITLE => TITLE,
                _ => text,
            });
        }
        Ok(Self { plan: Plan::read(&rest.join("\n"))?, setup })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn schedules_of_all_sizes_and_setups_round_trip() {
        let (mut words, mut sizes) = (BTreeSet::new(), BTreeSet::new());
        for seed in 0..100 {
            let schedule = Schedule::draw(seed, None, Some(2));
            words.extend(schedule.setup.iter().map(Setup::word));
            sizes.insert(schedule.plan.shape.nodes);
            assert_eq!(Schedule::read(&schedule.write()), Ok(schedule));
        }
        assert_eq!((words.len(), sizes), (Setup::WORDS.len(), [1, 2, 3, 4, 5, 7].into()));
    }

    #[test]
    fn single_member_that_may_grow_can_have_every_fault() {
        let plans = (0..300).map(|seed| Schedule::draw(seed, Some(1), Some(20)).plan);
        let words: BTreeSet<_> = plans.flat_map(|it| it.faults).map(|it| it.fault.word()).collect();
        assert_eq!(words.len(), super::super::Fault::WORDS.len());
    }

    #[test]
    fn only_the_first_format_takes_its_setup_from_the_seed() {
        let plan = Plan::draw(1, Shape { seconds: 1, ..Shape::R3 });
        assert_eq!(Schedule::read(&plan.write()), Ok(plan.clone().into()));
        let text = Schedule::new(plan, Vec::new()).write();
        assert_eq!(Schedule::read(&text).unwrap().setup, []);
        let (line, what) = (text.lines().count() + 1, "unknown setup: locks 1".into());
        assert_eq!(Schedule::read(&(text + "setup locks 1")), Err(PlanError { line, what }));
    }
}
