//! Locks and elections on real members: the holder, the notifications, and the keys that remain. A
//! real etcd must pass as well.

use std::time::Duration;

use bytes::Bytes;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_proto::v3electionpb as epb;
use quorate_proto::v3electionpb::election_client::ElectionClient;
use quorate_proto::v3lockpb as lpb;
use quorate_proto::v3lockpb::lock_client::LockClient;
use quorate_test_harness::ignore;
use tokio::task::JoinHandle;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::support::api::{channel, leader_of};
use crate::support::{
    Cluster, Options, Stopwatch, in_time, is_quorate, let_pass_async, wait_for_async,
};

/// The TTL of leases that must not end.
const LONG_TTL: i64 = 3_600;
/// Time without an event that proves that none comes.
const QUIET: Duration = Duration::from_millis(300);

/// A client of one member.
#[derive(Clone)]
struct MemberClient {
    channel: Channel,
}

type Waiting<T> = JoinHandle<Result<T, Status>>;

impl MemberClient {
    fn of(cluster: &Cluster, member: usize) -> Self {
        Self { channel: channel(cluster.members[member].client) }
    }

    async fn version(&self) -> String {
        let mut client = MaintenanceClient::new(self.channel.clone());
        client.status(pb::StatusRequest {}).await.expect("a status").into_inner().version
    }

    /// Grants a lease with this TTL, and returns its ID.
    async fn grant(&self, ttl: i64) -> i64 {
        let request = pb::LeaseGrantRequest { ttl, id: 0 };
        let mut client = LeaseClient::new(self.channel.clone());
        client.lease_grant(request).await.expect("a lease").into_inner().id
    }

    /// Grants a lease that outlives the test.
    async fn lease(&self) -> i64 {
        self.grant(LONG_TTL).await
    }

    async fn revoke(&self, id: i64) {
        let mut client = LeaseClient::new(self.channel.clone());
        client.lease_revoke(pb::LeaseRevokeRequest { id }).await.expect("a revocation");
    }

    async fn put(&self, key: &str, value: &str) -> i64 {
        let key = bytes(key);
        let value = bytes(value);
        let request = pb::PutRequest { key, value, ..pb::PutRequest::default() };
        let answer = KvClient::new(self.channel.clone()).put(request).await.expect("a put");
        answer.into_inner().header.expect("a header").revision
    }

    /// The queued keys for a name, oldest first, and the revision.
    async fn queue(&self, name: &str) -> (Vec<String>, i64) {
        let request = pb::RangeRequest {
            key: bytes(&format!("{name}/")),
            range_end: bytes(&format!("{name}0")),
            sort_order: pb::range_request::SortOrder::Ascend.into(),
            sort_target: pb::range_request::SortTarget::Create.into(),
            ..pb::RangeRequest::default()
        };
        let answer = KvClient::new(self.channel.clone()).range(request).await.expect("a range");
        let answer = answer.into_inner();
        let keys = answer.kvs.iter().map(|kv| String::from_utf8_lossy(&kv.key).into_owned());
        (keys.collect(), answer.header.expect("a header").revision)
    }

    /// Waits until the queue for a name has this length.
    async fn wait_for_queue(&self, name: &str, length: usize) -> Vec<String> {
        let mut keys = Vec::new();
        wait_for_async(&format!("{length} keys in the queue"), async || {
            keys = self.queue(name).await.0;
            keys.len() == length
        })
        .await;
        keys
    }

    async fn lock(&self, name: &str, lease: i64) -> Result<lpb::LockResponse, Status> {
        let request = lpb::LockRequest { name: bytes(name), lease };
        Ok(LockClient::new(self.channel.clone()).lock(request).await?.into_inner())
    }

    fn start_lock(&self, name: &'static str, lease: i64) -> Waiting<lpb::LockResponse> {
        let client = self.clone();
        tokio::spawn(async move { client.lock(name, lease).await })
    }

    async fn unlock(&self, key: &[u8]) -> Result<lpb::UnlockResponse, Status> {
        let request = lpb::UnlockRequest { key: Bytes::copy_from_slice(key) };
        Ok(LockClient::new(self.channel.clone()).unlock(request).await?.into_inner())
    }

    fn election(&self) -> ElectionClient<Channel> {
        ElectionClient::new(self.channel.clone())
    }

