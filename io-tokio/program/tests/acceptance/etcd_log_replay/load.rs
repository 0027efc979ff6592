//! Random load for one etcd member: keys, transactions, leases, alarms, then learners, users and
//! roles, and at last writes by users with permissions.

use quorate_proto::authpb::{Permission, UserAddOptions};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::auth_client::AuthClient;
use quorate_proto::etcdserverpb::cluster_client::ClusterClient;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::request_op;
use tonic::Request;
use tonic::transport::Channel;

use crate::compat::call::{Call, Method, Reply};
use crate::compat::rng::Rng;
use crate::compat::script::{Known, Script, Step};
use crate::compat::side::Side;
use crate::support::{Cluster, api};

/// Calls on keys, and changes of users and roles.
const CALLS: usize = 600;
const CHANGES: usize = 300;
/// Writes by users.
const WRITES: usize = 60;
/// Transactions nested so deep.
const DEPTHS: [usize; 4] = [49, 50, 100, 128];

const USERS: [&str; 3] = ["root", "alice", "bob"];
const ROLES: [&str; 3] = ["root", "one", "two"];
const KEYS: [&str; 4] = ["a", "b", "c", "d"];

/// Runs the load of a seed. Returns the users' tokens, which are still valid.
pub(super) fn run(cluster: &Cluster, seed: u64) -> Vec<(&'static str, String)> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(async {
        let channel = api::channel(cluster.members[0].client);
        change_keys(&Side::new(cluster), seed).await;
        for depth in DEPTHS {
            // The answer is nested too deep for this client.
            let _ = KvClient::new(channel.clone()).txn(nested(depth)).await;
        }
        add_learners(channel.clone()).await;
        let mut rng = Rng::new(seed);
        let mut auth = AuthClient::new(channel.clone());
        for _ in 0..CHANGES {
            change_roles(&mut auth, &mut rng).await;
        }
        fill_large_roles(&mut auth, &mut rng).await;
        write_as_users(channel, &mut rng).await
    })
}

async fn change_keys(side: &Side, seed: u64) {
    let mut script = Script::new(seed);
    let mut known = Known { revision: 1, compacted: -1, streams: Vec::new() };
    for _ in 0..CALLS {
        let call = match script.next(&known) {
            Step::Call(call) => call,
            Step::ShortLease(grant) | Step::LostLease(grant) | Step::PickedLease(grant) => {
                Call::new(Method::Grant, &grant)
            }
            _ => continue,
        };
        let Ok(mut reply) = side.call(&call).await else { continue };
        if let Reply::HashKv(hash) = &reply {
            known.compacted = hash.compact_revision;
        }
        let revision = reply.header_mut().map_or(0, |header| header.revision);
        known.revision = known.revision.max(revision);
    }
    // Alarms would refuse what follows.
    for alarm in [pb::AlarmType::Nospace, pb::AlarmType::Corrupt] {
        for member_id in [0, 1, 77] {
            let action = pb::alarm_request::AlarmAction::Deactivate as i32;
            let disarm = pb::AlarmRequest { action, member_id, alarm: alarm as i32 };
            side.call(&Call::new(Method::Alarm, &disarm)).await.expect("an answer");
        }
    }
}

/// A put in that many transactions, each in the one before.
fn nested(depth: usize) -> pb::TxnRequest {
    let put = pb::PutRequest { key: format!("deep/{depth}").into(), ..Default::default() };
    let mut request = request_op::Request::RequestPut(put);
    for _ in 1..depth {
        let success = vec![pb::RequestOp { request: Some(request) }];
        request = request_op::Request::RequestTxn(pb::TxnRequest { success, ..<_>::default() });
    }
    pb::TxnRequest { success: vec![pb::RequestOp { request: Some(request) }], ..<_>::default() }
}

/// Adds two learners. The second is refused when its entry is applied.
async fn add_learners(channel: Channel) {
    let mut cluster = ClusterClient::new(channel);
    for (number, is_added) in [(1, true), (2, false)] {
        let peer_ur_ls = vec![format!("http://127.0.0.1:{number}")];
        let request = pb::MemberAddRequest { peer_ur_ls, is_learner: true };
        assert_eq!(cluster.member_add(request).await.is_ok(), is_added);
    }
}

