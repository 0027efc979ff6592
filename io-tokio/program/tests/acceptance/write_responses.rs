//! A write with a large answer costs memory only on the member that the client called.

use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::request_op::Request as Op;
use quorate_proto::etcdserverpb::response_op::Response as Part;
use quorate_proto::etcdserverpb::{PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse};

use crate::support::api::Api;
use crate::support::held::has_test_points;
use crate::support::{Cluster, DEADLINE, Member, require_quorate};

const KEYS: usize = 10_000;
const RANGES: usize = 100;
/// Maximum memory in addition to the answer, which has a hundred megabytes.
const GROWTH_MAX: u64 = 40 << 20;

/// Reads all keys many times, and writes one, in one transaction.
fn read_much_and_write(api: &Api) -> TxnResponse {
    let range = RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
    let mut ops = vec![Op::RequestRange(range); RANGES];
    ops.push(Op::RequestPut(PutRequest { key: "written".into(), ..Default::default() }));
    let success = ops.into_iter().map(|op| RequestOp { request: Some(op) }).collect();
    let answer = api.call(DEADLINE, async |channel| {
        let mut kv = KvClient::new(channel).max_decoding_message_size(usize::MAX);
        kv.txn(TxnRequest { success, ..TxnRequest::default() }).await
    });
    answer.expect("an answer")
}

#[test]
#[release_tier(covered_by = "core/tests/all/write_answers.rs")]
fn only_the_called_member_builds_the_response() {
    let mut cluster = Cluster::start_steady(3, &[]);
    let api = cluster.members[0].api();
    for first in (0..KEYS).step_by(100) {
        let pairs = (first..first + 100).map(|number| (format!("k{number}"), b"v".to_vec()));
        api.put_all(pairs).expect("a transaction");
    }
    let peaks = |members: &[Member]| members.iter().map(Member::peak_bytes).collect::<Vec<_>>();
    let before = peaks(&cluster.members);
    let building = has_test_points().then(|| cluster.members[0].hold("write-response"));
    let call = std::thread::spawn(move || read_much_and_write(&api));
    if let Some(building) = building {
        building.wait_until_reached();
        for member in &cluster.members {
            member.api().put("other", Vec::new()).expect("no write waits for the response");
        }
    }
    let answer = call.join().expect("an answer");
    let found = answer.responses.iter().filter(|part| {
        matches!(&part.response, Some(Part::ResponseRange(range)) if range.kvs.len() == KEYS)
    });
    assert_eq!((found.count(), answer.responses.len()), (RANGES, RANGES + 1));
    require_quorate();
    let after = peaks(&cluster.members);
    for other in 1..3 {
        let growth = after[other] - before[other];
        assert!(growth < GROWTH_MAX, "member {other} took {} MiB", growth >> 20);
    }
    // Replaying the log at a restart does not need this memory either.
    cluster.members[0].restart();
    let replayed = cluster.members[0].peak_bytes();
    assert!(replayed < before[0] + GROWTH_MAX, "{} MiB to begin again", replayed >> 20);
}
