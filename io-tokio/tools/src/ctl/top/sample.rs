//! Collects the state of a cluster.

use std::cell::OnceCell;
use std::time::{Duration, Instant};

use quorate_proto::etcdserverpb::{
    LeaseLeasesRequest, Member, MemberListRequest, StatusRequest, StatusResponse,
};
use quorate_proto::usage::{ClientsRequest, ClientsResponse};

use crate::client::metrics::{self, Page};
use crate::client::{Calls as _, Client, Session};
use crate::command_line::Failure;
use crate::ctl::usage::{is_unimplemented, needs_root};

/// Time limit of each member's answer, so that one that is down does not delay the others.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// Time limit of the list of clients, for which a member waits for the others.
const CLIENTS_WITHIN: Duration = Duration::from_secs(3);
const CLIENTS: ClientsRequest = ClientsRequest { rows_max: 5, seconds: 60 };

/// The state of a cluster at one moment.
#[derive(Clone, Debug)]
pub(super) struct Sample {
    pub(super) at: Instant,
    pub(super) cluster: u64,
    pub(super) leases: Option<usize>,
    pub(super) members: Vec<MemberSample>,
    /// The heaviest clients, or why they are unknown.
    pub(super) clients: Result<ClientsResponse, &'static str>,
}

impl Sample {
    /// The statuses of the members that have answered.
    pub(super) fn statuses(&self) -> impl Iterator<Item = &StatusResponse> {
        self.members.iter().filter_map(|it| Some(&it.answer.as_ref().ok()?.status))
    }
}

/// A member, and its status or why there is none.
#[derive(Clone, Debug)]
pub(super) struct MemberSample {
    pub(super) member: Member,
    pub(super) answer: Result<MemberStatus, String>,
}

/// The status of a member.
#[derive(Clone, Debug)]
pub(super) struct MemberStatus {
    pub(super) status: StatusResponse,
    /// Its metrics, if this endpoint serves them.
    pub(super) page: Option<Page>,
}

/// Collects samples from a cluster.
pub(super) struct Source<'a> {
    session: &'a Session,
    client: Client,
    /// Why the list of clients was refused. Asking again would fill the member's log.
    refusal: OnceCell<&'static str>,
}

impl<'a> Source<'a> {
    pub(super) async fn new(session: &'a Session) -> Result<Self, Failure> {
        Ok(Self { session, client: session.client().await?.quiet(), refusal: OnceCell::new() })
    }

    /// Takes a sample of all members concurrently.
    pub(super) async fn poll(&self) -> Result<Sample, Failure> {
        let request = MemberListRequest { linearizable: false };
        let listed = self.client.send(self.session.within(), &request).await?;
        let leases = self.client.send_once(Some(ANSWER_MAX), &LeaseLeasesRequest {}).await;
        let members = listed.members.into_iter().map(|member| self.see(member));
        let at = Instant::now();
        let (members, clients) =
            tokio::join!(futures_util::future::join_all(members), self.clients());
        Ok(Sample {
            at,
            cluster: listed.header.map_or(0, |header| header.cluster_id),
            leases: leases.ok().map(|answer| answer.leases.len()),
            members,
            clients,
        })
    }

    async fn clients(&self) -> Result<ClientsResponse, &'static str> {
        if let Some(refusal) = self.refusal.get() {
            return Err(refusal);
        }
        self.client.send_once(Some(CLIENTS_WITHIN), &CLIENTS).await.map_err(|error| {
            if needs_root(&error) {
                *self.refusal.get_or_init(|| "that needs the role root")
            } else if is_unimplemented(&error) {
                "etcd and earlier releases do not count them"
            } else {
                "the call failed; `clients` shows why"
            }
        })
    }

    async fn see(&self, member: Member) -> MemberSample {
        let answer = match member.client_ur_ls.first() {
            Some(endpoint) => self.ask(endpoint).await,
            None => Err("not started".to_owned()),
        };
        MemberSample { member, answer }
    }

    async fn ask(&self, endpoint: &str) -> Result<MemberStatus, String> {
        let client = self.client.at(endpoint);
        let status = client.send_once(Some(ANSWER_MAX), &StatusRequest {});
        let (status, page) =
            tokio::join!(status, metrics::fetch(client.connector(), endpoint, ANSWER_MAX));
        Ok(MemberStatus { status: status.map_err(|_| "no answer".to_owned())?, page: page.ok() })
    }
}
