//! A physical compaction is answered only when the compacted records are durably removed, and an
//! automatic compaction keeps the history that it should.
//!
//! ```text
//!   compact 5, physical     a@2 a@4 b@3 b@5t a@7     answered with a@4 a@7 on the disk, not before
//! ```
//!
//! `a@2` is the record of key `a` at revision 2, and `t` marks a tombstone. The answer promises
//! that, even after a crash, the member's store holds only what reads from the compacted revision
//! on need. That is the records of that revision, and the newest earlier record of each other key,
//! unless it is a tombstone.
//!
//! Automatic compaction may only reach a revision that is older than the retention time. A revision
//! is known to be newer if the put that created it was called within that time.
//!
//! In the end each member has removed what was compacted: the simulator waits for that.
//!
//! [`linear`](super::linear) checks what reads get after a compaction.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message;
use quorate_core::ids::RequestId;
use quorate_core::time::{Duration, Time};
use quorate_core::{Request, Response};
use quorate_io_sim::world::observe::{
    CallId, Observation, Observer, Operation, Outcome, Violation,
};
use quorate_io_sim::world::superfluous;
use quorate_proto::etcdserverpb::InternalRaftRequest;

use super::wrong;

const NAME: &str = "compaction";

/// Checks that compactions remove and keep the history that they should.
#[derive(Debug, Default)]
pub struct Compaction {
    /// Time for which automatic compaction keeps history; 0 if it is off.
    kept_for: Duration,
    /// When open puts were called.
    puts: BTreeMap<CallId, Time>,
    /// Revisions that puts created, and when these were called.
    created: BTreeMap<i64, Time>,
    /// Proposals of clients.
    requested: BTreeSet<RequestId>,
}

impl Observer for Compaction {
    fn observe(&mut self, at: Time, seen: &Observation) -> Result<(), Violation> {
        let checked = match seen {
            Observation::Compacted { member, call, revision, records } => {
                match superfluous(*revision, records) {
                    Some((row, key)) => Err(format!(
                        "member {member} answers physical compaction {} to {revision}, but its \
                         disk still has {} of revision {}",
                        call.0,
                        key.escape_ascii(),
                        row.at.main
                    )),
                    None => Ok(()),
                }
            }
            _ if self.kept_for == Duration::ZERO => Ok(()),
            Observation::Called {
                call, operation: Operation::Request(Request::Put(_)), ..
            } => {
                self.puts.insert(*call, at);
                Ok(())
            }
            Observation::Returned { call, outcome, .. } => {
                let called = self.puts.remove(call);
                if let (Some(called), Outcome::Response(Response::Put(put))) = (called, outcome) {
                    let revision = put.header.as_ref().map_or(0, |header| header.revision);
                    self.created.insert(revision, called);
                }
                Ok(())
            }
            Observation::Proposed { id, call: Some(_), .. } => {
                self.requested.insert(*id);
                Ok(())
            }
            Observation::Proposed { id, data, .. } if !self.requested.contains(id) => {
                self.check_automatic(at, data)
            }
            _ => Ok(()),
        };
        checked.map_err(|what| wrong(NAME, what))
    }
}

impl Compaction {
    /// Creates the oracle for members that compact automatically, and keep history for this time.
    pub fn keeping(kept_for: Duration) -> Self {
        Self { kept_for, ..Self::default() }
    }

    fn check_automatic(&self, at: Time, data: &Bytes) -> Result<(), String> {
        let request = InternalRaftRequest::decode(data.clone()).unwrap_or_default();
        let Some(compaction) = request.compaction else { return Ok(()) };
        let target = compaction.revision;
        let newest = self.created.range(..=target).max_by_key(|(_, called)| **called);
        match newest {
            Some((revision, called)) if *called + self.kept_for > at => Err(format!(
                "a member compacts to {target}, but revision {revision} is not older than {} ms",
                at.since(*called).as_millis()
            )),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::ids::{MemberId, Term};
    use quorate_core::schema::{RevisionKey, RowKey};
    use quorate_io_sim::world::observe::ClientId;
    use quorate_proto::etcdserverpb as pb;

    use super::*;

    fn said(records: &[(&'static str, i64, bool)]) -> Option<String> {
        let record = |&(key, main, is_tombstone): &(&'static str, i64, bool)| {
            (RowKey { at: RevisionKey { main, sub: 0 }, is_tombstone }, Bytes::from(key))
        };
        let records = records.iter().map(record).collect();
        let member = MemberId(1);
        let call = CallId(7);
        let seen = Observation::Compacted { member, call, revision: 5, records };
        Compaction::default().observe(Time::ZERO, &seen).err().map(|violation| violation.what)
    }

    #[test]
    fn records_that_reads_need_may_remain() {
        assert_eq!(said(&[("a", 4, false), ("b", 5, true), ("c", 5, false)]), None);
        assert_eq!(said(&[("a", 5, false), ("a", 5, true)]), None);
    }

    #[test]
    fn old_versions_and_old_deletions_are_found() {
        let found = |key, at| {
            Some(format!(
                "member 1 answers physical compaction 7 to 5, but its disk still has {key} of \
                 revision {at}"
            ))
        };
        assert_eq!(said(&[("a", 2, false), ("a", 4, false)]), found("a", 2));
        assert_eq!(said(&[("a", 4, false), ("b", 4, true)]), found("b", 4));
    }

    #[test]
    fn automatic_compaction_keeps_its_period() {
        let seconds = |seconds| Time::ZERO + Duration::from_secs(seconds);
        let client = ClientId(0);
        let member = MemberId(1);
        let call = CallId(7);
        let header = Some(pb::ResponseHeader { revision: 5, ..Default::default() });
        let put = Response::Put(pb::PutResponse { header, ..Default::default() });
        let operation = Operation::Request(Request::Put(pb::PutRequest::default()));
        let compaction = pb::CompactionRequest { revision: 6, physical: false };
        let entry =
            InternalRaftRequest { compaction: Some(compaction.into()), ..Default::default() };
        let proposed = |call| Observation::Proposed {
            member,
            id: RequestId(3),
            term: Term(1),
            call,
            data: entry.encode_to_vec().into(),
        };
        let said = |seen: &Observation, at| {
            let mut oracle = Compaction::keeping(Duration::from_secs(10));
            let called = Observation::Called { client, call, member, operation: operation.clone() };
            let outcome = Outcome::Response(put.clone());
            let returned = Observation::Returned { client, call, outcome };
            assert_eq!(oracle.observe(seconds(20), &called), Ok(()));
            assert_eq!(oracle.observe(seconds(21), &returned), Ok(()));
            oracle.observe(seconds(at), seen).err().map(|violation| violation.what)
        };
        assert_eq!(said(&proposed(None), 30), None);
        assert_eq!(said(&proposed(Some(CallId(8))), 29), None, "clients may");
        let what = "a member compacts to 6, but revision 5 is not older than 9000 ms";
        assert_eq!(said(&proposed(None), 29).as_deref(), Some(what));
    }
}
