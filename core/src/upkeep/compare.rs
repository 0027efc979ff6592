//! Compares the states of all members: the leader checks the digests that they report.
//!
//! ```text
//!   own digests    .. 1024:a1  ..  1998:77  1999:c4  2000:09          index:digest
//!   member 2 says     1024:a1               1999:c4                   agrees, at 1999
//!   member 3 says     1024:a1               1999:5e                   differs, at 1999
//!   two of three voters agree at 1999 or later: member 3 is wrong, and is told so
//! ```
//!
//! A *digest* is a running hash over everything that entries have written. Members that agree at
//! one entry also agreed at all earlier ones, and members that differ at one entry differ at all
//! later ones. So the leader may compare each member at a different entry. Only to find out that it
//! is wrong itself does the leader need other members' digests of the same entry.
//!
//! Invariants
//! - No member is called wrong unless a majority of the voters is known to agree.
//! - Memory is bounded: a fixed number of digests is kept, of this member and of each other one.
//!
//! See etcd v3.7.1 `server/etcdserver/corrupt.go`

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use crate::ids::{LogIndex, MemberId};
use crate::time::{Duration, Time};

/// Newest entries whose digests are kept.
const RECENT_MAX: usize = 1_024;
/// Interval, in entries, of the digests that are kept for longer.
const SAMPLE_EVERY: u64 = 1_024;
/// Number of digests kept for longer.
const SAMPLES_MAX: usize = 64;
/// A report has the digest of the last entry whose index is a multiple of each of these numbers.
/// Members report at different times. At any rate of writes, one of these entries is then among the
/// reports of all members within five seconds.
const REPORTED_STEPS: [u64; 9] = [65_536, 16_384, 4_096, SAMPLE_EVERY, 256, 64, 16, 4, 1];
/// Digests kept of each other member, to compare them with each other's.
const DIGESTS_MAX: usize = 4 * REPORTED_STEPS.len();
/// Time for which it may stay unclear which member is wrong.
const SPLIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The state's digest after an entry.
pub(crate) type DigestAt = (LogIndex, u64);

/// A member's own digests.
#[derive(Debug, Default)]
pub(crate) struct DigestHistory {
    recent: VecDeque<DigestAt>,
    samples: VecDeque<DigestAt>,
}

impl DigestHistory {
    /// Starts a history with this digest.
    pub(crate) fn from(digest_at: DigestAt) -> Self {
        let mut this = Self::default();
        this.note(digest_at);
        this
    }

    /// Adds the digest after the next applied entry.
    pub(crate) fn note(&mut self, digest_at: DigestAt) {
        push_bounded(&mut self.recent, digest_at, RECENT_MAX);
        let (index, _) = digest_at;
        if index.get().is_multiple_of(SAMPLE_EVERY) {
            push_bounded(&mut self.samples, digest_at, SAMPLES_MAX);
        }
    }

    /// Returns the digest after that entry, if it is still kept.
    pub(crate) fn at(&self, index: LogIndex) -> Option<u64> {
        let find = |digests: &VecDeque<DigestAt>| {
            let at = digests.binary_search_by_key(&index, |(index, _)| *index).ok()?;
            digests.get(at).map(|(_, digest)| *digest)
        };
        find(&self.recent).or_else(|| find(&self.samples))
    }

    /// Returns the digests to report, oldest first. Some are at multiples of `SAMPLE_EVERY`, which
    /// even a leader that is far ahead can still compare.
    pub(crate) fn newest(&self) -> impl Iterator<Item = DigestAt> {
        let last = self.recent.back().map_or(0, |(index, _)| index.get());
        let mut indexes = Vec::from(REPORTED_STEPS.map(|step| LogIndex(last - last % step)));
        indexes.dedup();
        indexes.into_iter().filter_map(|index| Some((index, self.at(index)?)))
    }

    /// `applied` is the state's present index and digest.
    pub(crate) fn check_invariants(&self, applied: DigestAt) {
        let Self { recent, samples } = self;
        assert_eq!(recent.back(), Some(&applied), "the newest digest is not that of the state");
        let first = recent[0].0.get();
        let last = applied.0.get();
        let is_whole = first + recent.len() as u64 == last + 1 && recent.len() <= RECENT_MAX;
        assert!(is_whole, "{} digests are kept of the entries {first} to {last}", recent.len());
        assert!(samples.len() <= SAMPLES_MAX, "{} samples of digests are kept", samples.len());
        let due = last - last % SAMPLE_EVERY;
        let sampled = samples.back().map(|(index, _)| index.get());
        let is_sampled = sampled.map_or(due < first, |index| index == due);
        assert!(is_sampled, "the newest sample of digests is of entry {sampled:?}, not {due}");
    }
}

fn push_bounded(digests: &mut VecDeque<DigestAt>, digest_at: DigestAt, len_max: usize) {
    if digests.len() == len_max {
        digests.pop_front();
    }
    digests.push_back(digest_at);
}