    async fn campaign(&self, name: &str, lease: i64, value: &str) -> CampaignResult {
        let request = epb::CampaignRequest { name: bytes(name), lease, value: bytes(value) };
        Ok(self.election().campaign(request).await?.into_inner())
    }

    fn start_campaign(
        &self,
        name: &'static str,
        lease: i64,
        value: &'static str,
    ) -> Waiting<epb::CampaignResponse> {
        let client = self.clone();
        tokio::spawn(async move { client.campaign(name, lease, value).await })
    }

    async fn proclaim(&self, leader: epb::LeaderKey, value: &str) -> Result<i64, Status> {
        let request = epb::ProclaimRequest { leader: Some(leader), value: bytes(value) };
        let answer = self.election().proclaim(request).await?.into_inner();
        Ok(answer.header.expect("a header").revision)
    }

    async fn resign(&self, leader: epb::LeaderKey) -> Result<i64, Status> {
        let request = epb::ResignRequest { leader: Some(leader) };
        let answer = self.election().resign(request).await?.into_inner();
        Ok(answer.header.expect("a header").revision)
    }

    /// The leader's key and value, and the revision of the answer.
    async fn leader(&self, name: &str) -> Result<(String, String, i64), Status> {
        let request = epb::LeaderRequest { name: bytes(name) };
        Ok(leader_in(self.election().leader(request).await?.into_inner()))
    }
}

type CampaignResult = Result<epb::CampaignResponse, Status>;

fn start_one() -> (Cluster, MemberClient) {
    let cluster = Cluster::start_steady(1, &[]);
    let client = MemberClient::of(&cluster, 0);
    (cluster, client)
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn leader_in(answer: epb::LeaderResponse) -> (String, String, i64) {
    let kv = answer.kv.expect("a leader");
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    (text(&kv.key), text(&kv.value), answer.header.expect("a header").revision)
}

fn revision(header: Option<pb::ResponseHeader>) -> i64 {
    let header = header.expect("a header");
    assert!(header.cluster_id != 0 && header.member_id != 0 && header.raft_term != 0, "{header:?}");
    header.revision
}

async fn outcome<T>(waiting: Waiting<T>) -> Result<T, Status> {
    in_time("an answer", waiting).await.expect("no panic")
}

async fn assert_waits<T>(waiting: &Waiting<T>) {
    let_pass_async(QUIET).await;
    assert!(!waiting.is_finished(), "it should wait");
}

fn assert_unknown<T: std::fmt::Debug>(result: Result<T, Status>, text: &str) {
    let status = result.expect_err(text);
    assert_eq!((status.code(), status.message()), (Code::Unknown, text));
}

/// Many clients at all members contend for a lock: only one holds it at a time, in order of
/// arrival.
async fn contend(cluster: &Cluster) {
    let contenders = 40;
    let clients: Vec<MemberClient> =
        (0..cluster.members.len()).map(|n| MemberClient::of(cluster, n)).collect();
    let (grants, mut granted) = tokio::sync::mpsc::channel(contenders);
    let mut keys = Vec::new();
    for number in 0..contenders {
        let client = clients[number % clients.len()].clone();
        let lease = client.lease().await;
        keys.push(format!("fifo/{lease:x}"));
        let grants = grants.clone();
        let locking = client.clone();
        tokio::spawn(async move {
            let held = locking.lock("fifo", lease).await.expect("a lock");
            grants.send((number, locking, held)).await.expect("the test listens");
        });
        assert_eq!(client.wait_for_queue("fifo", number + 1).await, keys);
    }
    let mut last = 0;
    for (expected, key) in keys.iter().enumerate() {
        let grant = in_time("a grant", granted.recv()).await.expect("a contender");
        let (number, client, held) = grant;
        assert_eq!((number, &held.key[..]), (expected, key.as_bytes()));
        let reached = revision(held.header);
        assert!(reached > last, "granted as of {reached}, after {last}");
        last = reached;
        if expected % 8 == 0 {
            let_pass_async(QUIET).await;
        }
        assert!(granted.try_recv().is_err(), "two hold the lock");
        let unlocked = client.unlock(&held.key).await.expect("an unlock");
        assert!(revision(unlocked.header) > reached);
    }
    assert_eq!(clients[0].queue("fifo").await.0, Vec::<String>::new());
}

#[test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_is_exclusive_and_granted_in_order() {
    contend(&Cluster::start(1)).await;
}

