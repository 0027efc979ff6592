//! Everything that decides a run: a plan, and how its cluster is set up.
//!
//! ```text
//!   quorate-schedule 2               the lines of a plan, and:
//!   setup older-release 1 0          member 2 begins with the first release
//!   setup locks
//! ```
//!
//! Format 1 has no such lines. Its setup follows from its seed, as it does for a bare [`Plan`].

use super::text::{TITLE, numbers};
use super::{Plan, PlanError, implied};
use crate::world::engine::plain_text::worded_enum;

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
        /// The backup's objects are named as those of an encrypted one.
        BackupKey "backup-key" {
            /// The ID of the key.
            key,
        }
        /// Members compact by revisions, instead of by age.
        KeptRevisions "kept-revisions" {
            /// The number that they keep.
            revisions,
        }
        /// Members repeat their notes about a problem that lasts at another interval.
        NoteInterval "note-interval" {
            /// The interval, in milliseconds.
            ms,
        }
        /// Members cut their log early when it has this size.
        LogBytes "log-bytes" {
            /// The size.
            bytes,
        }
        /// Members refuse larger requests.
        RequestBytes "request-bytes" {
            /// The size.
            bytes,
        }
        /// Members refuse writes with larger answers.
        AnswerBytes "answer-bytes" {
            /// The size.
            bytes,
        }
        /// Members refuse transactions with more operations.
        TxnOps "txn-ops" {
            /// The number; at most the default.
            ops,
        }
        /// Members refuse more learners.
        Learners "learners" {
            /// The number.
            count,
        }
        /// Members make membership changes that may cost the quorum.
        UncheckedReconfig "unchecked-reconfig" {}
        /// New members begin with a snapshot, as in a cluster that has adopted etcd's data.
        NewcomersNeedSnapshot "newcomers-need-snapshot" {}
        /// Shells delay, gather and interleave inputs as freely as their contract allows.
        Reorder "reorder" {
            /// The probability that a shell departs from the usual order, each time it can.
            chance,
            /// Longest delay of an input.
            rest,
        }
        /// A member meets a damaged row in the middle of a step, instead of being told of it.
        ReadFaults "read-faults" {}
        /// Members replace a leader that is gone before their election timeout.
        FastFailover "fast-failover" {
            /// The probability that a refused connection is wrongly reported after a message.
            chance,
        }
        /// A member has a higher priority to lead than the others' 0.
        LeaderPriority "leader-priority" {
            /// The machine.
            node,
            /// Its priority.
            priority,
        }
        /// Members keep less of the log that all of them have.
        SharedLogBytes "shared-log-bytes" {
            /// The size.
            bytes,
        }
        /// Members apply only this much beyond their store's last sync.
        StoreLagBytes "store-lag-bytes" {
            /// The size.
            bytes,
        }
        /// Leaders batch their appends to followers for which nobody waits.
        AppendDelay "append-delay" {
            /// The longest delay, in milliseconds.
            ms,
        }
        /// The voter that plays etcd is made leader again and again, and then cut off.
        EtcdCutOff "etcd-cut-off" {}
        /// Members begin with the server's settings instead of etcd's. Other parts vary them.
        Shipped "shipped" {}
        /// Members wait for their election timeout, whatever they know of their leader.
        SlowFailover "slow-failover" {}
        /// The IDs of members have all 64 bits.
        WideIds "wide-ids" {}
        /// A member is stopped as by a signal: a leader hands over first.
        Stop "stop" {
            /// The machine.
            node,
            /// The time.
            at,
            /// The time for which it is off.
            rest,
        }
        /// A machine gets an empty disk, whatever the others have.
        Empty "empty" {
            /// The machine.
            node,
            /// The time.
            at,
            /// The time for which it is off.
            rest,
        }
        /// The first machine that acknowledges an entry gets an empty disk at once.
        EmptyFounder "empty-founder" {
            /// The time for which it is off.
            rest,
        }
        /// A machine is copied, and later put back to that copy, whatever the others have.
        RollBack "roll-back" {
            /// The machine.
            node,
            /// The time of the copy.
            at,
            /// The age of the copy when it is put back.
            age,
            /// The time for which it is off.
            rest,
        }
        /// All machines run with `--join`, which lists the first ones. The parts below need it.
        Join "join" {
            /// `--replace-after`, in milliseconds.
            replace_after_ms,
            /// 1: the list is one name, which resolves to all of them.
            has_one_name,
        }
        /// A further machine starts before the faults end.
        Arrive "arrive" {
            /// The machine.
            node,
            /// The time.
            at,
        }
        /// The operator asks for a size.
        Resize "resize" {
            /// The time.
            at,
            /// The number of voters.
            voters,
        }
        /// A machine gets another address.
        Move "move" {
            /// The machine.
            node,
            /// The time.
            at,
            /// The time for which it is off.
            rest,
        }
        /// A copy of a machine's directory replaces that of another, and starts there.
        Copy "copy" {
            /// The machine.
            node,
            /// The time.
            at,
            /// The other machine.
            to,
        }
        /// The first machines move, and unused ones found a cluster at their addresses.
        Successor "successor" {
            /// The time.
            at,
            /// The time for which the first ones are off.
            rest,
        }
        /// A machine gets heartbeats but no data, as during a long snapshot.
        Withhold "withhold" {
            /// The machine.
            node,
            /// The time.
            at,
            /// Duration.
            rest,
        }
        /// A machine answers as a release without `--join` does.
        NoProfiles "no-profiles" {
            /// The machine.
            node,
            /// The time.
            at,
            /// Duration.
            rest,
        }
        /// The operator adds a learner by hand, and never starts it.
        AddByHand "add-by-hand" {
            /// The time.
            at,
        }
        /// Clients repeat calls that are sent away, and members learn when a call has ended.
        EtcdClients "etcd-clients" {}
        /// Such clients have several libraries and ways to the members, and repeat failed puts.
        MixedClients "mixed-clients" {}
        /// Members that cannot serve keep their clients.
        KeepClients "keep-clients" {}
        /// Elections give overdue leases their whole time again.
        RestartLeases "restart-leases" {}
        /// The operator sets a limit for clients, or replaces the one of that name.
        SetLimit "set-limit" {
            /// The time.
            at,
            /// The number in its name.
            name,
            /// 0: any user, 1: root, 2: the first other user, and so on.
            user,
            /// The bits of the network 10.0.0.0, whose first four addresses clients have; 0: any.
            network_bits,
            /// Its prefix has so many bytes of the key `k001/0`; 0: any key.
            prefix_bytes,
            /// 0: stored bytes, 1: calls a second, 2: bytes a second, 3: watches, 4: leases.
            bound,
            /// The most that it allows.
            most,
            /// 1: it refuses nothing.
            is_report_only,
        }
        /// The operator removes a limit.
        RemoveLimit "remove-limit" {
            /// The time.
            at,
            /// The number in its name.
            name,
        }
        /// The operator changes the quota of all stores.
        SetQuota "set-quota" {
            /// The time.
            at,
            /// The quota; 0: each member's own setting.
            bytes,
        }
        /// A machine that starts in this period runs a release that has no limits for clients.
        WithoutLimits "without-limits" {
            /// The machine.
            node,
            /// The beginning.
            from,
            /// The end.
            until,
        }
        /// The operator retires a machine of a cluster with `--join`.
        Retire "retire" {
            /// The machine.
            node,
            /// The time.
            at,
            /// 1: it may join again instead.
            is_undone,
        }
        /// With `--join`, the machines that are lost for good go on answering, with full disks.
        DisksStayFull "disks-stay-full" {}
        /// The machines of a cluster with `--join` have `--restore-from`.
        RestoreFrom "restore-from" {
            /// The longest time that it takes to read the backup.
            rest,
            /// The chance that an attempt fails.
            chance,
        }
        /// With `--join`, machines lose their disks at the moment of the next acknowledged put.
        LoseMajority "lose-majority" {
            /// The earliest time.
            at,
            /// The machines that keep their disks, as a bit mask.
            survivors,
            /// The time for which the others are off.
            rest,
        }
        /// With `--join`, a machine restarts, and the disk with its log is missing for a while.
        MountLate "mount-late" {
            /// The machine.
            node,
            /// The time.
            at,
            /// Duration.
            rest,
        }
        /// With `--join`, a copy of a member runs elsewhere for seconds, and writes to the bucket.
        TestCopy "test-copy" {
            /// The machine.
            node,
            /// The time.
            at,
        }
        /// Without `--join`, the operator asks a member for the cluster's status.
        AskStatus "ask-status" {
            /// The machine.
            node,
            /// The time.
            at,
        }
    }
}

