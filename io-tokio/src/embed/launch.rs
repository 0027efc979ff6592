//! Runs a member on its own thread: binds its ports, starts its threads, opens its data, serves,
//! and shuts everything down.

use std::sync::{Arc, OnceLock};

use tempfile::TempDir;
use tokio::sync::watch;
use tracing::warn;

use super::reserved_port::ReservedPort;
use super::{Error, Stopped};
use crate::bootstrap::Network;
use crate::cli::settings::Settings;
use crate::driver::CoreHandle;
use crate::http::MachinePages;
use crate::logging::AuditLog;
use crate::member::{self, MemberOptions, StopMode};
use crate::metrics::Metrics;
use crate::server::{EarlyPorts, Keyrings, MemberServer, Ports, lifecycle_log};
use crate::spans::Spans;
use crate::tls::Keyring;
use crate::tokens::Tokens;
use crate::transport::{Dialer, IoThreads, SocketSource, Sockets};

/// Everything that a start needs. A copy starts the same member again.
#[derive(Clone, Debug)]
pub(super) struct Launch {
    pub(super) settings: Settings,
    pub(super) opening: MemberOptions,
    /// Whether the peer URLs and the token were made up for this start, so that no existing cluster
    /// can know them. See [`Network`].
    pub(super) has_new_urls: bool,
    /// Makes the connections to other members.
    pub(super) sockets: Arc<dyn SocketSource>,
    pub(super) _reserved: Arc<ReservedResources>,
}

/// The ports and the folder that were chosen for a member.
#[derive(Debug, Default)]
pub(super) struct ReservedResources {
    pub(super) ports: Vec<ReservedPort>,
    pub(super) folder: Option<TempDir>,
}

/// The state that a member's thread reports to its owner.
#[derive(Default)]
pub(super) struct Status {
    /// Present while the member is open. It keeps the store open, so nobody may hold on to it.
    pub(super) core: Option<CoreHandle>,
    /// The first port for clients, as it was bound.
    pub(super) client_port: u16,
    pub(super) is_serving: bool,
    /// Set last, when the member's threads have ended.
    pub(super) end: Option<Result<Stopped, Error>>,
}

impl Launch {
    pub(super) fn new(settings: Settings) -> Self {
        Self {
            settings,
            opening: MemberOptions::default(),
            has_new_urls: false,
            sockets: Arc::new(Sockets),
            _reserved: Arc::default(),
        }
    }

    /// Runs the member to its end. With `--join`, a removed member starts again as a new member.
    /// After `cluster recover`, the member starts again as the only voter. Blocks the thread.
    pub(super) fn run(&self, status: &watch::Sender<Status>) -> Result<Stopped, Error> {
        let keyrings = Keyrings::read(&self.settings).map_err(Error::Start)?;
        let mut run = self.next_run(self.settings.is_forced_alone);
        let mut end = run.run_member(&keyrings, status);
        let is_stopped = || self.opening.stop.borrow().is_some();
        loop {
            let recovery = run.opening.progress.recovery.accepted.get().copied();
            run = match end {
                Ok(Stopped::Removed) if self.settings.has_join() => self.next_run(false),
                Ok(Stopped::Requested) if recovery.is_some() && !is_stopped() => {
                    let mut recovered = self.next_run(true);
                    recovered.opening.recovery = recovery;
                    recovered
                }
                Ok(stopped) if stopped.is_readable_again() => self.next_run(false),
                end => return end,
            };
            end = match run.run_member(&keyrings, status) {
                Err(_) if is_stopped() => Ok(Stopped::Requested),
                end => end,
            };
        }
    }

    /// Returns a copy for a single run, so that no later run repeats a recovery.
    fn next_run(&self, is_forced_alone: bool) -> Self {
        let mut run = self.clone();
        run.settings.is_forced_alone = is_forced_alone;
        run.opening.progress = Arc::default();
        run
    }

    fn run_member(
        &self,
        keyrings: &Keyrings,
        status: &watch::Sender<Status>,
    ) -> Result<Stopped, Error> {
        let settings = &self.settings;
        let ports = Ports::listen(settings, keyrings).map_err(Error::Start)?;
        lifecycle_log::log_start(settings);
        let tokens = Tokens::open(&settings.token_kind);
        let tokens =
            tokens.map_err(|why| Error::Start(format!("cannot use --auth-token: {why}")))?;
        let metrics = metrics(settings);
        let audit_log = audit_log(settings, &metrics)?;
        let peer_threads = IoThreads::start("peer", 1).map_err(Error::cannot("start a thread"))?;
        let io_threads = IoThreads::for_clients().map_err(Error::cannot("start a thread"))?;
        let dialer = self.dialer(Arc::clone(&keyrings.peer));
        let early = self.early_ports(&metrics, &dialer);
        let server = MemberServer {
            settings,
            metrics,
            tokens,
            spans: spans(settings, &io_threads)?,
            dialer,
            peer_threads: &peer_threads,
            io_threads: &io_threads,
            backup_control: self.opening.backup_control.clone(),
            early: Some(&early),
        };
        peer_threads.next().spawn(keyrings.clone().report_expiry(Arc::clone(&server.metrics)));
        let serve = |ports| self.serve(&server, ports, audit_log.clone(), status);
        let end = early.accept_during(ports, &io_threads, serve);
        let end = end.map_err(Error::cannot("accept connections")).and_then(|end| end);
        status.send_modify(|status| status.core = None);
        server.spans.iter().for_each(Spans::stop);
        io_threads.stop();
        peer_threads.stop();
        // Calls that ended with their threads have added their lines by now.
        audit_log.iter().for_each(|log| log.flush());
        end.inspect(|_| lifecycle_log::log_end(settings, "closed"))
    }

