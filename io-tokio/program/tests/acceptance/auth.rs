//! Users, roles and permissions, with etcdctl and with direct calls.

use bytes::Bytes;
use quorate_proto::authpb::UserAddOptions;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::auth_client::AuthClient;
use quorate_proto::etcdserverpb::watch_client::WatchClient;
use tonic::{Code, Request, Status, Streaming};

use crate::support::api::{Api, creating};
use crate::support::ctl::Ctl;
use crate::support::{self, Cluster, Member, Options, assert_eventually};

const ROOT: &str = "--user=root:rpw";
const ALICE: &str = "--user=alice:apw";
const CHEAP_HASHES: &str = "--bcrypt-cost=4";

fn start(size: usize) -> Cluster {
    Cluster::start_steady(size, &[CHEAP_HASHES])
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

#[track_caller]
fn assert_contains(output: &str, text: &str) {
    assert!(output.contains(text), "{output}");
}

fn refused(ctl: &Ctl, args: &[&str]) {
    assert_contains(&ctl.fail(args), "etcdserver: permission denied");
}

#[test]
fn permissions_are_checked_once_auth_is_enabled() {
    let sizes: &[usize] = if support::is_quick() { &[1] } else { &[1, 3] };
    for &size in sizes {
        let cluster = start(size);
        let ctl = Ctl::find(&cluster);
        set_up(&ctl);
        assert_contains(&ctl.fail(&["get", "shared"]), "etcdserver: user name is empty");
        for user in ["--user=alice:no", "--user=bob:apw"] {
            let error = "etcdserver: authentication failed, invalid user ID or password";
            assert_contains(&ctl.fail(&["get", "shared", user]), error);
        }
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
        assert_contains(&ctl.run(&["user", "get", "alice", ALICE]), "Roles: app");
        assert_contains(&ctl.run(&["role", "get", "app", ALICE]), "[a/, a0)");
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
        assert_contains(&txn(body).expect_err("not hers"), "etcdserver: permission denied");
    }
}

#[test]
#[release_tier(covered_by = "auth_table::scenarios::auth_scenarios_match_etcd")]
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
        assert_contains(&ctl.fail(args), words);
    }
    ctl.run(&["role", "revoke-permission", "app", "shared", ROOT]);
    refused(&ctl, &["get", "shared", ALICE]);
    ctl.run(&["role", "grant-permission", "app", "write", "shared", ROOT]);
    refused(&ctl, &["get", "shared", ALICE]);
    ctl.run(&["put", "shared", "2", ALICE]);
    ctl.run_with_input(&["user", "passwd", "alice", "--interactive=false", ROOT], "new\n");
    assert_contains(&ctl.fail(&["get", "a/1", ALICE]), "authentication failed");
    ctl.run(&["get", "a/1", "--user=alice:new"]);
    ctl.run(&["role", "delete", "app", ROOT]);
    refused(&ctl, &["get", "a/1", "--user=alice:new"]);
    ctl.run(&["auth", "disable", ROOT]);
    assert_eq!(ctl.run(&["get", "shared", "--print-value-only"]), "2\n");
}

#[test]
#[release_tier(covered_by = "sim-tests/src/oracle/auth/mod.rs")]
fn auth_survives_restart_and_reaches_member_that_was_down() {
    let mut cluster = Cluster::start_with(3, &Options::calm(&[CHEAP_HASHES]));
    let ctl = Ctl::find(&cluster);
    cluster.members[2].kill();
    set_up(&ctl.at(cluster.members[0].url()));
    cluster.members[2].start();
    let late = ctl.at(cluster.members[2].url());
    let read = || late.output(&["get", "shared", "--print-value-only", ALICE]).stdout;
    assert_eventually(&b"1\n".to_vec(), read);
    assert_contains(&late.fail(&["get", "shared"]), "user name is empty");
    cluster.kill_all();
    cluster.start_all();
    refused(&ctl, &["get", "other", ALICE]);
    ctl.run(&["put", "a/2", "y", ALICE]);
}

/// A client that sends a token.
struct Caller {
    apis: Vec<Api>,
    token: String,
}

impl Caller {
    fn log_in(cluster: &Cluster, name: &str, password: &str) -> Self {
        let nobody = Self::nobody(cluster);
        let request = pb::AuthenticateRequest { name: name.into(), password: password.into() };
        let api = &nobody.apis[0];
        let answer = api.wait(AuthClient::new(api.channel()).authenticate(request));
        Self { token: answer.expect("the right password").into_inner().token, ..nobody }
    }

    /// A client without a token.
    fn nobody(cluster: &Cluster) -> Self {
        Self { apis: cluster.members.iter().map(Member::api).collect(), token: String::new() }
    }

    fn call<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if !self.token.is_empty() {
            let token = self.token.parse().expect("letters and numbers");
            request.metadata_mut().insert("token", token);
        }
        request
    }

    fn put(&self, member: usize, request: pb::PutRequest) -> Result<pb::PutResponse, Status> {
        let api = &self.apis[member];
        api.answer(api.kv().put(self.call(request)))
    }
}

