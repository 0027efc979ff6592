//! Users, roles and permissions, with etcdctl and with direct calls.

use std::time::Duration;

use bytes::Bytes;
use quorate_proto::authpb::UserAddOptions;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::auth_client::AuthClient;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_proto::etcdserverpb::watch_client::WatchClient;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use tokio::runtime::Runtime;
use tokio::sync::mpsc::Sender;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Request, Status, Streaming};

use crate::support::ctl::Ctl;
use crate::support::{self, Cluster, DEADLINE, Options, assert_eventually};

const ROOT: &str = "--user=root:rpw";
const ALICE: &str = "--user=alice:apw";

/// Members with cheap password hashes: etcdctl gives up if a login takes two seconds.
fn start(size: usize) -> Cluster {
    Cluster::start_with(size, &Options { flags: vec!["--bcrypt-cost=4".to_owned()] })
}

/// Creates root and alice, who has all permissions below `a/` and may read `shared`.
fn set_up(ctl: &Ctl) {
    ctl.run(&["user", "add", "root:rpw"]);
    ctl.run(&["role", "add", "root"]);
    ctl.run(&["user", "grant-role", "root", "root"]);
    ctl.run(&["user", "add", "alice:apw"]);
    ctl.run(&["role", "add", "app"]);
    ctl.run(&["role", "grant-permission", "app", "readwrite", "--prefix=true", "a/"]);
    ctl.run(&["role", "grant-permission", "app", "read", "shared"]);
    ctl.run(&["user", "grant-role", "alice", "app"]);
    ctl.run(&["put", "shared", "1"]);
    ctl.run(&["put", "other", "1"]);
    ctl.run(&["auth", "enable"]);
}

fn says(said: &str, words: &str) {
    assert!(said.contains(words), "{said}");
}

fn refused(ctl: &Ctl, args: &[&str]) {
    says(&ctl.fail(args), "etcdserver: permission denied");
}

#[test]
fn permissions_are_checked_once_auth_is_enabled() {
    for size in [1, 3] {
        let cluster = start(size);
        let ctl = Ctl::find(&cluster);
        set_up(&ctl);
        says(&ctl.fail(&["get", "shared"]), "etcdserver: user name is empty");
        says(
            &ctl.fail(&["get", "shared", "--user=alice:no"]),
            "etcdserver: authentication failed, invalid user ID or password",
        );
        says(
            &ctl.fail(&["get", "shared", "--user=bob:apw"]),
            "etcdserver: authentication failed, invalid user ID or password",
        );
        ctl.run(&["put", "a/1", "x", ALICE]);
        assert_eq!(ctl.run(&["get", "a/1", ALICE]), "a/1\nx\n");
        assert_eq!(ctl.run(&["get", "--prefix", "a/", "--keys-only", ALICE]), "a/1\n\n");
        assert_eq!(ctl.run(&["get", "shared", ALICE, "--consistency=s"]), "shared\n1\n");
        refused(&ctl, &["put", "shared", "2", ALICE]);
        refused(&ctl, &["get", "other", ALICE]);
        refused(&ctl, &["get", "--prefix", "", ALICE]);
        refused(&ctl, &["get", "a/", "b", ALICE]);
        refused(&ctl, &["del", "other", ALICE]);
        refused(&ctl, &["del", "a/", "b", ALICE]);
        refused(&ctl, &["compaction", "2", ALICE]);
        refused(&ctl, &["user", "list", ALICE]);
        refused(&ctl, &["member", "add", "m9", "--peer-urls=http://127.0.0.1:1", ALICE]);
        assert_eq!(ctl.run(&["get", "other", ROOT]), "other\n1\n");
        assert_eq!(ctl.run(&["user", "list", ROOT]), "alice\nroot\n");
        says(&ctl.run(&["user", "get", "alice", ALICE]), "Roles: app");
        says(&ctl.run(&["role", "get", "app", ALICE]), "[a/, a0)");
        refused(&ctl, &["role", "get", "root", ALICE]);
        ctl.run(&["member", "list", ALICE]);
    }
}

