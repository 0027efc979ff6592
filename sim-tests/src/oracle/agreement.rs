//! Members that applied the same entries have the same state.
//!
//! The hashes that operators compare (`HashKV`) agree too: those up to the same revision, after the
//! same compaction, are equal.
//!
//! These hashes also equal those that etcd would compute. A member never finds its own state
//! corrupt, unless the simulator has damaged it.
//!
//! A member that has found that its state differs from the others' is "fenced": it serves nothing
//! until it has a snapshot, even after a crash that has lost none of its writes.
//!
//! A digest is a running hash over all writes of a member. The first digest that any member reports
//! at an index is the reference. All other members, and the same one after a restart, must report
//! the same digest.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::ids::MemberId;
use quorate_core::member::Note;
use quorate_core::mvcc::KvHash;
use quorate_core::time::Time;
use quorate_io_sim::world::observe::{Observation, Observer, Violation};
use quorate_io_sim::world::shell_observation::ShellObservation;

use super::{Earliest, wrong};
use crate::history::{History, Truth};
use crate::model::{Model, Settings};

const NAME: &str = "agreement";
/// How the reason for fencing begins if the simulator has reported damage to a running member.
const DAMAGE: &str = "a damaged row, for a test";
/// The number of hashes of a run that are compared with the reference model at first.
const HASHES_MAX: usize = 4;

/// Checks that members that applied the same entries have the same state.
#[derive(Debug, Default)]
pub struct Agreement {
    digests: BTreeMap<u64, (u64, MemberId)>,
    /// Hashes by compacted and last revision, with the first member that had each, and when.
    hashes: BTreeMap<(i64, i64), (u32, MemberId, Time)>,
    /// Applied index of each running member.
    applied: BTreeMap<MemberId, u64>,
    /// Members whose stored data was lost, until they are repaired.
    damaged: BTreeSet<MemberId>,
    /// The member whose digest the simulator has changed.
    altered: Option<MemberId>,
    /// Whether another member has got a snapshot since, which may have that digest.
    may_have_spread: bool,
    /// Members that have found that they differ, and whose store has got all their writes since.
    differing: BTreeSet<MemberId>,
    /// The index of the snapshot that each member is writing, until its state machine has applied
    /// it.
    installing: BTreeMap<MemberId, u64>,
    /// The first entry at which a member reported no digest.
    without_digest: Option<(MemberId, u64)>,
    has_met_etcd: bool,
}

impl Observer for Agreement {
    fn observe(&mut self, at: Time, seen: &Observation) -> Result<(), Violation> {
        match seen {
            Observation::Started { member, stored, .. } => {
                self.applied.insert(*member, stored.index.0);
                // A crash may come after the store has got a snapshot, and before the state has it.
                if self.installing.remove(member).is_some_and(|index| index <= stored.index.0) {
                    self.note_snapshot(*member);
                }
                self.differing.retain(|other| other != member || stored.index.0 > 0);
            }
            Observation::Persisting { member, snapshot: Some(metadata), .. } => {
                self.installing.insert(*member, metadata.index.0);
                self.differing.remove(member);
            }
            Observation::BeganAsEtcd => self.has_met_etcd = true,
            Observation::Finished { .. } if !self.has_met_etcd => {
                if let Some((member, index)) = self.without_digest {
                    let what = format!("member {member} has no digest at entry {index}");
                    return Err(wrong(NAME, what));
                }
            }
            Observation::Applied { member, index, digest } => {
                return self.check(*member, index.0, *digest).map_err(|what| wrong(NAME, what));
            }
            Observation::Installed { member, .. } => self.note_snapshot(*member),
            Observation::Hashed { member, hash } => {
                return self.check_hash(at, *member, *hash).map_err(|what| wrong(NAME, what));
            }
            Observation::HashRefused { member, revision, kept: (from, until), refusal }
                if (*from..=*until).contains(revision) =>
            {
                let what = format!(
                    "member {member} has revisions {from} to {until}, but refuses the hash of \
                     {revision}: {refusal:?}"
                );
                return Err(wrong(NAME, what));
            }
            Observation::RowsLost { member } | Observation::DiskReplaced { member } => {
                self.damaged.insert(*member);
                self.differing.remove(member);
            }
            _ => {}
        }
        Ok(())
    }