#[test(flavor = "multi_thread", worker_threads = 2)]
#[release_tier(covered_by = "sim-tests/src/oracle/locks.rs")]
async fn lock_is_exclusive_across_three_members() {
    contend(&Cluster::start_steady(3, &[])).await;
}

#[test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_calls_return_expected_responses() {
    let (_cluster, client) = start_one();
    let lease = client.lease().await;
    let held = client.lock("a", lease).await.expect("a lock");
    assert_eq!(held.key, format!("a/{lease:x}"));
    assert_eq!(revision(held.header), client.queue("a").await.1);
    // A repeated lock returns the current revision.
    let now = client.put("other", "x").await;
    let again = client.lock("a", lease).await.expect("a lock");
    assert_eq!((again.key, revision(again.header)), (held.key.clone(), now));
    // The header of a client that waited has the current revision, too.
    let second = client.lease().await;
    let waiting = client.start_lock("a", second);
    client.wait_for_queue("a", 2).await;
    assert_waits(&waiting).await;
    client.put("other", "y").await;
    let unlocked = revision(client.unlock(&held.key).await.expect("an unlock").header);
    let next = outcome(waiting).await.expect("a lock");
    assert_eq!((next.key, revision(next.header)), (bytes(&format!("a/{second:x}")), unlocked));
    // Unlocking a missing key succeeds.
    let nothing = client.unlock(b"a/nothing").await.expect("an unlock");
    assert_eq!(revision(nothing.header), unlocked);

    assert_unknown(client.unlock(b"").await, "etcdserver: key is not provided");
    let absent = "etcdserver: requested lease not found";
    assert_unknown(client.lock("a", 0x5eed).await, absent);
    assert_unknown(client.lock("a", -1).await, absent);
    assert_eq!(client.queue("a").await.0.len(), 1);
}

#[test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_without_lease_gets_one() {
    let (_cluster, client) = start_one();
    let held = client.lock("a", 0).await.expect("a lock");
    let digits = std::str::from_utf8(&held.key[2..]).expect("hex");
    let id = i64::from_str_radix(digits, 16).expect("hex");
    let request = pb::LeaseTimeToLiveRequest { id, keys: true };
    let lease = LeaseClient::new(client.channel.clone()).lease_time_to_live(request).await;
    let lease = lease.expect("a lease").into_inner();
    assert_eq!((lease.granted_ttl, lease.keys), (60, vec![held.key]));

    let led = client.campaign("e", 0, "v").await.expect("an election");
    let leader = led.leader.expect("a leader");
    assert_eq!(leader.key, format!("e/{:x}", leader.lease));
    // A proclamation without a lease moves the key to a new lease.
    let nobody = epb::LeaderKey { lease: 0, ..leader.clone() };
    client.proclaim(nobody, "w").await.expect("a proclamation");
    client.revoke(leader.lease).await;
    assert_eq!(client.leader("e").await.expect("a leader").1, "w");
}

#[test(flavor = "multi_thread", worker_threads = 2)]
#[release_tier(
    covered_by = "core/tests/scripts/concurrency/a_lease_that_ends_hands_the_lock_on.txt"
)]
async fn expired_lease_passes_lock_on() {
    const TTL: u64 = 5;
    let cluster = Cluster::start_with(3, &Options::calm(&[]));
    let clients = [0, 1].map(|n| MemberClient::of(&cluster, n));
    let second = clients[1].lease().await;
    let granted = Stopwatch::start();
    let first = clients[0].grant(TTL as i64).await;
    // This lock fails only if the lease has ended already, which the stopwatch checks as well.
    clients[0].lock("a", first).await.ok();
    let held = outcome(clients[1].start_lock("a", second)).await.expect("a lock");
    granted.assert_at_least(Duration::from_secs(TTL), "the lock was passed on");
    assert_eq!(held.key, format!("a/{second:x}"));
}

#[test(flavor = "multi_thread", worker_threads = 2)]
async fn waiter_whose_lease_ended_gets_an_error() {
    let (_cluster, client) = start_one();
    if client.version().await.starts_with("3.4.") {
        ignore("etcd 3.4 grants the lock although the lease has expired");
    }
    let first = client.lease().await;
    let second = client.lease().await;
    let held = client.lock("a", first).await.expect("a lock");
    let waiting = client.start_lock("a", second);
    client.wait_for_queue("a", 2).await;
    client.revoke(second).await;
    client.unlock(&held.key).await.expect("an unlock");
    assert_unknown(outcome(waiting).await, "mutex: session is expired");
}

