//! The page `/members` of a peer port: its content, and how a member reads that of another.
//!
//! A Quorate member adds headers that identify its data directory and its *history*: everything
//! that its cluster has committed since it was founded or restored.

use std::time::Duration;

use http::{HeaderMap, Response, StatusCode};
use quorate_core::ids::{ClusterId, LogIndex};
use quorate_core::lifecycle::Identity;
use quorate_core::member::Facts;
use quorate_core::start::Answer;
use serde_json::{Map, Value, json};
use tokio::time::timeout;

use super::greetings::{APPLIED, parse_history, parse_identity};
use crate::address::Url;
use crate::transport::Dialer;

/// Timeout of each HTTP request to another member.
pub(crate) const ANSWER_MAX: Duration = Duration::from_secs(2);
/// Maximum size of an answer.
pub(crate) const ANSWER_BYTES_MAX: usize = 1 << 20;
/// The header with the ID of the cluster.
pub(crate) const CLUSTER: &str = "x-etcd-cluster-id";

/// Lists the members in the JSON format that etcd's members exchange.
pub(crate) fn member_list(facts: &Facts) -> Value {
    let list = facts.members.iter().map(|member| {
        let mut fields = Map::new();
        fields.insert("id".to_owned(), json!(member.id));
        fields.insert("peerURLs".to_owned(), json!(member.peer_ur_ls));
        fields.insert("name".to_owned(), json!(member.name));
        if member.is_learner {
            fields.insert("isLearner".to_owned(), json!(true));
        }
        if !member.client_ur_ls.is_empty() {
            fields.insert("clientURLs".to_owned(), json!(member.client_ur_ls));
        }
        Value::Object(fields)
    });
    Value::Array(list.collect())
}

/// Asks a member for the members of its cluster, and for the identity of its data directory.
pub(crate) async fn ask(dialer: &Dialer, url: &Url) -> Result<(Answer, Option<Identity>), String> {
    let late = |_| format!("no answer within {} s", ANSWER_MAX.as_secs());
    let request = timeout(ANSWER_MAX, dialer.get(url, "/members", ANSWER_BYTES_MAX));
    let page = request.await.map_err(late)??;
    let history = parse_history(page.headers());
    if page.status() == StatusCode::SERVICE_UNAVAILABLE && history.is_some() {
        return Ok((Answer { history, ..Answer::default() }, None));
    }
    if let Some(why) = proxy_failure(&page) {
        return Err(why);
    }
    let cluster = number(page.headers(), CLUSTER, 16).map(ClusterId);
    let answer = Answer {
        cluster: cluster.ok_or("its answer names no cluster: is it a peer URL?")?,
        members: serde_json::from_slice(page.body()).map_err(|error| error.to_string())?,
        applied: LogIndex(number(page.headers(), APPLIED, 10).unwrap_or(0)),
        history,
        ..Answer::default()
    };
    Ok((answer, parse_identity(page.headers())))
}

/// Describes an answer that a proxy gives in place of a member which it does not reach.
pub(super) fn proxy_failure<B>(answer: &Response<B>) -> Option<String> {
    let status = answer.status();
    // A member that is starting answers 503, too, but with its history.
    let is_proxy =
        matches!(status.as_u16(), 502..=504) && parse_history(answer.headers()).is_none();
    let why = "the member behind it is down, or the proxy has no route to it";
    is_proxy.then(|| format!("a proxy answers {status}; {why}"))
}

fn number(headers: &HeaderMap, name: &str, radix: u32) -> Option<u64> {
    u64::from_str_radix(headers.get(name)?.to_str().ok()?, radix).ok()
}