/// A leader's knowledge of another member.
#[derive(Debug, Default)]
struct PeerDigests {
    /// The last entry after which it is known to agree with this leader.
    agrees_at: Option<LogIndex>,
    mismatch: Option<Mismatch>,
    digests: VecDeque<DigestAt>,
}

/// The first and the newest entry after which a member's digest is known to differ.
#[derive(Clone, Copy, Debug)]
struct Mismatch {
    first: LogIndex,
    newest: LogIndex,
}

/// The other members' digests, as compared by a leader.
#[derive(Debug, Default)]
pub(crate) struct Comparison {
    members: BTreeMap<MemberId, PeerDigests>,
    /// Since when a member is known to differ.
    since: Option<Time>,
}

/// The result of a comparison.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// No member is known to differ, or it is not clear yet which one is wrong.
    Undecided,
    /// These members are wrong, each after the entry given.
    FollowersDiffer(Vec<(MemberId, LogIndex)>),
    /// The leader itself is wrong, and this member of the majority is right.
    LeaderDiffers(MemberId),
    /// There is no majority.
    NoMajority,
}

impl Comparison {
    /// Notes a member's digest; `own` is this leader's after the same entry, if it is still kept.
    pub(crate) fn record(&mut self, from: MemberId, digest_at: DigestAt, own: Option<u64>) {
        let (index, digest) = digest_at;
        let peer = self.members.entry(from).or_default();
        if !peer.digests.contains(&digest_at) {
            push_bounded(&mut peer.digests, digest_at, DIGESTS_MAX);
        }
        match own {
            None => {}
            Some(own) if own == digest => {
                peer.agrees_at = peer.agrees_at.max(Some(index));
                // It differed once and agrees now: its state was replaced.
                if peer.mismatch.is_some_and(|mismatch| mismatch.newest < index) {
                    peer.mismatch = None;
                }
            }
            Some(_) => {
                let known = peer.mismatch.get_or_insert(Mismatch { first: index, newest: index });
                known.first = known.first.min(index);
                known.newest = known.newest.max(index);
            }
        }
    }

    /// Forgets a member that has left the cluster.
    pub(crate) fn forget(&mut self, member: MemberId) {
        self.members.remove(&member);
    }

    /// Finds out which members are wrong. `voters` are all voters, this leader among them.
    pub(crate) fn check(&mut self, now: Time, voters: &[MemberId]) -> Verdict {
        let differing = self.members.iter().filter_map(|(id, it)| Some((*id, it.mismatch?)));
        let differing: Vec<_> = differing.collect();
        let Some(first) = differing.iter().map(|(_, mismatch)| mismatch.first).max() else {
            self.since = None;
            return Verdict::Undecided;
        };
        let since = *self.since.get_or_insert(now);
        let quorum = voters.len() / 2 + 1;
        // Agreement before the mismatch proves nothing: this leader may have gone wrong since.
        let agrees = |id: &&MemberId| match self.members.get(id) {
            Some(it) => it.mismatch.is_none() && it.agrees_at >= Some(first),
            None => false,
        };
        let agreeing = 1 + voters.iter().filter(agrees).count();
        if agreeing >= quorum {
            let wrong = differing.into_iter().map(|(id, mismatch)| (id, mismatch.newest));
            return Verdict::FollowersDiffer(wrong.collect());
        }
        if let Some(right) = self.find_other_majority(voters, quorum) {
            return Verdict::LeaderDiffers(right);
        }
        // Of two voters that differ, neither can ever have a majority, so waiting is useless.
        let is_hopeless = agreeing + differing.len() >= voters.len() && voters.len() == 2;
        if is_hopeless || now.since(since) >= SPLIT_TIMEOUT {
            Verdict::NoMajority
        } else {
            Verdict::Undecided
        }
    }

    /// Returns a member of a majority that agrees after some entry, where the leader differs.
    fn find_other_majority(&self, voters: &[MemberId], quorum: usize) -> Option<MemberId> {
        let reporting = voters.iter().filter_map(|id| Some((*id, self.members.get(id)?)));
        let others: Vec<_> = reporting.filter(|(_, it)| it.mismatch.is_some()).collect();
        let count_holders =
            |digest_at| others.iter().filter(|(_, it)| it.digests.contains(digest_at)).count();
        others.iter().find_map(|(id, it)| {
            let first = it.mismatch?.first;
            let mut since_mismatch = it.digests.iter().filter(|(index, _)| *index >= first);
            since_mismatch.any(|digest_at| count_holders(digest_at) >= quorum).then_some(*id)
        })
    }