    fn serve(
        &self,
        server: &MemberServer<'_>,
        ports: Ports,
        audit_log: Option<Arc<AuditLog>>,
        status: &watch::Sender<Status>,
    ) -> Result<Stopped, Error> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(Error::cannot("start a runtime"))?;
        let _entered = runtime.enter();
        let network = Network {
            dialer: &server.dialer,
            ports: &ports.peer,
            threads: server.peer_threads,
            has_new_urls: self.has_new_urls,
        };
        let opening = MemberOptions { audit_log, ..self.opening.clone() };
        let member = member::open_at(&self.settings, &server.metrics, network, &opening);
        let member = member.map_err(Error::Start)?;
        if let Some(log) = opening.audit_log {
            member.core.set_audit_log(log);
        }
        status.send_modify(|status| {
            status.core = Some(member.core.clone());
            status.client_port = ports.client_addresses().first().map_or(0, |it| it.port());
        });
        let on_ready = || status.send_modify(|status| status.is_serving = true);
        let serving = server.run_until(member, ports, on_ready, self.stop_or_recovery());
        Ok(match runtime.block_on(serving) {
            Ok(ended) => ended.unwrap_or(Stopped::Requested),
            Err(reason) => Stopped::Failed(reason.to_owned()),
        })
    }

    async fn stop_or_recovery(&self) -> StopMode {
        tokio::select! {
            biased;
            how = self.opening.stop_requested() => how,
            _ = self.opening.progress.recovery.accepted.wait() => {
                warn!("`cluster recover` was run: this member starts again as the only voter");
                StopMode::Orderly
            }
        }
    }

    fn early_ports(&self, metrics: &Arc<Metrics>, dialer: &Dialer) -> EarlyPorts {
        let pages = MachinePages {
            name: self.settings.name.clone(),
            is_recovered: self.settings.is_forced_alone,
            backup: self.settings.backup.clone(),
            addresses: self.settings.addresses(),
            metrics: Arc::clone(metrics),
            dialer: dialer.clone(),
            progress: Arc::clone(&self.opening.progress),
            context: OnceLock::new(),
            is_serving: false.into(),
        };
        EarlyPorts::new(pages, &self.settings.access)
    }

    /// Makes connections to members. If DNS names them and the system's CAs are trusted, their
    /// certificates must be for the discovery domain.
    fn dialer(&self, keyring: Arc<Keyring>) -> Dialer {
        let trusts_system = keyring.security().trusted_ca.is_none();
        let dialer = Dialer::new(keyring).by(Arc::clone(&self.sockets));
        match &self.settings.srv_names {
            Some(names) if trusts_system => dialer.expecting(names.domain.clone()),
            _ => dialer,
        }
    }
}

fn metrics(settings: &Settings) -> Arc<Metrics> {
    let metrics = Metrics::new(settings.quota_backend_bytes);
    for (feature, is_on) in &settings.features {
        metrics.note_feature(feature.name, feature.stage, *is_on);
    }
    if settings.has_extensive_metrics {
        metrics.calls.be_extensive();
    }
    Arc::new(metrics)
}

fn audit_log(settings: &Settings, metrics: &Metrics) -> Result<Option<Arc<AuditLog>>, Error> {
    let Some(audit) = &settings.audit else { return Ok(None) };
    let dropped = metrics.audit_dropped.clone();
    let log = AuditLog::open(audit, move || dropped.add(1)).map_err(|why| {
        Error::Start(format!(
            "cannot open --audit-log {}: {why}; set a file in a directory that this user can write",
            audit.output.name()
        ))
    })?;
    Ok(Some(Arc::new(log)))
}

fn spans(settings: &Settings, threads: &IoThreads) -> Result<Option<Spans>, Error> {
    // Spans need a runtime that runs until the last of them is sent.
    let _entered = threads.next().enter();
    let spans = settings.collector.as_ref().map(Spans::start).transpose();
    spans
        .map_err(|why| Error::Start(format!("cannot send to --distributed-tracing-address: {why}")))
}