#[test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelled_waiter_leaves_no_key() {
    let cluster = Cluster::start_steady(3, &[]);
    let clients = [0, 1, 2].map(|n| MemberClient::of(&cluster, n));
    let mut leases = Vec::new();
    for client in &clients {
        leases.push(client.lease().await);
    }
    clients[0].lock("a", leases[0]).await.expect("a lock");
    let second = clients[1].start_lock("a", leases[1]);
    clients[1].wait_for_queue("a", 2).await;
    let third = clients[2].start_lock("a", leases[2]);
    clients[2].wait_for_queue("a", 3).await;
    second.abort();
    let left = clients[0].wait_for_queue("a", 2).await;
    assert_eq!(left, [format!("a/{:x}", leases[0]), format!("a/{:x}", leases[2])]);
    // The end of a waiter does not release the lock.
    assert_waits(&third).await;
    clients[0].unlock(left[0].as_bytes()).await.expect("an unlock");
    outcome(third).await.expect("a lock");

    clients[0].campaign("e", leases[0], "v").await.expect("an election");
    let candidate = clients[1].start_campaign("e", leases[1], "w");
    clients[1].wait_for_queue("e", 2).await;
    candidate.abort();
    assert_eq!(clients[0].wait_for_queue("e", 1).await, [format!("e/{:x}", leases[0])]);
}

#[test(flavor = "multi_thread", worker_threads = 2)]
#[release_tier(covered_by = "sim-tests/src/oracle/locks.rs")]
async fn waiter_survives_death_of_leader() {
    let mut cluster = Cluster::start_with(3, &Options::calm(&[]));
    let leader = tokio::task::block_in_place(|| leader_of(&cluster));
    let clients = [1, 2].map(|n| MemberClient::of(&cluster, (leader + n) % 3));
    let leases = [clients[0].lease().await, clients[1].lease().await];
    let held = clients[0].lock("a", leases[0]).await.expect("a lock");
    let waiting = clients[1].start_lock("a", leases[1]);
    clients[1].wait_for_queue("a", 2).await;
    let led = clients[0].campaign("e", leases[0], "v").await.expect("an election");
    let candidate = clients[1].start_campaign("e", leases[1], "w");
    clients[1].wait_for_queue("e", 2).await;
    // Both have found their predecessor, and wait.
    assert_waits(&waiting).await;
    assert_waits(&candidate).await;

    cluster.members[leader].kill();
    wait_for_async("a new leader", async || clients[0].unlock(&held.key).await.is_ok()).await;
    assert_eq!(outcome(waiting).await.expect("a lock").key, format!("a/{:x}", leases[1]));
    assert!(!candidate.is_finished());
    clients[0].revoke(led.leader.expect("a leader").lease).await;
    let next = outcome(candidate).await.expect("an election").leader.expect("a leader");
    assert_eq!(clients[0].leader("e").await.expect("a leader").1, "w");
    clients[1].proclaim(next, "x").await.expect("a proclamation");
}

#[test(flavor = "multi_thread", worker_threads = 2)]
async fn election_calls_return_expected_responses() {
    let (_cluster, client) = start_one();
    assert_unknown(client.leader("e").await, "election: no leader");
    let first = client.lease().await;
    let second = client.lease().await;
    let led = client.campaign("e", first, "v1").await.expect("an election");
    let entered = revision(led.header);
    let leader = led.leader.expect("a leader");
    let key = format!("e/{first:x}");
    assert_eq!(leader.key, key);
    assert_eq!((&leader.name[..], leader.rev, leader.lease), (b"e".as_slice(), entered, first));
    assert_eq!(client.leader("e").await.expect("a leader"), (key.clone(), "v1".into(), entered));

    // A repeated campaign sets the new value, but the header has an older revision.
    let again = client.campaign("e", first, "v2").await.expect("an election");
    assert_eq!(revision(again.header), entered);
    assert_eq!(again.leader, Some(leader.clone()));
    let now = entered + 1;
    assert_eq!(client.leader("e").await.expect("a leader"), (key.clone(), "v2".into(), now));
    assert_eq!(client.proclaim(leader.clone(), "v3").await.expect("a proclamation"), now + 1);

    // A candidate that waited gets the header of its entry.
    let waiting = client.start_campaign("e", second, "w1");
    client.wait_for_queue("e", 2).await;
    assert_waits(&waiting).await;
    let wrong_key = epb::LeaderKey { rev: leader.rev + 1, ..leader.clone() };
    assert_unknown(client.proclaim(wrong_key.clone(), "x").await, "election: not leader");
    assert_eq!(client.resign(wrong_key).await.expect("no word of it"), now + 2);
    assert!(!waiting.is_finished());
    assert_eq!(client.resign(leader.clone()).await.expect("a resignation"), now + 3);
    let next = outcome(waiting).await.expect("an election");
    assert_eq!((revision(next.header), next.leader.expect("a leader").rev), (now + 2, now + 2));
    assert_unknown(client.proclaim(leader, "x").await, "election: not leader");

    let missing = "\"leader\" field must be provided";
    let proclaim = epb::ProclaimRequest { leader: None, value: Bytes::new() };
    assert_unknown(client.election().proclaim(proclaim).await, missing);
    assert_unknown(client.election().resign(epb::ResignRequest { leader: None }).await, missing);
    let nameless = epb::LeaderKey { lease: second, ..epb::LeaderKey::default() };
    assert_unknown(client.proclaim(nameless.clone(), "x").await, "etcdserver: key is not provided");
    assert_unknown(client.resign(nameless).await, "etcdserver: key is not provided");
    assert_unknown(
        client.campaign("e", 0x5eed, "x").await,
        "etcdserver: requested lease not found",
    );
}