#[test]
fn transaction_needs_permission_for_all_operations() {
    let cluster = start(1);
    let ctl = Ctl::find(&cluster);
    set_up(&ctl);
    let txn = |body: &str| ctl.try_with_input(&["txn", ALICE], body);
    assert_eq!(txn("\nput a/k v\n\n\n").expect("hers"), "SUCCESS\n\nOK\n");
    // Both branches and the compares need permissions.
    let bodies = [
        "value(\"other\") = \"1\"\n\nput a/k v\n\n\n",
        "\nput a/k v\n\nput other v\n\n",
        "\nget a/k\n\nget other\n\n",
    ];
    for body in bodies {
        says(&txn(body).expect_err("not hers"), "etcdserver: permission denied");
    }
}

#[test]
fn users_and_roles_change_while_auth_is_on() {
    let cluster = start(3);
    let ctl = Ctl::find(&cluster);
    set_up(&ctl);
    let cases: [(&[&str], &str); 9] = [
        (&["user", "add", "alice:x", ROOT], "etcdserver: user name already exists"),
        (&["user", "delete", "bob", ROOT], "etcdserver: user name not found"),
        (&["user", "grant-role", "alice", "no", ROOT], "etcdserver: role name not found"),
        (&["user", "revoke-role", "alice", "root", ROOT], "etcdserver: role is not granted"),
        (&["role", "add", "app", ROOT], "etcdserver: role name already exists"),
        (&["role", "delete", "no", ROOT], "etcdserver: role name not found"),
        (
            &["role", "revoke-permission", "app", "zz", ROOT],
            "etcdserver: permission is not granted",
        ),
        (&["user", "delete", "root", ROOT], "etcdserver: invalid auth management"),
        (&["user", "revoke-role", "root", "root", ROOT], "etcdserver: invalid auth management"),
    ];
    for (args, words) in cases {
        says(&ctl.fail(args), words);
    }
    ctl.run(&["role", "revoke-permission", "app", "shared", ROOT]);
    refused(&ctl, &["get", "shared", ALICE]);
    ctl.run(&["role", "grant-permission", "app", "write", "shared", ROOT]);
    refused(&ctl, &["get", "shared", ALICE]);
    ctl.run(&["put", "shared", "2", ALICE]);
    ctl.run_with_input(&["user", "passwd", "alice", "--interactive=false", ROOT], "new\n");
    says(&ctl.fail(&["get", "a/1", ALICE]), "authentication failed");
    ctl.run(&["get", "a/1", "--user=alice:new"]);
    ctl.run(&["role", "delete", "app", ROOT]);
    refused(&ctl, &["get", "a/1", "--user=alice:new"]);
    ctl.run(&["auth", "disable", ROOT]);
    assert_eq!(ctl.run(&["get", "shared", "--print-value-only"]), "2\n");
}

#[test]
fn auth_survives_restart_and_reaches_member_that_was_down() {
    let mut cluster = start(3);
    let ctl = Ctl::find(&cluster);
    cluster.members[0].kill();
    let two = ctl.at(format!("{},{}", cluster.members[1].url(), cluster.members[2].url()));
    set_up(&two);
    cluster.members[0].start();
    let late = ctl.at(cluster.members[0].url());
    let read = || late.output(&["get", "shared", "--print-value-only", ALICE]).stdout;
    assert_eventually(&b"1\n".to_vec(), read);
    says(&late.fail(&["get", "shared"]), "user name is empty");
    for member in &mut cluster.members {
        member.kill();
    }
    for member in &mut cluster.members {
        member.spawn();
    }
    for member in &mut cluster.members {
        member.wait_until_ready();
    }
    refused(&ctl, &["get", "other", ALICE]);
    ctl.run(&["put", "a/2", "y", ALICE]);
}

