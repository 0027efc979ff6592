//! Every request that etcd writes to its log, with every combination of its options: while
//! authentication is off, then without a login, as a user with few permissions, and as root.
//!
//! Requests are built from bytes, so that they can have what no client library would send.

use std::net::TcpListener;

use bytes::Bytes;
use prost::Message as _;
use prost::encoding::{self, WireType, encode_key};
use quorate_io_tokio::grpc::AsBytes;
use quorate_proto::etcdserverpb::AuthenticateResponse;
use tonic::client::Grpc;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use crate::support::{Cluster, api, reference_etcd};

/// etcd's flags: deep transactions are allowed, and no entry leaves the log.
pub(super) const FLAGS: [&str; 3] =
    ["--max-txn-ops=1000", "--snapshot-count=1000000", "--unsafe-no-fsync"];
/// Transactions nested so deep.
const DEPTHS: [usize; 3] = [50, 129, 900];
/// Of so many combinations, one is sent once more with fields that etcd ignores.
const ODD_EVERY: usize = 5;
const LEASE: i64 = 7;

/// The encodings that a field or a message can have.
type Choices = Vec<Vec<u8>>;
/// Methods with a request for each.
type Calls = Vec<(&'static str, Vec<u8>)>;

fn field(number: u32, content: impl AsRef<[u8]>) -> Vec<u8> {
    let mut encoded = Vec::new();
    encoding::bytes::encode(number, &content.as_ref().to_vec(), &mut encoded);
    encoded
}

fn texts<T: AsRef<[u8]>>(number: u32, values: &[T]) -> Choices {
    values.iter().map(|value| field(number, value)).collect()
}

fn number(number: u32, value: i64) -> Vec<u8> {
    let mut encoded = Vec::new();
    encoding::int64::encode(number, &value, &mut encoded);
    encoded
}

fn numbers(field: u32, values: &[i64]) -> Choices {
    values.iter().map(|value| number(field, *value)).collect()
}

fn flag(field: u32) -> Choices {
    numbers(field, &[0, 1])
}

fn or_absent(choices: Choices) -> Choices {
    [vec![Vec::new()], choices].concat()
}

/// Fields that etcd 3.7 ignores and keeps: unknown ones, and known numbers with a wrong wire type.
fn ignored() -> Vec<u8> {
    let mut all = unknown();
    (1..=13).for_each(|number| encoding::fixed32::encode(number, &1, &mut all));
    all
}

/// Fields that no etcd knows: a number that Quorate uses, and deeply nested groups.
fn unknown() -> Vec<u8> {
    let mut all = number(10_000, 1);
    for kind in [WireType::StartGroup, WireType::EndGroup] {
        (0..120).for_each(|_| encode_key(15, kind, &mut all));
    }
    all
}

/// The messages with all combinations of these fields, and some with ignored fields as well.
fn message(fields: &[Choices]) -> Choices {
    let all = fields.iter().fold(vec![Vec::new()], |begun: Choices, choices| {
        let continued = |one: &Vec<u8>| -> Choices {
            choices.iter().map(|next| [&one[..], next].concat()).collect()
        };
        begun.iter().flat_map(continued).collect()
    });
    let odd = all.iter().rev().step_by(ODD_EVERY).map(|one| [one.clone(), ignored()].concat());
    odd.chain(all.iter().cloned()).collect()
}

fn calls(method: &'static str, fields: &[Choices]) -> Calls {
    message(fields).into_iter().map(|request| (method, request)).collect()
}

/// An operation that puts this key.
fn put(key: &str) -> Vec<u8> {
    field(2, field(1, key))
}

/// A transaction whose branches show in the keys.
fn nested(depth: usize) -> Vec<u8> {
    (0..depth).fold(field(2, put("a/deep")), |inner, level| {
        // The version of a key that does not exist is 0.
        let compare = [field(3, "a/none"), number(4, (level % 2) as i64)].concat();
        let (taken, other) = if level % 2 == 0 { (2, 3) } else { (3, 2) };
        let other = field(other, put(&format!("a/{level}")));
        [field(1, compare), field(taken, field(4, inner)), other].concat()
    })
}

fn key_calls() -> Calls {
    let keys = texts(1, &["", "a", "z"]);
    let leases = numbers(3, &[0, LEASE, 99]);
    let puts = [keys.clone(), texts(2, &["", "v"]), leases, flag(4), flag(5), flag(6)];
    let deletes = [keys, texts(2, &["", "0", "b", "\0"]), flag(3)];
    let filters = (10..=13).flat_map(|field| number(field, -1));
    let others = [number(3, -1), number(7, 1), filters.collect()].concat();
    let ranges = message(&[
        texts(1, &["a"]),
        texts(2, &["", "b"]),
        numbers(4, &[-1, 0, 1, i64::MAX]),
        numbers(5, &[0, 2, 9]),
        numbers(6, &[0, 4, 9]),
        flag(8),
        flag(9),
        or_absent(vec![others]),
    ]);
    let wanted = [4, 5, 6, 8].map(|field| number(field, 1));
    let compares = message(&[
        numbers(1, &[0, 1, 2, 3, 9]),
        numbers(2, &[0, 1, 2, 3, 4, 9]),
        texts(3, &["a", "a/none"]),
        or_absent([&wanted[..], &[field(7, "v")]].concat()),
        texts(64, &["", "b"]),
    ]);
    let ops = [texts(2, &message(&puts)), texts(3, &message(&deletes)), texts(1, &ranges)];
    let ops = message(&[or_absent(ops.concat())]);
    let [success, failure] = [(2, "a/yes"), (3, "a/no")].map(|(at, key)| texts(at, &[put(key)]));
    let written = || vec![("KV/Put", [field(1, "a"), field(2, "v")].concat())];
    [
        calls("KV/DeleteRange", &deletes),
        calls("KV/Put", &puts),
        // The put makes it an entry, and shows whether it was applied.
        ops.iter().map(|op| ("KV/Txn", [field(2, op), field(2, put("c"))].concat())).collect(),
        written(),
        calls("KV/Txn", &[texts(1, &compares), success, failure]),
        DEPTHS.map(|depth| ("KV/Txn", nested(depth))).into(),
    ]
    .concat()
}

fn lease_calls() -> Calls {
    let grants = [numbers(1, &[600, -5, 0, i64::MAX]), numbers(2, &[LEASE, 0, -3, i64::MIN])];
    let revokes = [numbers(1, &[0, 99, -3, i64::MIN])];
    let kept = vec![("Lease/LeaseGrant", [number(1, 600), number(2, LEASE)].concat())];
    [kept, calls("Lease/LeaseGrant", &grants), calls("Lease/LeaseRevoke", &revokes)].concat()
}

fn auth_calls() -> Calls {
    let longest = "n".repeat(32_768);
    let users = ["", "ghost", "u"];
    let roles = ["", "ghost", "r"];
    let hashes = ["", "no base64", "QQ", "QQ==", "QR==", "Q\r\nQ==\n"];
    let options = or_absent(texts(3, &message(&[flag(1)])));
    let adds = [texts(1, &["", "u"]), texts(2, &["", "pw"]), options, texts(4, &hashes[..2])];
    let then_deleted = |add| [add, ("Auth/UserDelete", field(1, "u"))];
    let keys = texts(2, &["", "k"]);
    let ends = texts(3, &["", "a", "\0"]);
    let permissions = message(&[numbers(1, &[0, 2, 9]), keys.clone(), ends.clone()]);
    let without_password = [field(1, "plain"), field(3, number(1, 1))].concat();
    [
        calls("Auth/UserAdd", &adds).into_iter().flat_map(then_deleted).collect(),
        calls("Auth/UserAdd", &[texts(1, &["u", &longest])]),
        vec![("Auth/UserAdd", without_password)],
        calls("Auth/RoleAdd", &[texts(1, &["", "r", &longest])]),
        calls(
            "Auth/UserChangePassword",
            &[texts(1, &["", "ghost", "plain", "u"]), texts(2, &["pw", ""]), texts(3, &hashes)],
        ),
        calls("Auth/Authenticate", &[texts(1, &["", "plain", "alice"]), texts(2, &["", "pw"])]),
        calls("Auth/UserGrantRole", &[texts(1, &users), texts(2, &["", "ghost", "r", "root"])]),
        calls("Auth/RoleGrantPermission", &[texts(1, &roles), or_absent(texts(2, &permissions))]),
        calls("Auth/UserGet", &[texts(1, &users)]),
        calls("Auth/RoleGet", &[texts(1, &roles)]),
        ["Auth/UserList", "Auth/RoleList", "Auth/AuthStatus"].map(|it| calls(it, &[])).concat(),
        calls("Auth/RoleRevokePermission", &[texts(1, &roles), keys, ends]),
        calls("Auth/UserRevokeRole", &[texts(1, &users), texts(2, &["", "ghost", "root"])]),
        calls("Auth/RoleDelete", &[texts(1, &roles)]),
        calls("Auth/UserDelete", &[texts(1, &["", "ghost", "plain"])]),
    ]
    .concat()
}

/// `peer` is a URL at which no member answers.
fn cluster_calls(peer: &str) -> Calls {
    let unknown = numbers(1, &[0, 99]);
    let urls = ["no URL", peer];
    let alarms = |action| {
        let members = numbers(2, &[0, 99]);
        let kinds = numbers(3, &[0, 1, 2, 9, -1]);
        calls("Maintenance/Alarm", &[numbers(1, &[action]), members, kinds])
    };
    let versions = texts(2, &["", "3.6", "9.9"]);
    [
        calls("KV/Compact", &[numbers(1, &[-1, 0, 2, i64::MAX]), flag(2)]),
        // A voter that never starts would end the quorum.
        calls("Cluster/MemberAdd", &[or_absent(texts(1, &urls)), numbers(2, &[1])]),
        calls("Cluster/MemberUpdate", &[unknown.clone(), or_absent(texts(2, &urls))]),
        calls("Cluster/MemberPromote", std::slice::from_ref(&unknown)),
        calls("Cluster/MemberRemove", &[unknown]),
        calls("Maintenance/Downgrade", &[numbers(1, &[9, 0, 1, 2]), versions]),
        alarms(1),
        alarms(0),
        lease_calls(),
        vec![("KV/Put", field(1, "a")), ("KV/Txn", nested(DEPTHS[0]))],
        alarms(2),
    ]
    .concat()
}

/// Adds root, and alice, who may use the keys from `a` to `d`, and turns authentication on.
fn enable_calls() -> Calls {
    let pair = |one: &str, other: &str| [field(1, one), field(2, other)].concat();
    let permission = [number(1, 2), field(2, "a"), field(3, "d")].concat();
    vec![
        ("Auth/UserAdd", pair("root", "pw")),
        ("Auth/UserGrantRole", pair("root", "root")),
        ("Auth/UserAdd", pair("alice", "pw")),
        ("Auth/RoleAdd", field(1, "app")),
        ("Auth/RoleGrantPermission", [field(1, "app"), field(2, permission)].concat()),
        ("Auth/UserGrantRole", pair("alice", "app")),
        ("Auth/AuthEnable", Vec::new()),
    ]
}

struct Client {
    channel: Channel,
    token: Option<String>,
}

impl Client {
    async fn call(&self, method: &str, body: Vec<u8>) -> Result<Bytes, Status> {
        let mut request = Request::new(Bytes::from(body));
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.parse().expect("plain text"));
        }
        let mut grpc = Grpc::new(self.channel.clone());
        grpc.ready().await.expect("etcd serves");
        let path = format!("/etcdserverpb.{method}").parse().expect("a path");
        Ok(grpc.unary(request, path, AsBytes).await?.into_inner())
    }

    /// Returns the methods of the calls that succeeded.
    async fn call_all(&self, calls: &Calls) -> Vec<&'static str> {
        let mut served = Vec::new();
        for (method, body) in calls {
            match self.call(method, body.clone()).await {
                Ok(_) => served.push(*method),
                Err(status) => {
                    let is_misbuilt = matches!(status.code(), Code::Internal | Code::Unimplemented);
                    assert!(!is_misbuilt, "{method} {}: {status}", body.escape_ascii());
                }
            }
        }
        served
    }

    async fn log_in(&mut self, user: &str) {
        let ask = [field(1, user), field(2, "pw")].concat();
        let answer = self.call("Auth/Authenticate", ask).await.expect("the right password");
        self.token = Some(AuthenticateResponse::decode(answer).expect("a token").token);
    }
}

