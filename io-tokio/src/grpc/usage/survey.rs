//! Gathers the usage figures of all members: this member's directly, the others' from their peer
//! ports.

use std::time::Duration;

use futures_util::future::join_all;
use http::StatusCode;
use prost::Message as _;
use quorate_core::ids::MemberId;
use quorate_proto::etcdserverpb::Member;
use quorate_proto::usage::{Absent, LimitStatus, MemberFigures, Store};
use tokio::time::timeout;

use super::quota::MemberStore;
use crate::accounts::HOUR;
use crate::address::Url;
use crate::background;
use crate::driver::CoreHandle;
use crate::grpc::ServiceContext;
use crate::metrics::Metrics;

/// The path on a peer port. Its query is `member=ID&seconds=N`.
pub(crate) const FIGURES_PATH: &str = "/quorate/usage";
/// How long to wait for another member's figures.
const ANSWER_MAX: Duration = Duration::from_secs(2);
const ANSWER_BYTES_MAX: usize = 4 << 20;
/// Members that start within this time count as started together.
const START_SPREAD_SECONDS: u32 = 20;

#[derive(Default)]
pub(super) struct Survey {
    /// The figures of each member that answered. This member's come first.
    pub(super) figures: Vec<MemberFigures>,
    pub(super) absent: Vec<Absent>,
    /// The longest time that any figures cover.
    pub(super) seconds: u32,
    /// The store sizes of all members, except those whose release does not support limits.
    pub(super) stores: Vec<MemberStore>,
}

pub(crate) fn own_limits(core: &CoreHandle) -> Vec<LimitStatus> {
    core.with_limiter(|limiter, facts| {
        limiter.sweep(facts);
        limiter.status(facts)
    })
}

async fn own_figures(core: &CoreHandle, metrics: &Metrics, seconds: u32) -> MemberFigures {
    let store = Store {
        bytes_in_use: core.with_facts(|facts| facts.db_size_in_use),
        quota_backend_bytes: Some(metrics.quota_backend_bytes).filter(|bytes| *bytes > 0),
    };
    let turn = core.accounts().summing.clone().lock_owned().await;
    let core = core.clone();
    let summed = background::run(move || {
        let _turn = turn;
        let limits = own_limits(&core);
        MemberFigures { limits, ..core.accounts().figures(core.now(), seconds) }
    });
    MemberFigures { store: Some(store), ..summed.await.unwrap_or_default() }
}

/// The body of [`FIGURES_PATH`]; `None` if another member is meant.
pub(crate) async fn figures_page(
    core: &CoreHandle,
    metrics: &Metrics,
    query: &str,
) -> Option<Vec<u8>> {
    let start = format!("member={}&seconds=", core.with_facts(|facts| facts.member));
    let seconds = query.strip_prefix(&start)?.split('&').next()?.parse().ok()?;
    Some(own_figures(core, metrics, seconds).await.encode_to_vec())
}

impl Survey {
    pub(super) async fn take(context: &ServiceContext, seconds: u32) -> Self {
        let facts = context.core.newest_facts();
        let others = facts.members.iter().filter(|member| member.id != facts.member.get());
        let asking = join_all(others.clone().map(|member| ask(context, member, seconds)));
        let (own, answers) =
            tokio::join!(own_figures(&context.core, &context.metrics, seconds), asking);
        let longest = answers.iter().flatten().map(seconds_of).fold(seconds_of(&own), u32::max);
        let wanted = longest.min(if seconds == 0 { HOUR.as_secs() as u32 } else { seconds });
        let this = facts.members.iter().find(|member| member.id == facts.member.get());
        let absent = Vec::from_iter(this.and_then(|this| restarted(this, &own, wanted)));
        let stores = Vec::from_iter(this.map(|this| store_of(this, &own)));
        let mut survey = Self { figures: vec![own], absent, seconds: longest, stores };
        for (member, answer) in others.zip(answers) {
            match answer {
                Ok(figures) => {
                    survey.absent.extend(restarted(member, &figures, wanted));
                    survey.stores.push(store_of(member, &figures));
                    survey.figures.push(figures);
                }
                Err(absent) => {
                    if !absent.lacks_limits {
                        let store = Err(absent.reason.clone());
                        survey.stores.push(MemberStore { name: absent.name.clone(), store });
                    }
                    survey.absent.push(absent);
                }
            }
        }
        survey
    }
}

fn store_of(member: &Member, figures: &MemberFigures) -> MemberStore {
    let store = figures.store.ok_or_else(|| "it runs an earlier release of Quorate".to_owned());
    MemberStore { name: member.name.clone(), store }
}

fn seconds_of(figures: &MemberFigures) -> u32 {
    figures.clients.as_ref().map_or(0, |clients| clients.seconds)
}

/// Returns a note for the report if a member restarted recently, so that its figures cover less
/// than the `wanted` seconds.
fn restarted(member: &Member, figures: &MemberFigures, wanted: u32) -> Option<Absent> {
    let seconds = seconds_of(figures);
    (seconds < wanted.saturating_sub(START_SPREAD_SECONDS)).then(|| Absent {
        name: member.name.clone(),
        reason: format!("it counts only since its start, {seconds} s ago"),
        lacks_limits: false,
    })
}

async fn ask(
    context: &ServiceContext,
    member: &Member,
    seconds: u32,
) -> Result<MemberFigures, Absent> {
    let id = MemberId(member.id);
    let path = format!("{FIGURES_PATH}?member={id}&seconds={seconds}");
    let asking = async {
        let mut answer = Err("it has no peer URL".to_owned());
        for url in &member.peer_ur_ls {
            answer = fetch(context, url, &path).await;
            if answer.is_ok() {
                break;
            }
        }
        answer
    };
    let (reason, lacks_limits) = match timeout(ANSWER_MAX, asking).await {
        Ok(Ok(Some(figures))) => return Ok(figures),
        Ok(Ok(None)) => ("it runs etcd or an earlier release of Quorate".to_owned(), true),
        Ok(Err(reason)) => (reason, false),
        Err(_) => (format!("no answer within {} s", ANSWER_MAX.as_secs()), false),
    };
    let name = if member.name.is_empty() { id.to_string() } else { member.name.clone() };
    Err(Absent { name, reason, lacks_limits })
}

/// Returns `None` if the member does not have the page.
async fn fetch(
    context: &ServiceContext,
    url: &str,
    path: &str,
) -> Result<Option<MemberFigures>, String> {
    let dialer = context.peers.as_ref().ok_or("this member reaches no others")?.dialer();
    let url = Url::parse(url).map_err(|error| error.to_string())?;
    let page = dialer.get(&url, path, ANSWER_BYTES_MAX).await?;
    match page.status() {
        StatusCode::OK => {
            MemberFigures::decode(page.into_body()).map(Some).map_err(|it| it.to_string())
        }
        StatusCode::NOT_FOUND => Ok(None),
        status => Err(format!("it answered HTTP {status}")),
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::usage::ClientsResponse;

    use super::*;

    #[test]
    fn member_that_has_started_later_is_named() {
        let clients = Some(ClientsResponse { seconds: 30, ..ClientsResponse::default() });
        let figures = MemberFigures { clients, ..MemberFigures::default() };
        let reason = |wanted| restarted(&Member::default(), &figures, wanted).map(|it| it.reason);
        assert_eq!(reason(40), None);
        assert_eq!(reason(600).unwrap(), "it counts only since its start, 30 s ago");
    }
}
