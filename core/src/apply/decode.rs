//! Decodes the requests in entries, also those that only etcd writes.
//!
//! - etcd 3.5 and older announce members and the cluster's version in the form of the v2 API.
//! - etcd keeps parts of a client's request that it ignores: see [`lenient`].
//! - etcd takes transactions nested as deep as `--max-txn-ops` allows, which may be thousands. The
//!   protobuf library stops at 100 nested messages, and applying recurses. So such a transaction is
//!   replaced by a flat one with the same effect. Its answer differs, but nobody here waits for it.
//!
//! See etcd v3.6 `server/etcdserver/server.go` (v2ToV3Request)

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use prost::Message;
use quorate_proto::etcdserverpb::{
    Compare, InternalRaftRequest, RequestOp, TxnRequest, request_op,
};
use quorate_proto::membershippb::{
    Attributes, ClusterMemberAttrSetRequest, ClusterVersionSetRequest,
};
use serde::Deserialize;

use crate::member::ApplyRules;
use crate::schema::lenient::{self, take_field};

/// Fields that hold a transaction, or parts of one.
const TXN: u64 = 6;
const TXN_COMPARE: u64 = 1;
const TXN_SUCCESS: u64 = 2;
const TXN_FAILURE: u64 = 3;
const OP_TXN: u64 = 4;

/// Tells whether a condition holds before the entry is applied.
pub(super) type CompareEvaluator<'a> = dyn FnMut(&Compare) -> bool + 'a;

/// A request of etcd's v2 API; only the fields that matter.
#[derive(Clone, PartialEq, Message)]
pub(super) struct V2Request {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(string, tag = "2")]
    pub(super) method: String,
    #[prost(string, tag = "3")]
    pub(super) path: String,
    #[prost(string, tag = "4")]
    value: String,
}

/// The attributes that a member announced in that form.
#[derive(Deserialize)]
struct V2Attributes {
    #[serde(default)]
    name: String,
    #[serde(rename = "clientURLs", default)]
    client_urls: Option<Vec<String>>,
}

/// Decodes an entry's request; `None` if it has no meaning by these rules.
pub(super) fn decode_request(
    data: &Bytes,
    rules: ApplyRules,
    holds: &mut CompareEvaluator<'_>,
) -> Option<InternalRaftRequest> {
    let decoded = InternalRaftRequest::decode(data.clone()).ok();
    if rules < ApplyRules::Etcd {
        return decoded;
    }
    decoded.or_else(|| decode_v2(data)).or_else(|| decode_leniently(data, holds))
}

/// Decodes a request of the v2 API as the one that has replaced it.
fn decode_v2(data: &Bytes) -> Option<InternalRaftRequest> {
    let V2Request { id, method, path, value } = V2Request::decode(data.clone()).ok()?;
    if method != "PUT" {
        return None;
    }
    let request = InternalRaftRequest { id, ..InternalRaftRequest::default() };
    if path == "/0/version" {
        let set = ClusterVersionSetRequest { ver: value, ..ClusterVersionSetRequest::default() };
        return Some(InternalRaftRequest { cluster_version_set: Some(set.into()), ..request });
    }
    let member = path.strip_prefix("/0/members/")?.strip_suffix("/attributes")?;
    let announced: V2Attributes = serde_json::from_str(&value).ok()?;
    let client_urls = announced.client_urls.unwrap_or_default();
    let set = ClusterMemberAttrSetRequest {
        member_id: u64::from_str_radix(member, 16).ok()?,
        member_attributes: Some(Attributes { name: announced.name, client_urls }),
    };
    Some(InternalRaftRequest { cluster_member_attr_set: Some(set.into()), ..request })
}

/// Decodes a request that the protobuf library refuses.
fn decode_leniently(
    mut data: &[u8],
    holds: &mut CompareEvaluator<'_>,
) -> Option<InternalRaftRequest> {
    let mut txn = None;
    let mut rest = Vec::new();
    while !data.is_empty() {
        let field = take_field(&mut data)?;
        match field.content.filter(|_| field.number == TXN) {
            Some(content) => txn = Some(flatten(content, holds)?.into()),
            None => rest.extend_from_slice(field.encoded),
        }
    }
    let request = InternalRaftRequest { txn, ..lenient::decode(&rest)? };
    // Requests of the v2 API have no header, and their fields mean something else.
    request.header.is_some().then_some(request)
}

