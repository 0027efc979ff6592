//! A write with a large answer costs memory only on the member that the client called.

use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::request_op::Request as Op;
use quorate_proto::etcdserverpb::response_op::Response as Part;
use quorate_proto::etcdserverpb::{PutRequest, RangeRequest, RequestOp, TxnRequest};
use tonic::transport::Channel;

use crate::support::api::channel;
use crate::support::{Cluster, Member, require_quorate};

const KEYS: usize = 10_000;
const RANGES: usize = 100;
/// Maximum memory in addition to the answer, which has a hundred megabytes.
const GROWTH_MAX: u64 = 40 << 20;

fn op(request: Op) -> RequestOp {
    RequestOp { request: Some(request) }
}

fn put(key: String) -> PutRequest {
    PutRequest { key: key.into(), value: "v".into(), ..PutRequest::default() }
}

async fn fill(kv: &mut KvClient<Channel>) {
    for first in (0..KEYS).step_by(100) {
        let puts = (first..first + 100).map(|number| op(Op::RequestPut(put(format!("k{number}")))));
        let request = TxnRequest { success: puts.collect(), ..TxnRequest::default() };
        kv.txn(request).await.expect("a transaction");
    }
}

/// Reads all keys several times, and writes one.
fn greedy() -> TxnRequest {
    let (key, range_end) = (Bytes::from_static(b"k"), Bytes::from_static(b"l"));
    let range = RangeRequest { key, range_end, ..RangeRequest::default() };
    let mut success = vec![op(Op::RequestRange(range)); RANGES];
    success.push(op(Op::RequestPut(put("written".into()))));
    TxnRequest { success, ..TxnRequest::default() }
}

/// Puts one key after another while `work` runs. Returns its result and duration, and the duration
/// of the slowest put.
async fn beside<T>(addr: Channel, work: impl Future<Output = T>) -> (T, Duration, Duration) {
    let (begun, mut longest) = (Instant::now(), Duration::ZERO);
    let mut work = std::pin::pin!(work);
    loop {
        let mut kv = KvClient::new(addr.clone());
        let since = Instant::now();
        let mut other = std::pin::pin!(kv.put(put("other".into())));
        tokio::select! {
            done = &mut work => return (done, begun.elapsed(), longest.max(since.elapsed())),
            answer = &mut other => {
                answer.expect("a put");
                longest = longest.max(since.elapsed());
            }
        }
    }
}

#[test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_called_member_builds_the_response() {
    let mut cluster = Cluster::start(3);
    let client = channel(cluster.members[0].client);
    let mut kv = KvClient::new(client).max_decoding_message_size(usize::MAX);
    fill(&mut kv).await;
    let peaks = |members: &[Member]| members.iter().map(Member::peak_bytes).collect::<Vec<_>>();
    let before = peaks(&cluster.members);
    let call = tokio::spawn(async move { kv.txn(greedy()).await });
    let (answer, lasted, longest) = beside(channel(cluster.members[1].client), call).await;
    let answer = answer.expect("a task").expect("an answer").into_inner();
    let found = answer.responses.iter().filter(|part| {
        matches!(&part.response, Some(Part::ResponseRange(range)) if range.kvs.len() == KEYS)
    });
    assert_eq!((found.count(), answer.responses.len()), (RANGES, RANGES + 1));
    require_quorate();
    assert!(longest < lasted / 3, "others waited {longest:?} of {lasted:?}");
    let after = peaks(&cluster.members);
    for other in 1..3 {
        let growth = after[other] - before[other];
        assert!(growth < GROWTH_MAX, "member {other} took {} MiB", growth >> 20);
    }
    // Replaying the log at a restart does not need this memory either.
    let asked = &mut cluster.members[0];
    asked.kill();
    asked.start();
    let replayed = asked.peak_bytes();
    assert!(replayed < before[0] + GROWTH_MAX, "{} MiB to begin again", replayed >> 20);
}
