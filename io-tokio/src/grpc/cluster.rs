//! `etcdserverpb.Cluster`.

use std::time::Duration;

use http::header::AUTHORIZATION;
use quorate_core::auth::AuthStore;
use quorate_core::error::Refusal;
use quorate_core::ids::{MemberId, Revision};
use quorate_core::input::MemberAddition;
use quorate_core::member::MemberKind;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::cluster_server::Cluster;
use tonic::{Request, Response};

use super::audit::{describe_peer, describe_urls, record};
use super::{Answer, ServiceContext, ask};
use crate::address::Url;
use crate::clock::since_epoch;
use crate::ids::member_id;
use crate::status::status;

/// How long to wait for this member to apply a promotion that the leader has applied.
const PROMOTION_MAX: Duration = Duration::from_secs(5);

#[tonic::async_trait]
impl Cluster for ServiceContext {
    async fn member_list(
        &self,
        request: Request<pb::MemberListRequest>,
    ) -> Answer<pb::MemberListResponse> {
        let is_serializable = !request.get_ref().linearizable;
        let view = self.admit(is_serializable, &request, AuthStore::check_somebody).await?;
        Ok(Response::new(pb::MemberListResponse {
            // Membership has no revision.
            header: Some(view.header(Revision(0))),
            members: view.facts().members.to_vec(),
        }))
    }

    async fn member_add(
        &self,
        request: Request<pb::MemberAddRequest>,
    ) -> Answer<pb::MemberAddResponse> {
        let describe = |it: &pb::MemberAddRequest| describe_peer(it.is_learner, &it.peer_ur_ls);
        let audited = self.audit_request("MemberAdd", &request, describe).await;
        let added = async {
            let addition = addition(request.get_ref().clone()).map_err(status)?;
            ask!(self, MemberAdd, request.map(|_| addition))
        };
        record(audited, added).await
    }

    async fn member_remove(
        &self,
        request: Request<pb::MemberRemoveRequest>,
    ) -> Answer<pb::MemberRemoveResponse> {
        let audited = self.audit_request("MemberRemove", &request, |it| describe_id(it.id)).await;
        record(audited, async { ask!(self, MemberRemove, request) }).await
    }

    async fn member_update(
        &self,
        request: Request<pb::MemberUpdateRequest>,
    ) -> Answer<pb::MemberUpdateResponse> {
        let describe = |it: &pb::MemberUpdateRequest| {
            format!("{} at {}", describe_id(it.id), describe_urls(&it.peer_ur_ls))
        };
        let audited = self.audit_request("MemberUpdate", &request, describe).await;
        record(audited, async { ask!(self, MemberUpdate, request) }).await
    }

    async fn member_promote(
        &self,
        request: Request<pb::MemberPromoteRequest>,
    ) -> Answer<pb::MemberPromoteResponse> {
        let audited = self.audit_request("MemberPromote", &request, |it| describe_id(it.id)).await;
        record(audited, self.promote(request)).await
    }
}

impl ServiceContext {
    async fn promote(
        &self,
        request: Request<pb::MemberPromoteRequest>,
    ) -> Answer<pb::MemberPromoteResponse> {
        let answer = match self.etcd_leader() {
            Some(leader) => self.promote_at(leader, request).await,
            None => ask!(self, MemberPromote, request),
        };
        match &answer {
            Ok(_) => self.metrics.promotions.add(1),
            Err(status) => self.metrics.note_promotion_failure(status.message()),
        }
        answer
    }

    /// Returns the leader if it runs etcd.
    fn etcd_leader(&self) -> Option<MemberId> {
        let leader = self.core.with_facts(|facts| facts.role.leader)?;
        self.peers.as_ref()?.runs_etcd(leader).then_some(leader)
    }

    /// Asks an etcd leader to promote a learner: only the leader knows whether the learner has
    /// caught up.
    async fn promote_at(
        &self,
        leader: MemberId,
        request: Request<pb::MemberPromoteRequest>,
    ) -> Answer<pb::MemberPromoteResponse> {
        let Some(peers) = &self.peers else { return Err(status(Refusal::NoLeader)) };
        let token = request.metadata().get(AUTHORIZATION.as_str());
        let token = token.and_then(|token| token.to_str().ok()).map(str::to_owned);
        let id = request.get_ref().id;
        peers.promote_at(leader, id, token).await.map_err(status)?;
        let is_voter = |one: &pb::Member| one.id == id && MemberKind::of(one).votes();
        let applied = self.core.until(|facts| facts.members.iter().any(is_voter));
        let late = |_| status(Refusal::Timeout);
        tokio::time::timeout(PROMOTION_MAX, applied).await.map_err(late)?;
        let view = self.core.view().await.map_err(status)?;
        let header = view.header(Revision(0));
        let members = view.facts().members.to_vec();
        Ok(Response::new(pb::MemberPromoteResponse { header: Some(header), members }))
    }
}

fn describe_id(id: u64) -> String {
    format!("member {}", MemberId(id))
}

/// Builds a new member. Its URLs are normalized as in etcd, and its ID is derived from the URLs and
/// the wall clock.
fn addition(request: pb::MemberAddRequest) -> Result<MemberAddition, Refusal> {
    let urls: Result<Vec<Url>, _> = request.peer_ur_ls.iter().map(|url| Url::parse(url)).collect();
    let mut peer_ur_ls: Vec<String> =
        urls.map_err(|_| Refusal::MemberBadUrls)?.iter().map(Url::to_string).collect();
    if peer_ur_ls.is_empty() {
        return Err(Refusal::MemberBadUrls);
    }
    peer_ur_ls.sort();
    let id = member_id(&peer_ur_ls, &since_epoch().as_secs().to_string());
    Ok(MemberAddition { id, request: pb::MemberAddRequest { peer_ur_ls, ..request } })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_of_new_members_are_validated_and_sorted() {
        let added = |urls: &[&str]| {
            let peer_ur_ls = urls.iter().map(|url| (*url).to_owned()).collect();
            addition(pb::MemberAddRequest { peer_ur_ls, is_learner: true })
        };
        let found = added(&["http://127.0.0.1:3", "http://127.0.0.1:2"]).unwrap();
        assert_eq!(found.request.peer_ur_ls, ["http://127.0.0.1:2", "http://127.0.0.1:3"]);
        assert!(found.request.is_learner && found.id.get() != 0);
        for bad in [&[][..], &[""], &["127.0.0.1:2"], &["http://127.0.0.1"], &["ftp://a:1"]] {
            assert_eq!(added(bad), Err(Refusal::MemberBadUrls), "{bad:?}");
        }
    }
}