/// A client that sends a token.
struct Caller {
    runtime: Runtime,
    channels: Vec<Channel>,
    token: String,
}

impl Caller {
    fn log_in(cluster: &Cluster, name: &str, password: &str) -> Self {
        let runtime = Runtime::new().expect("a runtime");
        let channels: Vec<Channel> = runtime.block_on(async {
            cluster.members.iter().map(|member| support::api::channel(member.client)).collect()
        });
        let ask = pb::AuthenticateRequest { name: name.into(), password: password.into() };
        let mut auth = AuthClient::new(channels[0].clone());
        let answer = runtime.block_on(auth.authenticate(ask)).expect("the right password");
        Self { runtime, channels, token: answer.into_inner().token }
    }

    /// A client without a token.
    fn nobody(cluster: &Cluster) -> Self {
        let runtime = Runtime::new().expect("a runtime");
        let channel = runtime.block_on(async { support::api::channel(cluster.members[0].client) });
        Self { runtime, channels: vec![channel], token: String::new() }
    }

    fn call<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if !self.token.is_empty() {
            let token = self.token.parse().expect("letters and numbers");
            request.metadata_mut().insert("token", token);
        }
        request
    }

    /// Starts to download a snapshot.
    fn download(&self) -> Streaming<pb::SnapshotResponse> {
        let mut client = MaintenanceClient::new(self.channels[0].clone());
        let call = client.snapshot(self.call(pb::SnapshotRequest {}));
        self.runtime.block_on(call).expect("a stream").into_inner()
    }

    fn put(&self, member: usize, request: pb::PutRequest) -> Result<pb::PutResponse, Status> {
        let mut kv = KvClient::new(self.channels[member].clone());
        Ok(self.runtime.block_on(kv.put(self.call(request)))?.into_inner())
    }
}

fn put(key: &'static str, lease: i64) -> pb::PutRequest {
    pb::PutRequest { key: Bytes::from_static(key.as_bytes()), lease, ..Default::default() }
}

fn put_new(number: usize) -> pb::PutRequest {
    pb::PutRequest { key: format!("large/{number}").into(), ..Default::default() }
}

#[test]
fn token_is_valid_on_every_member_until_its_user_changes() {
    let cluster = start(3);
    let ctl = Ctl::find(&cluster);
    set_up(&ctl);
    let alice = Caller::log_in(&cluster, "alice", "apw");
    let (letters, index) = alice.token.split_once('.').expect("a dot");
    assert!(letters.len() == 16 && index.parse::<u64>().is_ok(), "{}", alice.token);
    for member in 0..3 {
        alice.put(member, put("a/k", 0)).expect("her token");
    }
    let wrong = Caller { token: "nonsense".into(), ..Caller::log_in(&cluster, "alice", "apw") };
    let refused = wrong.put(1, put("a/k", 0)).expect_err("no token");
    assert_eq!(refused.code(), Code::Unauthenticated);
    assert_eq!(refused.message(), "etcdserver: invalid auth token");
    ctl.run_with_input(&["user", "passwd", "alice", "--interactive=false", ROOT], "new\n");
    assert_eventually(&Some(Code::Unauthenticated), || {
        alice.put(2, put("a/k", 0)).err().map(|status| status.code())
    });
}

