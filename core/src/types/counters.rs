//! Event counts since a member was opened, for monitoring.
//!
//! Applied entries are counted alike on every member; requests that only one member sees are
//! counted there. No decision depends on the counts.
//!
//! See etcd v3.7.1 `server/storage/mvcc/metrics.go`, `server/lease/metrics.go`

#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_counters::*;

use quorate_proto::etcdserverpb::{self as pb, response_op};

use crate::history::Changes;
use crate::output::Response;

/// TTLs of granted leases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaseTtls {
    /// Histogram buckets for TTLs of at most 1, 2, 4 and so on up to 2^23 seconds. The last bucket
    /// counts longer TTLs. Each lease is counted once.
    pub buckets: [u64; 25],
    /// Sum of all TTLs in seconds.
    pub seconds: u64,
}

impl LeaseTtls {
    fn note(&mut self, ttl: i64) {
        let ttl = u64::try_from(ttl).unwrap_or(0);
        let bucket = ttl.max(1).next_power_of_two().trailing_zeros() as usize;
        self.buckets[bucket.min(self.buckets.len() - 1)] += 1;
        self.seconds = self.seconds.saturating_add(ttl);
    }
}

/// Counts since the member was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Puts applied, those of transactions included.
    pub puts: u64,
    /// Ranges deleted, likewise.
    pub deletes: u64,
    /// Ranges read by applied transactions.
    pub ranges: u64,
    /// Applied transactions of more than one operation.
    pub txns: u64,
    /// Bytes of keys and values put.
    pub put_bytes: u64,
    /// Events offered to watchers.
    pub events: u64,
    /// Leases granted.
    pub leases_granted: u64,
    /// Their TTLs.
    pub lease_ttls: LeaseTtls,
    /// Leases renewed, by this member as leader.
    pub leases_renewed: u64,
    /// Leases revoked, for whatever reason.
    pub leases_revoked: u64,
    /// Expired leases whose revoke this member proposed as leader.
    pub leases_expired: u64,
    /// Records removed by compactions.
    pub rows_compacted: u64,
    /// Read barriers (ReadIndex requests) that had to be sent again.
    pub barriers_slow: u64,
    /// Reads refused because their barrier was lost or late.
    pub barriers_failed: u64,
}

impl Counters {
    /// Counts an applied entry by its response and changes.
    pub(crate) fn note_applied(&mut self, response: Option<&Response>, changes: Option<&Changes>) {
        let known = match response {
            Some(Response::Deferred(answer)) => Some(&answer.known),
            whole => whole,
        };
        match known {
            Some(Response::Put(_)) => self.puts += 1,
            Some(Response::DeleteRange(_)) => self.deletes += 1,
            Some(Response::Txn(txn)) => self.note_txn(txn),
            Some(Response::LeaseGrant(granted)) => {
                self.leases_granted += 1;
                self.lease_ttls.note(granted.ttl);
            }
            Some(Response::LeaseRevoke(_)) => self.leases_revoked += 1,
            _ => {}
        }
        let events = changes.map_or(&[][..], |changes| &changes.events);
        self.events += events.len() as u64;
        for kv in events.iter().filter_map(|event| event.kv.as_ref()) {
            self.put_bytes +=
                if kv.version > 0 { (kv.key.len() + kv.value.len()) as u64 } else { 0 };
        }
    }

    fn note_txn(&mut self, txn: &pb::TxnResponse) {
        self.txns += u64::from(txn.responses.len() > 1);
        for answer in txn.responses.iter().filter_map(|one| one.response.as_ref()) {
            match answer {
                response_op::Response::ResponsePut(_) => self.puts += 1,
                response_op::Response::ResponseDeleteRange(_) => self.deletes += 1,
                response_op::Response::ResponseRange(_) => self.ranges += 1,
                // The recursion is as deep as the request, which is bounded.
                response_op::Response::ResponseTxn(inner) => self.note_txn(inner),
            }
        }
    }

    pub(crate) fn check_invariants(&self) {
        let LeaseTtls { buckets, seconds } = &self.lease_ttls;
        let fits = buckets.iter().sum::<u64>() == self.leases_granted
            && *seconds >= self.leases_granted
            && self.puts <= self.events
            && (self.puts == 0) == (self.put_bytes == 0);
        assert!(fits, "the counters contradict each other: {self:?}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;
    use bytes::Bytes;
    use quorate_proto::mvccpb::{Event, KeyValue};

    fn op(response: response_op::Response) -> pb::ResponseOp {
        pb::ResponseOp { response: Some(response) }
    }

    #[test]
    fn nested_txn_operations_are_counted() {
        use response_op::Response::{ResponsePut, ResponseRange, ResponseTxn};
        let inner = pb::TxnResponse {
            responses: vec![op(ResponsePut(Default::default()))],
            ..Default::default()
        };
        let outer = pb::TxnResponse {
            responses: vec![
                op(ResponsePut(Default::default())),
                op(ResponseRange(Default::default())),
                op(ResponseTxn(inner)),
            ],
            ..Default::default()
        };
        let mut counters = Counters::default();
        counters.note_applied(Some(&Response::Txn(outer)), None);
        let expected = Counters { puts: 2, ranges: 1, txns: 1, ..Counters::default() };
        assert_eq!(counters, expected);
    }

    #[test]
    fn lease_ttls_are_bucketed_by_powers_of_two() {
        let mut ttls = LeaseTtls::default();
        for ttl in [0, 1, 2, 3, 4, 5, 1 << 23, (1 << 23) + 1, 9_000_000_000] {
            ttls.note(ttl);
        }
        assert_eq!(ttls.buckets[..5], [2, 1, 2, 1, 0]);
        assert_eq!(ttls.buckets[22..], [0, 1, 2]);
        assert_eq!(ttls.seconds, 15 + (2 << 23) + 1 + 9_000_000_000);
    }

    #[test]
    fn put_bytes_are_counted_and_deleted_bytes_are_not() {
        let kv = |version, value: &'static [u8]| KeyValue {
            key: Bytes::from_static(b"key"),
            value: Bytes::from_static(value),
            version,
            ..KeyValue::default()
        };
        let event = |kv| Event { kv: Some(kv), ..Event::default() };
        let events = vec![event(kv(1, b"value")), event(kv(0, b""))].into();
        let changes = Changes { revision: crate::ids::Revision(2), events };
        let mut counters = Counters::default();
        counters.note_applied(None, Some(&changes));
        assert_eq!((counters.events, counters.put_bytes), (2, 8));
    }
}