#[test(flavor = "multi_thread", worker_threads = 2)]
async fn candidate_whose_lease_ended_never_leads() {
    if !is_quorate() {
        ignore("etcd elects the candidate although its lease has expired");
    }
    let (_cluster, client) = start_one();
    let first = client.lease().await;
    let second = client.lease().await;
    let led = client.campaign("e", first, "v").await.expect("an election");
    let waiting = client.start_campaign("e", second, "w");
    client.wait_for_queue("e", 2).await;
    client.revoke(second).await;
    client.resign(led.leader.expect("a leader")).await.expect("a resignation");
    assert_unknown(outcome(waiting).await, "election: not leader");
}

#[test(flavor = "multi_thread", worker_threads = 2)]
#[release_tier(covered_by = "sim-tests/src/oracle/locks.rs")]
async fn observer_sees_every_leader() {
    let mut cluster = Cluster::start_with(3, &Options::calm(&[]));
    let leading = tokio::task::block_in_place(|| leader_of(&cluster));
    let clients = [1, 2].map(|n| MemberClient::of(&cluster, (leading + n) % 3));
    let (news, mut seen) = tokio::sync::mpsc::channel(16);
    let observing = clients[1].clone();
    // The stream's headers arrive with the first message.
    tokio::spawn(async move {
        let request = epb::LeaderRequest { name: bytes("e") };
        let mut stream =
            observing.election().observe(request).await.expect("a stream").into_inner();
        while let Ok(answer) = stream.message().await {
            news.send(answer.map(leader_in)).await.expect("the test listens");
        }
    });
    let mut next = async || in_time("news", seen.recv()).await.flatten();
    // The observer has to wait for a leader, unless it begins late.
    let_pass_async(QUIET).await;

    let first = clients[0].lease().await;
    let second = clients[0].lease().await;
    let a = format!("e/{first:x}");
    let b = format!("e/{second:x}");
    let led = clients[0].campaign("e", first, "v1").await.expect("an election");
    let entered = revision(led.header);
    let leader = led.leader.expect("a leader");
    assert_eq!(next().await, Some((a.clone(), "v1".into(), entered)));
    let waiting = clients[1].start_campaign("e", second, "w1");
    clients[0].wait_for_queue("e", 2).await;
    assert_waits(&waiting).await;
    let proclaimed = clients[0].proclaim(leader.clone(), "v2").await.expect("a proclamation");
    assert_eq!(next().await, Some((a.clone(), "v2".into(), proclaimed)));

    cluster.members[leading].kill();
    wait_for_async("a new leader", async || {
        clients[0].proclaim(leader.clone(), "v3").await.is_ok()
    })
    .await;
    // A proclamation without an answer may still have been made.
    let mut after = next().await.expect("a leader");
    let resigned = clients[0].resign(leader).await.expect("a resignation");
    while after.0 == a {
        assert_eq!(after.1, "v3");
        after = next().await.expect("a leader");
    }
    assert_eq!((&after.0, &after.1[..]), (&b, "w1"));
    assert!(after.2 >= resigned);
    outcome(waiting).await.expect("an election");
}