    fn observe_shell(&mut self, _at: Time, seen: &ShellObservation<'_>) -> Result<(), Violation> {
        match seen {
            ShellObservation::DigestAltered { member } => self.altered = Some(*member),
            ShellObservation::Noted { member, note: Note::Repaired } => {
                self.damaged.remove(member);
            }
            ShellObservation::Noted { member, note: Note::Fenced { why } }
                if !self.damaged.contains(member)
                    && !self.may_differ(*member)
                    && !why.starts_with(DAMAGE) =>
            {
                let what = format!("member {member} finds its undamaged state corrupt: {why}");
                return Err(wrong(NAME, what));
            }
            ShellObservation::Noted { member, note: Note::Fenced { why } }
                if !why.starts_with(DAMAGE) && !self.installing.contains_key(member) =>
            {
                self.differing.insert(*member);
            }
            ShellObservation::Noted { member, note: Note::SnapshotApplied { index } } => {
                self.installing.retain(|other, newest| other != member || *newest > index.0);
            }
            ShellObservation::BatchesLost { member } => drop(self.differing.remove(member)),
            ShellObservation::Published(view)
                if !view.facts().is_fenced && self.differing.contains(&view.facts().member) =>
            {
                let member = view.facts().member;
                let what =
                    format!("member {member} has found that its data differs, but serves it");
                return Err(wrong(NAME, what));
            }
            ShellObservation::EtcdKnown { has_etcd_members: true, .. } => self.has_met_etcd = true,
            _ => {}
        }
        Ok(())
    }
}

impl Agreement {
    fn note_snapshot(&mut self, member: MemberId) {
        self.may_have_spread |= self.altered.is_some_and(|altered| altered != member);
    }

    fn may_differ(&self, member: MemberId) -> bool {
        self.may_have_spread || self.altered == Some(member)
    }

    /// Compares the newest hash after each of the last compactions with the one that etcd would
    /// compute. If one of them is wrong, checks all hashes, so that `earliest` gets the first wrong
    /// one.
    pub(super) fn review_hashes(
        &self,
        history: &History,
        settings: Settings,
        earliest: &mut Earliest,
    ) {
        let Truth::Log(log) = &history.truth else { return };
        let mut model = Model::new(settings);
        log.iter().for_each(|entry| drop(model.apply(&entry.call)));
        let mismatch = |(from, until): (i64, i64)| {
            let (hash, member, at) = self.hashes[&(from, until)];
            let expected = model.hash(from, until).filter(|expected| *expected != hash)?;
            let what = format!(
                "member {member} has hash {hash:08x} of revisions {from} to {until}, should be \
                 {expected:08x}"
            );
            Some((at, what))
        };
        let last: BTreeMap<i64, i64> = self.hashes.keys().copied().collect();
        if last.into_iter().rev().take(HASHES_MAX).any(|range| mismatch(range).is_some()) {
            for (at, what) in self.hashes.keys().copied().filter_map(mismatch) {
                earliest.note(at, NAME, || what);
            }
        }
    }

    fn check_hash(&mut self, at: Time, member: MemberId, hash: KvHash) -> Result<(), String> {
        let from = hash.compact_revision.get();
        let until = hash.hash_revision.get();
        let hash = hash.hash;
        let (first, other, _) = *self.hashes.entry((from, until)).or_insert((hash, member, at));
        if first != hash {
            return Err(format!(
                "member {member} has hash {hash:08x} of revisions {from} to {until}, {other} had \
                 {first:08x}"
            ));
        }
        Ok(())
    }

