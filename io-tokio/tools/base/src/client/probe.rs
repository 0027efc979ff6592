//! Asks one endpoint again and again how it is doing, on a connection of its own.
//!
//! ```text
//!   does its process run? --yes--> gRPC connection --> health, every tick; identity, once
//!        ^------ refused, as without a certificate --'
//! ```
//!
//! A member logs each connection that it refuses, so the pause between such attempts grows. A tick
//! is the interval between two probes. [`connections`](super::connections) explains outages.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::redirects::{GatewayReport, OtherMembers};
use quorate_io_tokio::address::Url;
use quorate_io_tokio::client::internal::{GATEWAY_QUESTION, GATEWAY_REPORT, open_socket};
use quorate_io_tokio::keep_task_running;
use quorate_io_tokio::transport::Dialer;
use quorate_proto::etcdserverpb::WatchCreateRequest;
use quorate_proto::etcdserverpb::watch_client::WatchClient;
use quorate_proto::health::health_check_response::ServingStatus;
use quorate_proto::health::health_client::HealthClient;
use quorate_proto::health::{HealthCheckRequest, HealthCheckResponse};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use super::connections::{EndpointHandle, Outage, SharedProbeFacts};
use super::fitness::{Condition, EndpointFitness};
use super::watch::Requests;
use super::{Refusal, refusal_in};

/// Time after which a probe starts again on a new connection.
const ANSWER_MAX: Duration = Duration::from_secs(3);
/// Pause after an endpoint could not be reached.
const UNREACHABLE_PAUSE: Duration = Duration::from_millis(500);
/// Pause between probes of a learner, which counts each as a failed call.
const LEARNER_PAUSE: Duration = Duration::from_secs(2);
/// First pause after a member has refused the probe's connection.
const REFUSAL_PAUSE_MIN: Duration = Duration::from_secs(1);

/// How endpoints are probed.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) dialer: Dialer,
    /// Time before the first probe.
    pub(crate) delay: Duration,
    /// Pause between two probes.
    pub(crate) tick: Duration,
    /// Longest pause after a member has refused the probe's connection.
    pub(crate) refusal_pause_max: Duration,
    /// Whether a member that runs but cannot serve loses its connections, too.
    pub(crate) resets_unfit: bool,
}

/// The IDs with which an endpoint answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) cluster: u64,
    pub(crate) member: u64,
}

/// The result of one probe.
#[derive(Clone, Debug, Default)]
pub(crate) struct Report {
    condition: Condition,
    pub(crate) identity: Option<Identity>,
    /// Why there is no gRPC connection.
    pub(crate) error: Option<String>,
    /// The member's last report. It stays while the member is silent.
    pub(crate) gateway_report: Arc<GatewayReport>,
}

/// An endpoint that is probed until this is dropped.
#[derive(Debug)]
pub(crate) struct Probe {
    pub(crate) fitness: EndpointFitness,
    /// The newest report at the last tick.
    pub(crate) report: Report,
    reports: watch::Receiver<Report>,
    settings: Settings,
    facts: SharedProbeFacts,
    /// Changes in each tick in which the endpoint has an outage.
    outage: watch::Sender<Option<Outage>>,
    task: JoinHandle<()>,
}

impl Probe {
    pub(crate) fn start(url: Url, settings: Settings) -> Self {
        let (sender, reports) = watch::channel(Report::default());
        let facts = SharedProbeFacts::default();
        let prober =
            Prober { url, settings: settings.clone(), reports: sender, facts: facts.clone() };
        Self {
            fitness: EndpointFitness::default(),
            report: Report::default(),
            reports,
            settings,
            facts,
            outage: watch::Sender::default(),
            task: tokio::spawn(prober.run()),
        }
    }

    /// Takes the newest report.
    pub(crate) fn on_tick(&mut self) {
        let report = self.reports.borrow_and_update();
        self.fitness.on_tick(report.has_changed().then_some(report.condition));
        self.report.clone_from(&report);
    }

    /// Takes the number of all endpoints and their best condition, and resets the connections that
    /// are due.
    pub(crate) fn compare(&mut self, endpoint_count: usize, best: Condition) {
        self.fitness.compare(best);
        self.facts.lock().others = if endpoint_count == 1 {
            OtherMembers::Absent
        } else if best == Condition::Fit && self.fitness.has_long_been_worse() {
            OtherMembers::Better
        } else {
            OtherMembers::NoBetter
        };
        // An outage grows longer with each tick, so its connections must be woken each time to
        // compare it with their thresholds. Without an outage they are left asleep.
        self.outage.send_if_modified(|known| {
            *known = self.current_outage();
            known.is_some()
        });
    }

    fn current_outage(&self) -> Option<Outage> {
        let tick = self.settings.tick;
        let gateway_report = self.report.gateway_report.clone();
        let duration = self.fitness.abandoned_ticks()? * tick;
        match self.fitness.condition() {
            // The member may have fallen silent up to two ticks before the probes count it.
            Condition::Silent => {
                Some(Outage { duration, unanswered_for: Some(duration + 2 * tick), gateway_report })
            }
            Condition::Unfit if !self.settings.resets_unfit => None,
            Condition::Unfit => Some(Outage { duration, unanswered_for: None, gateway_report }),
            _ => Some(Outage::permanent()),
        }
    }