/// Sends the first member two writes whose entries the protobuf library refuses.
pub(crate) fn write_unusually(cluster: &Cluster) {
    // etcd 3.6 refuses a wrong wire type, so its log never has one.
    let takes_wrong_types = reference_etcd::is_new_enough(&cluster.members[0].program);
    let extra = if takes_wrong_types { ignored() } else { unknown() };
    let calls = vec![("KV/Put", [field(1, "a"), extra].concat()), ("KV/Txn", nested(200))];
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(async {
        let client = Client { channel: api::channel(cluster.members[0].client), token: None };
        assert_eq!(client.call_all(&calls).await, ["KV/Put", "KV/Txn"]);
    });
}

pub(super) fn run(cluster: &Cluster) {
    let silent = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let peer = format!("http://{}", silent.local_addr().expect("an address"));
    let all = [lease_calls(), key_calls(), auth_calls(), cluster_calls(&peer)].concat();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(async {
        let mut client = Client { channel: api::channel(cluster.members[0].client), token: None };
        let without_auth = client.call_all(&all).await;
        assert_eq!(client.call_all(&enable_calls()).await.len(), enable_calls().len());
        let all = [all.clone(), calls("Auth/AuthEnable", &[]), calls("Auth/AuthDisable", &[])];
        let mut served = Vec::new();
        for user in [None, Some("alice"), Some("root")] {
            if let Some(user) = user {
                client.log_in(user).await;
            }
            served.push(client.call_all(&all.concat()).await);
        }
        let counts: Vec<_> = served.iter().map(Vec::len).collect();
        assert!(counts.is_sorted() && counts[0] < 10 && counts[1] > 1_000, "{counts:?}");
        // These name members that do not exist.
        let refused = ["Cluster/MemberUpdate", "Cluster/MemberPromote", "Cluster/MemberRemove"];
        for (method, _) in all.concat().iter().filter(|(method, _)| !refused.contains(method)) {
            assert!(without_auth.contains(method) || served[2].contains(method), "{method}");
        }
    });
}