#[test]
fn lease_with_keys_of_another_user_is_protected() {
    let cluster = start(1);
    let ctl = Ctl::find(&cluster);
    set_up(&ctl);
    let root = Caller::log_in(&cluster, "root", "rpw");
    let alice = Caller::log_in(&cluster, "alice", "apw");
    let mut leases = LeaseClient::new(root.channels[0].clone());
    let grant = pb::LeaseGrantRequest { ttl: 60, id: 7 };
    let nobody = root.runtime.block_on(leases.lease_grant(grant)).expect_err("without a token");
    assert_eq!(nobody.message(), "etcdserver: user name is empty");
    root.runtime.block_on(leases.lease_grant(alice.call(grant))).expect("anybody known may");
    alice.put(0, put("a/k", 7)).expect("her key");
    root.put(0, put("other", 7)).expect("root's key");
    let denied = |status: Status| assert_eq!(status.code(), Code::PermissionDenied, "{status}");
    denied(alice.put(0, put("a/l", 7)).expect_err("a lease she could not end"));
    let revoke = pb::LeaseRevokeRequest { id: 7 };
    denied(root.runtime.block_on(leases.lease_revoke(alice.call(revoke))).expect_err("not hers"));
    let ask = pb::LeaseTimeToLiveRequest { id: 7, keys: true };
    let told = root.runtime.block_on(leases.lease_time_to_live(alice.call(ask)));
    denied(told.expect_err("keys she may not see"));
    root.runtime.block_on(leases.lease_revoke(root.call(revoke))).expect("root may");
}

/// etcd's error for a watch without permission.
const DENIED: &str = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";

/// A watch stream, as its client sees it.
struct Watching<'a> {
    caller: &'a Caller,
    answers: Streaming<pb::WatchResponse>,
    /// Keeps the stream open.
    _requests: Sender<pb::WatchRequest>,
}

impl<'a> Watching<'a> {
    /// Opens a stream on a member, with a watch of each key.
    fn start(caller: &'a Caller, member: usize, keys: &[&'static str]) -> Self {
        let (requests, outgoing) = tokio::sync::mpsc::channel(keys.len());
        for key in keys {
            let create = pb::WatchCreateRequest { key: (*key).into(), ..Default::default() };
            let request_union = Some(RequestUnion::CreateRequest(create));
            requests.try_send(pb::WatchRequest { request_union }).expect("room");
        }
        let mut client = WatchClient::new(caller.channels[member].clone());
        let call = client.watch(caller.call(ReceiverStream::new(outgoing)));
        let answers = caller.runtime.block_on(call).expect("a stream").into_inner();
        Self { caller, answers, _requests: requests }
    }

    fn next(&mut self) -> pb::WatchResponse {
        let next = self
            .caller
            .runtime
            .block_on(async { tokio::time::timeout(DEADLINE, self.answers.message()).await });
        next.expect("an answer in time").expect("an answer").expect("the stream goes on")
    }

    /// The next watch that ends, and the reason.
    fn next_end(&mut self) -> (i64, String) {
        let end = self.next();
        assert!(end.canceled && !end.created && end.compact_revision == 0, "{end:?}");
        (end.watch_id, end.cancel_reason)
    }
}

#[test]
fn watch_without_read_permission_is_refused() {
    let cluster = start(1);
    let ctl = Ctl::find(&cluster);
    set_up(&ctl);
    let alice = Caller::log_in(&cluster, "alice", "apw");
    let mut watching = Watching::start(&alice, 0, &["other", "a/k"]);
    let first = watching.next();
    assert!(first.created && first.canceled, "{first:?}");
    assert_eq!((first.watch_id, first.cancel_reason.as_str()), (-1, DENIED));
    let second = watching.next();
    assert!(second.created && !second.canceled, "{second:?}");
}

#[test]
fn watch_ends_when_its_user_loses_permission() {
    let cluster = start(3);
    let ctl = Ctl::find(&cluster);
    set_up(&ctl);
    let alice = Caller::log_in(&cluster, "alice", "apw");
    let mut all: Vec<Watching<'_>> =
        (0..3).map(|member| Watching::start(&alice, member, &["shared", "a/k"])).collect();
    all.iter_mut().for_each(|one| assert!(one.next().created && one.next().created));
    // A change that revokes none of her permissions ends no watch.
    ctl.run(&["user", "add", "bob:bpw", ROOT]);
    ctl.run(&["role", "revoke-permission", "app", "shared", ROOT]);
    ctl.run(&["put", "shared", "secret", ROOT]);
    ctl.run(&["put", "a/k", "hers", ROOT]);
    for one in &mut all {
        assert_eq!(one.next_end(), (0, DENIED.to_owned()));
        let told = one.next();
        assert_eq!((told.watch_id, told.events.len()), (1, 1), "{told:?}");
    }
    ctl.run(&["user", "delete", "alice", ROOT]);
    all.iter_mut().for_each(|one| assert_eq!(one.next_end(), (1, DENIED.to_owned())));
}