impl Setup {
    /// Whether this part is a change of the limits for clients, which include the quota.
    pub(crate) const fn changes_limits(&self) -> bool {
        matches!(self, Self::SetLimit { .. } | Self::RemoveLimit { .. } | Self::SetQuota { .. })
    }

    /// The time at which the operator acts, if this part is such an action.
    pub(crate) const fn operated_at(&self) -> Option<u64> {
        match *self {
            Self::Stop { at, .. }
            | Self::Empty { at, .. }
            | Self::RollBack { at, .. }
            | Self::Arrive { at, .. }
            | Self::Resize { at, .. }
            | Self::Retire { at, .. }
            | Self::Move { at, .. }
            | Self::Copy { at, .. }
            | Self::Successor { at, .. }
            | Self::Withhold { at, .. }
            | Self::NoProfiles { at, .. }
            | Self::SetLimit { at, .. }
            | Self::RemoveLimit { at, .. }
            | Self::SetQuota { at, .. }
            | Self::LoseMajority { at, .. }
            | Self::MountLate { at, .. }
            | Self::TestCopy { at, .. }
            | Self::AskStatus { at, .. }
            | Self::AddByHand { at } => Some(at),
            _ => None,
        }
    }
}

/// A plan with its setup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Schedule {
    /// Sizes, faults and calls.
    pub plan: Plan,
    /// Releases, settings, locks, the backup, and aimed faults.
    pub setup: Vec<Setup>,
}