fn put(key: &'static str, lease: i64) -> pb::PutRequest {
    pb::PutRequest { key: Bytes::from_static(key.as_bytes()), lease, ..Default::default() }
}

#[test]
#[release_tier(covered_by = "sim-tests/src/oracle/auth/mod.rs")]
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
    let wrong = Caller { token: "nonsense".into(), ..Caller::nobody(&cluster) };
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
    let mut leases = root.apis[0].leases();
    let grant = pb::LeaseGrantRequest { ttl: 3_600, id: 7 };
    let nobody = root.apis[0].wait(leases.lease_grant(grant)).expect_err("without a token");
    assert_eq!(nobody.message(), "etcdserver: user name is empty");
    root.apis[0].wait(leases.lease_grant(alice.call(grant))).expect("anybody known may");
    alice.put(0, put("a/k", 7)).expect("her key");
    root.put(0, put("other", 7)).expect("root's key");
    let denied = |status: Status| assert_eq!(status.code(), Code::PermissionDenied, "{status}");
    denied(alice.put(0, put("a/l", 7)).expect_err("a lease she could not end"));
    let revoke = pb::LeaseRevokeRequest { id: 7 };
    denied(root.apis[0].wait(leases.lease_revoke(alice.call(revoke))).expect_err("not hers"));
    let ask = pb::LeaseTimeToLiveRequest { id: 7, keys: true };
    let told = root.apis[0].wait(leases.lease_time_to_live(alice.call(ask)));
    denied(told.expect_err("keys she may not see"));
    root.apis[0].wait(leases.lease_revoke(root.call(revoke))).expect("root may");
}

/// etcd's error for a watch without permission.
const DENIED: &str = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";

/// A watch stream, as its client sees it.
struct Watching<'a> {
    api: &'a Api,
    answers: Streaming<pb::WatchResponse>,
}

impl<'a> Watching<'a> {
    /// Opens a stream on a member, with a watch of each key.
    fn start(caller: &'a Caller, member: usize, keys: &[&'static str]) -> Self {
        let create =
            |key: &&'static str| pb::WatchCreateRequest { key: (*key).into(), ..<_>::default() };
        let api = &caller.apis[member];
        let call = caller.call(creating(keys.iter().map(create).collect()));
        let answers = api.wait(WatchClient::new(api.channel()).watch(call)).expect("a stream");
        Self { api, answers: answers.into_inner() }
    }

    fn next(&mut self) -> pb::WatchResponse {
        self.api.wait(self.answers.message()).expect("an answer").expect("the stream goes on")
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
#[release_tier(covered_by = "core/tests/scripts/watch/a_watch_ends_with_its_users_rights.txt")]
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
    let api = &nobody.apis[0];
    api.put_each((0..200).map(|number| (format!("large/{number}"), vec![7; 100_000])));
    let mut watching = Watching::start(&nobody, 0, &["shared"]);
    assert!(watching.next().created);
    let snapshot = api.wait(api.maintenance().snapshot(pb::SnapshotRequest {}));
    let mut snapshot = snapshot.expect("a stream").into_inner();
    set_up(&ctl);
    let end = "rpc error: code = InvalidArgument desc = etcdserver: user name is empty";
    // The watch had reported the previous put.
    assert_eq!(watching.next().events.len(), 1);
    assert_eq!(watching.next_end(), (0, end.to_owned()));
    let refused = loop {
        match api.wait(snapshot.message()) {
            Ok(message) => assert!(message.is_some(), "all of the data was sent"),
            Err(status) => break status,
        }
    };
    assert_eq!(refused.message(), "etcdserver: user name is empty");
}

#[test]
fn signed_token_expires_when_permissions_change() {
    let dir = tempfile::TempDir::new().expect("a directory");
    let secret = dir.path().join("secret");
    std::fs::write(&secret, "thirty-two bytes of no importance").expect("room");
    let token = format!("--auth-token=jwt,sign-method=HS256,priv-key={}", secret.display());
    let cluster = Cluster::start_steady(1, &[CHEAP_HASHES, &token]);
    let ctl = Ctl::find(&cluster);
    set_up(&ctl);
    let root = Caller::log_in(&cluster, "root", "rpw");
    let add = |name: &str| {
        let options = Some(UserAddOptions { no_password: true });
        let add = pb::AuthUserAddRequest { name: name.to_owned(), options, ..Default::default() };
        let mut auth = AuthClient::new(root.apis[0].channel());
        root.apis[0].wait(auth.user_add(root.call(add)))
    };
    add("bob").expect("root may");
    let refused = add("carol").expect_err("its token is older than bob");
    assert_eq!(refused.message(), "etcdserver: revision of auth store is old");
    let grant = pb::LeaseGrantRequest { ttl: 3_600, id: 7 };
    let mut leases = root.apis[0].leases();
    let refused = root.apis[0].wait(leases.lease_grant(root.call(grant)));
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
            assert_contains(
                &ctl.fail(&[add, &[&"n".repeat(bytes)]].concat()),
                "request is too large",
            );
        }
    }
    let saved = cluster.members[0].api().snapshot_bytes();
    assert!(saved.expect("a snapshot") > 4 * 32_768);
}