    /// `may_report` is whether this member may hold reports of another one.
    pub(crate) fn check_invariants(&self, may_report: impl Fn(MemberId) -> bool) {
        for (id, peer) in &self.members {
            assert!(may_report(*id), "digests are kept of {id}, which is no follower");
            let is_sound = (1..=DIGESTS_MAX).contains(&peer.digests.len())
                && peer.digests.iter().rev().nth(1) != peer.digests.back()
                && peer.mismatch.is_none_or(|Mismatch { first, newest }| first <= newest);
            assert!(is_sound, "the digests of {id} are inconsistent: {peer:?}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: MemberId = MemberId(1);
    const B: MemberId = MemberId(2);
    const C: MemberId = MemberId(3);

    /// Returns a leader's verdict on others' digests; its own digest is the entry's index.
    fn check(voters: &[MemberId], digests: &[(MemberId, u64, u64)], seconds: u64) -> Verdict {
        let mut comparison = Comparison::default();
        comparison.check(Time::ZERO, voters);
        for (from, index, digest) in digests {
            comparison.record(*from, (LogIndex(*index), *digest), Some(*index));
            comparison.check(Time::ZERO, voters);
        }
        comparison.check(Time::ZERO + Duration::from_secs(seconds), voters)
    }

    #[test]
    fn digest_history_keeps_the_newest_and_some_samples() {
        let mut digest_history = DigestHistory::default();
        for index in 1..=100_000 {
            digest_history.note((LogIndex(index), index * 3));
        }
        for (index, is_known) in [
            (100_000, true),
            (98_977, true),
            (98_976, false),
            (97 * 1_024, true),
            (33 * 1_024, false),
        ] {
            let expected = is_known.then_some(index * 3);
            assert_eq!(digest_history.at(LogIndex(index)), expected, "{index}");
        }
        let newest: Vec<_> = digest_history.newest().map(|digest_at| digest_at.0.get()).collect();
        assert_eq!(newest, [65_536, 98_304, 99_328, 99_840, 99_968, 100_000]);
    }

    #[test]
    fn diverged_member_is_corrected_once_all_three_have_reported() {
        let all = [A, B, C];
        assert_eq!(check(&all, &[(B, 5, 5), (C, 5, 5)], 60), Verdict::Undecided);
        assert_eq!(check(&all, &[(B, 4, 4), (C, 5, 9)], 1), Verdict::Undecided);
        let wrong = Verdict::FollowersDiffer(Vec::from([(C, LogIndex(7))]));
        assert_eq!(check(&all, &[(C, 5, 9), (B, 6, 6), (C, 7, 9)], 1), wrong);
    }

    #[test]
    fn leader_detects_its_own_divergence() {
        let all = [A, B, C];
        assert_eq!(check(&all, &[(B, 5, 9), (C, 6, 8)], 1), Verdict::Undecided);
        assert_eq!(check(&all, &[(B, 5, 9), (C, 6, 8), (B, 6, 8)], 1), Verdict::LeaderDiffers(B));
    }

    #[test]
    fn wrong_leader_finds_the_majority_at_any_rate_of_writes() {
        for per_second in [2, 10, 40, 300, 5_000, 50_000] {
            let mut sound = DigestHistory::default();
            let mut comparison = Comparison::default();
            let mut indexes = 70_001..;
            // The followers report in turn, half a second apart.
            let mut verdicts = (0..).zip([B, C].repeat(10)).map(|(turn, from)| {
                for index in indexes.by_ref().take(per_second / 2) {
                    sound.note((LogIndex(index), index));
                }
                sound.newest().for_each(|digest_at| comparison.record(from, digest_at, Some(0)));
                comparison.check(Time::ZERO + Duration::from_millis(500 * turn), &[A, B, C])
            });
            let verdict = verdicts.find(|it| *it != Verdict::Undecided);
            assert_eq!(verdict, Some(Verdict::LeaderDiffers(B)), "{per_second}");
        }
    }

    #[test]
    fn no_member_is_corrected_without_a_majority() {
        assert_eq!(check(&[A, B], &[(B, 5, 9)], 0), Verdict::NoMajority);
        let all = [A, B, C];
        assert_eq!(check(&all, &[(B, 5, 9)], 9), Verdict::Undecided);
        assert_eq!(check(&all, &[(B, 5, 9)], 10), Verdict::NoMajority);
        assert_eq!(check(&all, &[(B, 5, 9), (C, 5, 8)], 10), Verdict::NoMajority);
    }

    #[test]
    fn learners_may_be_wrong_but_do_not_count() {
        let wrong = Verdict::FollowersDiffer(Vec::from([(B, LogIndex(5))]));
        assert_eq!(check(&[A], &[(B, 5, 9)], 0), wrong);
    }

    #[test]
    fn repaired_member_agrees_again() {
        let all = [A, B, C];
        let digests = [(B, 5, 5), (C, 5, 9), (C, 8, 8)];
        assert_eq!(check(&all, &digests, 60), Verdict::Undecided);
    }
}
