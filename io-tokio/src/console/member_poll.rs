//! Requests the status of every member.
//!
//! ```text
//! this member ──> its own status
//!             ──> GET /vitals from the peer URL of each other member, all at once
//!             ──> GET /version from those without that page: they run etcd
//! ```
//!
//! Invariants
//! - Viewers cause one round at a time, at most twice a second, however many they are.
//! - A member that does not answer is shown as such, and delays the others only for a short time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_core::member::Facts;
use quorate_proto::etcdserverpb::Member;
use serde_json::{Map, Value, json};
use tokio::sync::Mutex;

use crate::address::Url;
use crate::driver::CoreHandle;
use crate::http::{MEMBER_STATUS, member_status};
use crate::metrics::Metrics;
use crate::status;
use crate::transport::Dialer;
use crate::transport::peers::SharedLifecycle;
use crate::transport::peers::{Versions, versions_of};

/// Timeout for a member's answer.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// How long a result is reused.
const FRESH: Duration = Duration::from_millis(500);
/// Largest answer of a member.
const ANSWER_BYTES_MAX: usize = 64 << 10;

/// A member's answer.
enum Answer {
    /// The status of a member that runs Quorate.
    Quorate(Value),
    /// The version of one that runs etcd, which shows no more on its peer port.
    Etcd(String),
}

/// Polls all members.
pub struct MemberPoll {
    core: CoreHandle,
    metrics: Arc<Metrics>,
    dialer: Dialer,
    lifecycle: Option<Arc<SharedLifecycle>>,
    last: Mutex<Option<(Instant, Bytes)>>,
}

impl MemberPoll {
    /// Polls from this member, with this dialer for the others.
    pub fn new(core: CoreHandle, metrics: Arc<Metrics>, dialer: Dialer) -> Self {
        Self { core, metrics, dialer, lifecycle: None, last: Mutex::default() }
    }

    /// Adds what the member's autopilot does next.
    pub(crate) fn with_lifecycle(self, lifecycle: Option<Arc<SharedLifecycle>>) -> Self {
        Self { lifecycle, ..self }
    }

    /// The status of all members as JSON.
    pub(super) async fn poll(&self) -> Bytes {
        let mut last = self.last.lock().await;
        if let Some((at, said)) = &*last
            && at.elapsed() < FRESH
        {
            return said.clone();
        }
        let said = Bytes::from(self.ask_all().await.to_string());
        *last = Some((Instant::now(), said.clone()));
        said
    }

    pub(super) fn has_limits(&self) -> bool {
        self.core.with_facts(|facts| !facts.limits().list().is_empty())
    }

    pub(super) async fn ask_all(&self) -> Value {
        let facts = self.core.newest_facts();
        let members = facts.members.iter().map(|member| self.see(&facts, member));
        let members = futures_util::future::join_all(members).await;
        let alarms = facts.alarms.iter().map(|alarm| {
            let member = format!("{:x}", alarm.member_id);
            json!({ "member": member, "alarm": alarm.alarm().as_str_name() })
        });
        let status = self.lifecycle.as_ref().and_then(|lifecycle| {
            lifecycle.with_autopilot(|it, now| it.is_on().then(|| it.status(now)))?
        });
        let plan = status.map(
            |it| json!({ "voters": it.voters, "votersWanted": it.voters_wanted, "next": it.next }),
        );
        json!({
            "cluster": facts.cluster.to_string(),
            "member": facts.member.to_string(),
            "usersOn": facts.auth.auth_store.is_enabled(),
            "members": members,
            "plan": plan,
            "alarms": alarms.collect::<Vec<_>>(),
        })
    }

    async fn see(&self, facts: &Facts, member: &Member) -> Value {
        let said = if member.id == facts.member.get() {
            let view = self.core.view().await;
            let refused = |refusal| status::code_and_text(refusal).1.to_owned();
            view.map(|view| Answer::Quorate(member_status(&view, &self.metrics))).map_err(refused)
        } else {
            let outcome = tokio::time::timeout(ANSWER_MAX, self.ask(&member.peer_ur_ls)).await;
            outcome.unwrap_or_else(|_| Err(format!("no answer within {ANSWER_MAX:?}")))
        };
        let mut fields = Map::new();
        fields.insert("id".to_owned(), json!(format!("{:x}", member.id)));
        fields.insert("name".to_owned(), json!(member.name));
        fields.insert("isLearner".to_owned(), json!(member.is_learner));
        fields.insert("clientURLs".to_owned(), json!(member.client_ur_ls));
        fields.insert("peerURLs".to_owned(), json!(member.peer_ur_ls));
        let (name, value) = match said {
            Ok(Answer::Quorate(member_status)) => ("vitals", member_status),
            Ok(Answer::Etcd(version)) => {
                ("etcd", json!({ "version": version, "role": role(facts, member) }))
            }
            Err(reason) => ("trouble", json!(reason)),
        };
        fields.insert(name.to_owned(), value);
        Value::Object(fields)
    }

    async fn ask(&self, urls: &[String]) -> Result<Answer, String> {
        let mut last_error = "no peer URL of this member is known".to_owned();
        for url in urls {
            let url = Url::parse(url).map_err(|error| error.to_string())?;
            match self.dialer.get(&url, MEMBER_STATUS, ANSWER_BYTES_MAX).await {
                Ok(page) if page.status().is_success() => {
                    let member_status = serde_json::from_slice(page.body());
                    return member_status.map(Answer::Quorate).map_err(|error| error.to_string());
                }
                Ok(page) => {
                    match versions_of(&self.dialer, &url).await.filter(Versions::is_etcds) {
                        Some(versions) => return Ok(Answer::Etcd(versions.server)),
                        None => last_error = format!("answered HTTP {}", page.status()),
                    }
                }
                Err(reason) => last_error = reason,
            }
        }
        Err(last_error)
    }
}

/// The role of another member, as far as this one knows it.
fn role(facts: &Facts, member: &Member) -> &'static str {
    match facts.role.leader {
        Some(leader) if leader.get() == member.id => "leader",
        _ if member.is_learner => "learner",
        Some(_) => "follower",
        None => "unknown",
    }
}