#[test]
fn unauthenticated_streams_end_when_auth_is_enabled() {
    let cluster = start(1);
    let ctl = Ctl::find(&cluster);
    let nobody = Caller::nobody(&cluster);
    for number in 0..200 {
        nobody
            .put(0, pb::PutRequest { value: vec![7; 100_000].into(), ..put_new(number) })
            .unwrap();
    }
    let mut watching = Watching::start(&nobody, 0, &["shared"]);
    assert!(watching.next().created);
    let mut snapshot = nobody.download();
    set_up(&ctl);
    let end = "rpc error: code = InvalidArgument desc = etcdserver: user name is empty";
    // The watch had reported the previous put.
    assert_eq!(watching.next().events.len(), 1);
    assert_eq!(watching.next_end(), (0, end.to_owned()));
    let refused = nobody.runtime.block_on(async {
        loop {
            match snapshot.message().await {
                Ok(message) => assert!(message.is_some(), "all of the data was sent"),
                Err(status) => break status,
            }
        }
    });
    assert_eq!(refused.message(), "etcdserver: user name is empty");
}

#[test]
fn signed_token_expires_when_permissions_change() {
    let dir = tempfile::TempDir::new().expect("a directory");
    let secret = dir.path().join("secret");
    std::fs::write(&secret, "thirty-two bytes of no importance").expect("room");
    let token = format!("--auth-token=jwt,sign-method=HS256,priv-key={}", secret.display());
    let cluster =
        Cluster::start_with(1, &Options { flags: vec!["--bcrypt-cost=4".to_owned(), token] });
    let ctl = Ctl::find(&cluster);
    set_up(&ctl);
    let root = Caller::log_in(&cluster, "root", "rpw");
    let add = |name: &str| {
        let options = Some(UserAddOptions { no_password: true });
        let add = pb::AuthUserAddRequest { name: name.to_owned(), options, ..Default::default() };
        let mut auth = AuthClient::new(root.channels[0].clone());
        root.runtime.block_on(auth.user_add(root.call(add)))
    };
    add("bob").expect("root may");
    let refused = add("carol").expect_err("its token is older than bob");
    assert_eq!(refused.message(), "etcdserver: revision of auth store is old");
    let grant = pb::LeaseGrantRequest { ttl: 60, id: 7 };
    let mut leases = LeaseClient::new(root.channels[0].clone());
    let refused = root.runtime.block_on(leases.lease_grant(root.call(grant)));
    assert_eq!(refused.expect_err("likewise").code(), Code::InvalidArgument);
    assert_eq!(ctl.run(&["user", "list", ROOT]), "alice\nbob\nroot\n");
}

/// A name is the key of a row. etcd ends if it is too long for that.
#[test]
fn names_longer_than_a_snapshot_can_hold_are_refused() {
    support::require_quorate();
    let cluster = start(1);
    let ctl = Ctl::find(&cluster);
    for add in [&["role", "add"][..], &["user", "add", "--no-password"]] {
        ctl.run(&[add, &[&"n".repeat(32_768)]].concat());
        for bytes in [32_769, 65_536] {
            says(&ctl.fail(&[add, &[&"n".repeat(bytes)]].concat()), "request is too large");
        }
    }
    let saved = support::api::Api::new(cluster.members[0].client).snapshot_bytes();
    assert!(saved.expect("a snapshot") > 4 * 32_768);
}