/// A part of a transaction that is still encoded.
enum EncodedPart<'a> {
    Txn(&'a [u8]),
    Op(&'a [u8]),
}

/// Returns a transaction that always executes the operations of the branches taken. Its other
/// branch has all conditions and the remaining operations, because permissions and alarms count
/// them, too.
fn flatten(txn: &[u8], holds: &mut CompareEvaluator<'_>) -> Option<TxnRequest> {
    let mut taken = Vec::new();
    let mut others = TxnRequest::default();
    let mut parts = alloc::vec![(EncodedPart::Txn(txn), true)];
    while let Some((part, is_taken)) = parts.pop() {
        match part {
            EncodedPart::Txn(txn) => {
                let compares = contents(txn, TXN_COMPARE)?.into_iter().map(lenient::decode);
                let compares: Vec<Compare> = compares.collect::<Option<_>>()?;
                let succeeds = is_taken && compares.iter().all(&mut *holds);
                others.compare.extend(compares);
                let fails = is_taken && !succeeds;
                for (branch, is_taken) in [(TXN_SUCCESS, succeeds), (TXN_FAILURE, fails)] {
                    let ops = contents(txn, branch)?.into_iter().rev();
                    parts.extend(ops.map(|op| (EncodedPart::Op(op), is_taken)));
                }
            }
            EncodedPart::Op(op) => match contents(op, OP_TXN)?.pop() {
                Some(nested) => parts.push((EncodedPart::Txn(nested), is_taken)),
                None if is_taken => taken.push(lenient::decode(op)?),
                None => others.success.push(lenient::decode(op)?),
            },
        }
    }
    let others = RequestOp { request: Some(request_op::Request::RequestTxn(others)) };
    Some(TxnRequest { compare: Vec::new(), success: taken, failure: alloc::vec![others] })
}

/// Returns the content of all fields with that number.
fn contents(mut message: &[u8], number: u64) -> Option<Vec<&[u8]>> {
    let mut found = Vec::new();
    while !message.is_empty() {
        let field = take_field(&mut message)?;
        found.extend(field.content.filter(|_| field.number == number));
    }
    Some(found)
}

#[cfg(test)]
mod tests {
    use prost::encoding::bytes::encode;
    use quorate_proto::etcdserverpb::{PutRequest, RequestHeader, request_op::Request};

    use super::*;

    fn put(key: &'static str) -> RequestOp {
        let put = PutRequest { key: key.into(), ..PutRequest::default() };
        RequestOp { request: Some(Request::RequestPut(put)) }
    }

    /// An entry with `depth` transactions. Each puts `before`, runs the next and puts `after` if
    /// its condition holds, and else puts `else`. The innermost one's condition has the key `last`.
    fn nested(depth: usize) -> Bytes {
        let level = |key: &'static str| TxnRequest {
            compare: [Compare { key: key.into(), ..Compare::default() }].into(),
            success: [put("before")].into(),
            failure: [put("else")].into(),
        };
        let mut txn = level("last").encode_to_vec();
        for _ in 1..depth {
            let mut op = Vec::new();
            encode(4, &txn, &mut op);
            txn = level("outer").encode_to_vec();
            encode(2, &op, &mut txn);
            encode(2, &put("after").encode_to_vec(), &mut txn);
        }
        let header = Some(RequestHeader::default());
        let mut entry = InternalRaftRequest { header, ..<_>::default() }.encode_to_vec();
        encode(6, &txn, &mut entry);
        entry.into()
    }

    #[test]
    fn transactions_of_any_depth_keep_their_effect() {
        let read =
            |depth, rules| decode_request(&nested(depth), rules, &mut |it| it.key == "outer");
        assert!(read(49, ApplyRules::First).is_some() && read(50, ApplyRules::First).is_none());
        for depth in [50, 129, 5_000] {
            let txn = read(depth, ApplyRules::Etcd).unwrap().txn.unwrap();
            let [before, after] = ["before", "after"].map(|key| alloc::vec![put(key); depth - 1]);
            assert_eq!(txn.compare, []);
            assert_eq!(txn.success, [before, [put("else")].into(), after].concat());
            let Some(Request::RequestTxn(others)) = &txn.failure[0].request else { panic!() };
            assert_eq!((others.compare.len(), others.success.len()), (depth, depth));
        }
    }

    /// Its empty path and value have the numbers of a range and a put, and field 5 is a flag.
    #[test]
    fn other_requests_of_the_old_api_are_not_taken_for_puts() {
        let sync = Bytes::from_static(b"\x08\x07\x12\x04SYNC\x1a\x00\x22\x00\x28\x00");
        assert_eq!(decode_request(&sync, ApplyRules::Etcd, &mut |_| true), None);
    }

    #[test]
    fn announcements_of_etcd_3_5_are_read() {
        let read = |method: &str, path: &str, value: &str| {
            let method = method.into();
            let path = path.into();
            let value = value.into();
            let data = V2Request { id: 7, method, path, value }.encode_to_vec().into();
            assert_eq!(decode_request(&data, ApplyRules::First, &mut |_| true), None);
            decode_request(&data, ApplyRules::Etcd, &mut |_| true)
        };
        let version = read("PUT", "/0/version", "3.5.0").and_then(|it| it.cluster_version_set);
        assert_eq!(version.unwrap().ver, "3.5.0");
        let attributes = r#"{"name":"b","clientURLs":["http://127.0.0.1:1"]}"#;
        let announced = read("PUT", "/0/members/7ea13363cf852696/attributes", attributes).unwrap();
        let set = announced.cluster_member_attr_set.unwrap();
        let client_urls = ["http://127.0.0.1:1".into()].into();
        let attributes = Attributes { name: "b".into(), client_urls };
        assert_eq!(set.member_id, 0x7ea1_3363_cf85_2696);
        assert_eq!((announced.id, set.member_attributes), (7, Some(attributes)));
        assert_eq!(read("DELETE", "/0/version", ""), None);
        assert_eq!(read("PUT", "/1/a", "b"), None);
    }
}