    /// Resets all connections, until the next comparison.
    pub(crate) fn reset_connections(&self) {
        self.outage.send_replace(Some(Outage::permanent()));
    }

    /// Returns a handle with which a new connection to this endpoint registers itself.
    pub(crate) fn endpoint_handle(&self) -> EndpointHandle {
        EndpointHandle { facts: self.facts.clone(), outage: self.outage.subscribe() }
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct Prober {
    url: Url,
    settings: Settings,
    reports: watch::Sender<Report>,
    facts: SharedProbeFacts,
}

impl Prober {
    async fn run(self) {
        keep_task_running("probe", || self.probe()).await;
    }

    async fn probe(&self) {
        sleep(self.settings.delay).await;
        let mut dial_at = Instant::now();
        let mut pause = REFUSAL_PAUSE_MIN;
        let mut refusal = String::new();
        loop {
            if let Err(error) = self.check_process().await {
                self.report_error(Condition::Silent, error.to_string());
                dial_at = Instant::now();
                pause = REFUSAL_PAUSE_MIN;
                sleep(UNREACHABLE_PAUSE).await;
                continue;
            }
            if Instant::now() < dial_at {
                self.report_error(Condition::Running, refusal.clone());
            } else {
                match self.settings.dialer.channel(&self.url.to_string()).await {
                    Ok(channel) => self.follow_health(channel).await,
                    Err(error) => {
                        refusal = error.to_string();
                        dial_at = Instant::now() + pause;
                        pause = (pause * 4).min(self.settings.refusal_pause_max);
                        continue;
                    }
                }
            }
            sleep(self.settings.tick).await;
        }
    }

    fn report_error(&self, condition: Condition, error: String) {
        let gateway_report = self.reports.borrow().gateway_report.clone();
        self.reports.send_replace(Report {
            condition,
            identity: None,
            error: Some(error),
            gateway_report,
        });
    }

    /// Opens a connection, and ends it without a byte, which members do not log. The kernel accepts
    /// it for a frozen process too, but only a running one closes the other side.
    async fn check_process(&self) -> std::io::Result<()> {
        let check = async {
            let mut socket = open_socket(&self.url.place).await?;
            // A reset is an answer as well.
            let _ = socket.shutdown().await;
            let _ = socket.read_u8().await;
            Ok(())
        };
        timeout(ANSWER_MAX, check).await?
    }

    /// Reports the member's health until the connection fails.
    async fn follow_health(&self, channel: Channel) {
        let mut identity = None;
        while let Ok(Some((condition, gateway_report))) =
            timeout(ANSWER_MAX, self.ask_health(&channel)).await
        {
            if identity.is_none() && condition != Condition::Learner {
                identity = timeout(ANSWER_MAX, ask_identity(channel.clone())).await.ok().flatten();
            }
            let gateway_report = Arc::new(gateway_report);
            self.reports.send_replace(Report { condition, identity, error: None, gateway_report });
            let is_learner = condition == Condition::Learner;
            sleep(if is_learner { LEARNER_PAUSE } else { self.settings.tick }).await;
        }
    }

    /// Returns `None` if the connection is broken. etcd and earlier releases report nothing.
    async fn ask_health(&self, channel: &Channel) -> Option<(Condition, GatewayReport)> {
        let mut request = Request::new(HealthCheckRequest::default());
        // Without this, a member of etcd that is cut off says that it serves.
        request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
        let question = MetadataValue::from_bytes(&self.facts.question().encode());
        request.metadata_mut().insert_bin(GATEWAY_QUESTION, question);
        let answer = HealthClient::new(channel.clone()).check(request).await;
        let metadata = answer.as_ref().map_or_else(Status::metadata, Response::metadata);
        let report = metadata.get_bin(GATEWAY_REPORT).and_then(|value| value.to_bytes().ok());
        let report = report.and_then(|bytes| GatewayReport::parse(&bytes)).unwrap_or_default();
        Some((condition_in(answer)?, report))
    }
}

fn condition_in(answer: Result<Response<HealthCheckResponse>, Status>) -> Option<Condition> {
    Some(match answer {
        Ok(answer) if answer.get_ref().status() == ServingStatus::Serving => Condition::Fit,
        Err(status) if std::error::Error::source(&status).is_some() => return None,
        Err(status) if status.code() == Code::Unimplemented => Condition::Fit,
        Err(status) if refusal_in(&status) == Some(Refusal::NotSupportedForLearner) => {
            Condition::Learner
        }
        _ => Condition::Unfit,
    })
}

/// Asks for a watch of an empty range. The refusal has a header, and needs no user and no leader.
async fn ask_identity(channel: Channel) -> Option<Identity> {
    let empty = WatchCreateRequest { key: "b".into(), range_end: "a".into(), ..Default::default() };
    let (_requests, outgoing) = Requests::new(vec![empty]);
    let mut answers = WatchClient::new(channel).watch(outgoing).await.ok()?.into_inner();
    let header = answers.message().await.ok()??.header?;
    Some(Identity { cluster: header.cluster_id, member: header.member_id })
}