impl From<Plan> for Schedule {
    /// Adds the setup that the plan's seed stands for.
    fn from(plan: Plan) -> Self {
        Self { setup: implied::setup(&plan), plan }
    }
}

impl Schedule {
    /// A schedule with exactly this setup.
    pub fn new(plan: Plan, setup: Vec<Setup>) -> Self {
        Self { plan, setup }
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
        let mut setup = Vec::new();
        let mut rest = Vec::new();
        for (line, text) in (1..).zip(text.lines()) {
            // The plan's lines keep their numbers.
            rest.push(match text.split_whitespace().collect::<Vec<_>>()[..] {
                ["setup", word, ref values @ ..] => {
                    let read =
                        numbers(values).and_then(|values| Setup::parse("setup", word, &values));
                    setup.push(read.map_err(|what| PlanError { line, what })?);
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

    use super::super::Shape;
    use super::*;

    #[test]
    fn schedules_of_all_sizes_and_setups_round_trip() {
        let mut words = BTreeSet::new();
        let mut sizes = BTreeSet::new();
        for seed in 0..500 {
            let schedule = Schedule::draw(seed, None, Some(8));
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
    fn first_format_implies_a_fixed_setup() {
        let mut text = String::new();
        for seed in 0..40 {
            let plan = Plan { seed, shape: Shape { seconds: 1, ..Shape::R3 }, ..Plan::default() };
            for setup in Schedule::from(plan).setup {
                text.push_str("setup ");
                setup.write(&mut text);
            }
        }
        let add = |hash: u64, byte: u8| hash.wrapping_mul(31).wrapping_add(byte.into());
        assert_eq!(text.bytes().fold(0, add), 5_946_095_060_193_127_580, "{text}");
    }

    #[test]
    fn only_the_first_format_takes_its_setup_from_the_seed() {
        let plan = Plan::draw(1, Shape { seconds: 1, ..Shape::R3 });
        assert_eq!(Schedule::read(&plan.write()), Ok(plan.clone().into()));
        let text = Schedule::new(plan, Vec::new()).write();
        assert_eq!(Schedule::read(&text).unwrap().setup, []);
        let line = text.lines().count() + 1;
        let what = "this setup is written as `locks`".into();
        assert_eq!(Schedule::read(&(text + "setup locks 1")), Err(PlanError { line, what }));
    }
}
