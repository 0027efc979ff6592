//! Administrative requests that must be refused. A concurrent change may make such a request valid.
//! Then either the request is harmless, or the operator undoes it.

use quorate_core::ids::MemberId;
use quorate_core::input::MemberAddition;
use quorate_core::member::MemberKind;
use quorate_core::{Request, View};
use quorate_proto::authpb::Permission;
use quorate_proto::etcdserverpb as pb;

use crate::world::plan::AuthChange;
use crate::world::rng::Rng;

/// An ID that no member has.
const NOBODY: u64 = 0xdead;
/// A URL that no machine has.
const NOWHERE: &str = "http://nobody:2380";

/// Draws a request that is invalid according to `view`, a member's picture of the cluster. `call`
/// is the number of the call that will carry it.
pub(crate) fn draw(view: &View, call: u64, rng: &mut Rng) -> Option<Request> {
    let members = &view.facts().members;
    let mut pick = || members.get(rng.below(members.len().max(1) as u64) as usize);
    let one = pick()?;
    let other = pick()?;
    let has_users = view.facts().auth.auth_store.is_enabled();
    let update = |id, peer_ur_ls| Request::MemberUpdate(pb::MemberUpdateRequest { id, peer_ur_ls });
    // A removed member is as unknown as one that never was.
    let unknown = view.facts().removed.first().map_or(NOBODY, |id| id.get());
    Some(match rng.below(if has_users { 12 } else { 8 }) {
        0 if MemberKind::of(one).votes() => {
            Request::MemberPromote(pb::MemberPromoteRequest { id: one.id })
        }
        0 | 1 => Request::MemberPromote(pb::MemberPromoteRequest { id: unknown }),
        2 => Request::MemberRemove(pb::MemberRemoveRequest { id: unknown }),
        3 if one != other => update(one.id, [&one.peer_ur_ls[..], &other.peer_ur_ls].concat()),
        3 | 4 => update(unknown, vec![NOWHERE.into()]),
        5 if members.len() > 2 => {
            // The view may be old: one of its members may be gone, but not all.
            let taken = members.iter().flat_map(|member| member.peer_ur_ls.clone());
            let peer_ur_ls = [NOWHERE.into()].into_iter().chain(taken).collect();
            let request = pb::MemberAddRequest { peer_ur_ls, is_learner: true };
            Request::MemberAdd(MemberAddition { id: MemberId(NOBODY + call), request })
        }
        5 | 6 => Request::MoveLeader(pb::MoveLeaderRequest { target_id: unknown }),
        7 => Request::MoveLeader(pb::MoveLeaderRequest { target_id: one.id }),
        _ => Request::Auth(Box::new(draw_auth_request(call, rng))),
    })
}

/// The request that removes a member which one of these requests has added, if there is one. That
/// member holds URLs which machines need in order to join.
pub(crate) fn undo(members: &[pb::Member]) -> Option<Request> {
    let mistaken = members.iter().find(|it| it.peer_ur_ls.iter().any(|url| url == NOWHERE))?;
    Some(Request::MemberRemove(pb::MemberRemoveRequest { id: mistaken.id }))
}

fn draw_auth_request(call: u64, rng: &mut Rng) -> pb::InternalRaftRequest {
    let mut request = pb::InternalRaftRequest::default();
    match rng.below(6) {
        0 => request = AuthChange::DeleteUser { user: 0 }.request(call),
        1 => request = AuthChange::DeleteRole { role: 0 }.request(call),
        2 => request = AuthChange::Withdraw { user: 0, role: 0 }.request(call),
        3 => request.auth_user_add = Some(Box::default()),
        4 => request.auth_role_add = Some(Box::default()),
        _ => {
            let perm = Permission { key: "b".into(), range_end: "a".into(), perm_type: 0 };
            let grant = pb::AuthRoleGrantPermissionRequest { name: "r1".into(), perm: Some(perm) };
            request.auth_role_grant_permission = Some(grant.into());
        }
    }
    request
}