async fn change_roles(auth: &mut AuthClient<Channel>, rng: &mut Rng) {
    let user = (*rng.pick(&USERS)).to_owned();
    let role = (*rng.pick(&ROLES)).to_owned();
    let key = *rng.pick(&KEYS);
    let range_end = *rng.pick(&["", "b", "c", "e", "\0"]);
    let options = Some(UserAddOptions { no_password: true });
    // Most changes are refused, for all kinds of reasons.
    let _ = match rng.below(20) {
        0 => auth.role_add(pb::AuthRoleAddRequest { name: role }).await.err(),
        1 if rng.one_in(4) => auth.role_delete(pb::AuthRoleDeleteRequest { role }).await.err(),
        2 => {
            let add = pb::AuthUserAddRequest { name: user, options, ..<_>::default() };
            auth.user_add(add).await.err()
        }
        3 if rng.one_in(4) => {
            auth.user_delete(pb::AuthUserDeleteRequest { name: user }).await.err()
        }
        4 | 5 => auth.user_grant_role(pb::AuthUserGrantRoleRequest { user, role }).await.err(),
        6 => {
            let revoke = pb::AuthUserRevokeRoleRequest { name: user, role };
            auth.user_revoke_role(revoke).await.err()
        }
        7 | 8 => {
            let key = key.into();
            let range_end = range_end.into();
            let revoke = pb::AuthRoleRevokePermissionRequest { role, key, range_end };
            auth.role_revoke_permission(revoke).await.err()
        }
        _ if is_full(auth, &role).await => None,
        _ => {
            // etcd does not show how many root has: all of them end alike, so none share a key.
            let range_end = if role == "root" { "e" } else { range_end };
            let key = key.into();
            let range_end = range_end.into();
            let perm_type = *rng.pick(&[0, 1, 2]);
            let perm = Some(Permission { perm_type, key, range_end });
            let grant = pb::AuthRoleGrantPermissionRequest { name: role, perm };
            auth.role_grant_permission(grant).await.err()
        }
    };
}

/// Whether one more permission could make etcd shuffle those with the same first key.
async fn is_full(auth: &mut AuthClient<Channel>, role: &str) -> bool {
    let held = auth.role_get(pb::AuthRoleGetRequest { role: role.to_owned() }).await;
    held.is_ok_and(|held| held.get_ref().perm.len() >= 12)
}

/// Fills roles in all ways in which etcd keeps the order of permissions with the same first key.
async fn fill_large_roles(auth: &mut AuthClient<Channel>, rng: &mut Rng) {
    let mut small: Vec<_> = (0..12).map(|number| 3 - number % 4).collect();
    small.push(3);
    let ascending = (0..60).map(|number| number / 3).collect();
    let distinct = (0..49).map(|number| number * 20 % 49);
    let large = distinct.chain((0..30).map(|_| rng.below(49))).collect();
    for (name, keys) in [("small", small), ("ascending", ascending), ("large", large)] {
        auth.role_add(pb::AuthRoleAddRequest { name: name.into() }).await.expect("a new role");
        for (number, key) in keys.into_iter().enumerate() {
            let key = format!("{key:02}").into();
            let range_end = format!("z{number}").into();
            let perm = Some(Permission { perm_type: 0, key, range_end });
            let grant = pb::AuthRoleGrantPermissionRequest { name: name.into(), perm };
            auth.role_grant_permission(grant).await.expect("a valid range");
        }
    }
}

/// Gives all users a password, turns authentication on, and writes as each of them.
async fn write_as_users(channel: Channel, rng: &mut Rng) -> Vec<(&'static str, String)> {
    let mut auth = AuthClient::new(channel.clone());
    for user in USERS {
        let name = user.to_owned();
        let _ = auth.user_delete(pb::AuthUserDeleteRequest { name: name.clone() }).await;
        let add =
            pb::AuthUserAddRequest { name: name.clone(), password: name.clone(), ..<_>::default() };
        auth.user_add(add).await.expect("a new user");
        for role in ROLES {
            let is_given = (user == "root") == (role == "root") && (user != "bob" || role == "two");
            let grant = pb::AuthUserGrantRoleRequest { user: name.clone(), role: role.into() };
            if is_given {
                let _ = auth.user_grant_role(grant).await;
            }
        }
    }
    auth.auth_enable(pb::AuthEnableRequest {}).await.expect("root has its role");
    let mut tokens = Vec::new();
    for user in USERS {
        let ask = pb::AuthenticateRequest { name: user.to_owned(), password: user.to_owned() };
        let told = auth.authenticate(ask).await.expect("the right password").into_inner();
        tokens.push((user, told.token));
    }
    let mut kv = KvClient::new(channel);
    for number in 0..WRITES {
        let (_, token) = rng.pick(&tokens);
        let key = (*rng.pick(&KEYS)).into();
        let value = format!("{number}").into();
        let prev_kv = rng.one_in(2);
        let mut put = Request::new(pb::PutRequest { key, value, prev_kv, ..<_>::default() });
        put.metadata_mut().insert("token", token.parse().expect("plain text"));
        let _ = kv.put(put).await;
    }
    tokens
}