    fn check(&mut self, member: MemberId, index: u64, digest: u64) -> Result<(), String> {
        let before = self.applied.insert(member, index).unwrap_or(0);
        if index < before {
            return Err(format!("member {member} applied entry {index} after {before}"));
        }
        // In a cluster that etcd founded, the digest is 0 (unknown) until a leader's first entry.
        if digest == 0 {
            self.without_digest.get_or_insert((member, index));
        }
        if digest == 0 || self.may_differ(member) {
            return Ok(());
        }
        let (first, other) = *self.digests.entry(index).or_insert((digest, member));
        if first != digest {
            let reference = match other == member {
                true => format!("but it had {first:016x} when it applied this entry before"),
                false => format!("member {other} had {first:016x}"),
            };
            return Err(format!(
                "at entry {index} member {member} has digest {digest:016x}, {reference}"
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_core::View;
    use quorate_core::error::Refusal;
    use quorate_core::ids::Revision;
    use quorate_core::member::Facts;
    use quorate_core::mvcc::Mvcc;
    use quorate_core::storage::Rows;

    use super::*;
    use crate::oracle::tests::{applied, described, metadata, verdict};

    fn said(events: &[Observation]) -> String {
        verdict(Agreement::default(), events.to_vec())
    }

    #[test]
    fn equal_digests_agree() {
        let seen = [applied(1, 5, 7), applied(2, 5, 7), applied(1, 6, 8), applied(3, 6, 8)];
        assert_eq!(said(&seen), "fine");
    }

    #[test]
    fn an_unknown_digest_is_not_compared() {
        let seen = [applied(1, 5, 0), applied(2, 5, 7), applied(3, 5, 0), applied(1, 5, 7)];
        assert_eq!(said(&seen), "fine");
    }

    #[test]
    fn missing_digest_is_accepted_only_beside_etcd() {
        let seen =
            [Observation::BeganAsEtcd, applied(1, 5, 0), Observation::Finished { quorum: vec![] }];
        assert_eq!(said(&seen), "fine");
        assert_eq!(said(&seen[1..]), "member 1 has no digest at entry 5");
    }

    #[test]
    fn differing_member_stays_fenced_unless_its_writes_are_lost() {
        let member = MemberId(0);
        let note = Note::Fenced { why: "it differs".into() };
        let view =
            View::of(Mvcc::open(Arc::new(Rows::default())).unwrap().view(), Facts::default());
        let mut oracle = Agreement { altered: Some(member), ..Agreement::default() };
        let mut said = |seen| described(oracle.observe_shell(Time::ZERO, &seen));
        assert_eq!(said(ShellObservation::Noted { member, note: &note }), "fine");
        let what = "member 0 has found that its data differs, but serves it";
        assert_eq!(said(ShellObservation::Published(&view)), what);
        assert_eq!(said(ShellObservation::BatchesLost { member }), "fine");
        assert_eq!(said(ShellObservation::Published(&view)), "fine");
    }

    #[test]
    fn another_digest_is_found() {
        let expected =
            "at entry 5 member 2 has digest 0000000000000009, member 1 had 0000000000000007";
        assert_eq!(said(&[applied(1, 5, 7), applied(2, 5, 9)]), expected);
        let what = said(&[applied(1, 5, 7), applied(1, 5, 9)]);
        assert!(what.ends_with("when it applied this entry before"), "{what}");
    }

    #[test]
    fn another_hash_of_the_same_history_is_found() {
        let hashed = |member, hash, compacted| {
            let compact_revision = Revision(compacted);
            let hash_revision = Revision(9);
            let hash = KvHash { hash, compact_revision, hash_revision };
            Observation::Hashed { member: MemberId(member), hash }
        };
        let seen = [hashed(1, 5, 3), hashed(2, 5, 3), hashed(2, 6, 4)];
        assert_eq!(said(&seen), "fine");
        let expected = "member 1 has hash 00000007 of revisions 4 to 9, 2 had 00000006";
        assert_eq!(said(&[&seen[..], &[hashed(1, 7, 4)]].concat()), expected);
    }

    #[test]
    fn the_hash_of_what_is_kept_is_due() {
        let refused = |revision| {
            let member = MemberId(1);
            let kept = (3, 9);
            let refusal = Refusal::Compacted;
            let seen = Observation::HashRefused { member, revision, kept, refusal };
            Agreement::default().observe(Time::ZERO, &seen).err().map(|it| it.what)
        };
        assert_eq!([refused(2), refused(10)], [None, None]);
        let what = "member 1 has revisions 3 to 9, but refuses the hash of 3: Compacted";
        assert_eq!(refused(3).as_deref(), Some(what));
    }

    #[test]
    fn two_snapshots_installed_before_the_first_report_are_accepted() {
        let installed = |index| Observation::Installed {
            member: MemberId(1),
            metadata: metadata(index, 0, &[]),
        };
        let seen = [installed(5), installed(9), applied(1, 5, 7), applied(1, 9, 8)];
        assert_eq!(said(&seen), "fine");
    }

    #[test]
    fn corruption_needs_a_reason() {
        let member = MemberId(1);
        let tell = |oracle: &mut Agreement, note| {
            oracle.observe_shell(Time::ZERO, &ShellObservation::Noted { member, note: &note })
        };
        let fenced = |why: &str| Note::Fenced { why: why.to_owned() };
        let mut oracle = Agreement::default();
        assert_eq!(tell(&mut oracle, fenced(DAMAGE)), Ok(()));
        assert_eq!(oracle.observe(Time::ZERO, &Observation::RowsLost { member }), Ok(()));
        assert_eq!(tell(&mut oracle, fenced("no rows")), Ok(()));
        assert_eq!(tell(&mut oracle, Note::Repaired), Ok(()));
        let violation = tell(&mut oracle, fenced("no rows")).unwrap_err();
        assert_eq!(violation.what, "member 1 finds its undamaged state corrupt: no rows");
    }

    #[test]
    fn applying_backwards_is_found() {
        assert_eq!(said(&[applied(1, 5, 7), applied(1, 4, 6)]), "member 1 applied entry 4 after 5");
    }
}
