//! Lets the core decide whether a member with an empty Raft log founds a cluster or joins one, and
//! listens on the peer ports meanwhile.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::lifecycle::Output;
use quorate_core::membership::MemberRecord;
use quorate_core::start::{BlankLog, Decision, Flags, Start, StartRefusal};
use tracing::info;

use super::lifecycle::LifecycleTask;
use super::{Bootstrap, BootstrapError, Restorer, join, show, texts};
use crate::cli::settings::Settings;
use crate::disk::set_aside;
use crate::transport::bind::Bound;
use crate::transport::listen::Connections;
use crate::transport::peers::{SharedLifecycle, take_greetings};
use crate::transport::{Dialer, IoThreads};

/// How long open requests of peers may still finish after the decision.
const DRAIN_MAX: Duration = Duration::from_millis(100);

/// The means to meet other members before this one runs.
#[derive(Clone, Copy)]
pub(crate) struct Network<'a> {
    pub(crate) dialer: &'a Dialer,
    /// The peer ports, which the member serves afterwards.
    pub(crate) ports: &'a [Bound],
    pub(crate) threads: &'a IoThreads,
    /// Whether the peer URLs and the token were made up for this start. No existing cluster can
    /// know them, so the member founds its own without looking for one.
    pub(crate) has_new_urls: bool,
}

impl Network<'_> {
    /// Serves the peer ports until the state machine has decided.
    async fn decide(
        self,
        settings: &Settings,
        lifecycle: &Arc<SharedLifecycle>,
        restorer: Option<&Restorer>,
    ) -> Result<Bootstrap, String> {
        let ports: Result<Vec<Bound>, _> = self.ports.iter().map(Bound::try_clone).collect();
        let ports = ports.map_err(|error| format!("cannot listen for other members: {error}"))?;
        let connections = Connections::default();
        let deciding = async {
            let outcome = decide(settings, lifecycle, self.dialer, restorer).await;
            connections.drain(DRAIN_MAX).await;
            outcome
        };
        let listening = take_greetings(ports, lifecycle, &connections, self.threads);
        match tokio::join!(biased; listening, deciding).1 {
            Err(StartRefusal::Contradiction(advice)) => Err(advice),
            outcome => conclude(settings, self.dialer, outcome).await.map_err(|it| it.to_string()),
        }
    }
}

/// Decides whether a member with an empty Raft log founds a cluster or joins one.
///
/// # Errors
/// Why it cannot start, and what to do.
pub(crate) async fn first_start(
    settings: &Settings,
    lifecycle: &Arc<SharedLifecycle>,
    log: Option<BlankLog>,
    network: Network<'_>,
    restorer: Option<&Restorer>,
) -> Result<Bootstrap, String> {
    if settings.has_join() {
        let former = set_aside::former_cluster(&settings.data_dir).map_err(|fault| fault.what)?;
        lifecycle.with(|lifecycle, now| lifecycle.join(log, former, now));
        let found = network.decide(settings, lifecycle, restorer).await?;
        let verb = if found.is_new { "founds" } else { "joins" };
        info!("this machine {verb} cluster {} as member {}", found.cluster, found.member);
        return Ok(found);
    }
    let (settings, named) = super::describe(settings).await.map_err(|error| error.to_string())?;
    info!("this member has no data: it looks for the members of a running cluster first");
    let flags = flags(&settings, named);
    let start = |now| match log {
        None if network.has_new_urls || crate::test_points::is_set("new-urls") => {
            Start::at_new_urls(flags, now)
        }
        _ => Start::new(flags, log, now),
    };
    lifecycle.with(|lifecycle, now| lifecycle.start(start(now)));
    network.decide(&settings, lifecycle, None).await
}

/// The state machine's flags, for the cluster that the settings name.
pub(super) fn flags(settings: &Settings, named: Bootstrap) -> Flags {
    let Bootstrap { member, cluster, peers, .. } = named;
    let is_new = settings.is_new_cluster;
    let election_timeout = settings.election_timeout;
    Flags { cluster, member, peers, is_new, election_timeout }
}

/// Runs the state machine until it has decided.
pub(super) async fn decide(
    settings: &Settings,
    lifecycle: &Arc<SharedLifecycle>,
    dialer: &Dialer,
    restorer: Option<&Restorer>,
) -> Result<Decision, StartRefusal> {
    let mut task = LifecycleTask::new(lifecycle, dialer, &settings.advertise_peer);
    let mut input = None;
    loop {
        task.turn(input);
        input = match task.poll_output() {
            None => task.wait().await,
            Some(Output::Decided(outcome)) => return outcome,
            Some(Output::Restore(decision)) => {
                let restorer = restorer.expect("the core restores only with --restore-from");
                task.pending.push(restorer.attempt(decision));
                None
            }
            Some(other) => unreachable!("only a member that is open has the output {other:?}"),
        };
    }
}

/// Turns the core's decision into a `Bootstrap`; when joining, it also finds out which members run
/// etcd. Turns a refusal into etcd's error text.
pub(super) async fn conclude(
    settings: &Settings,
    dialer: &Dialer,
    outcome: Result<Decision, StartRefusal>,
) -> Result<Bootstrap, BootstrapError> {
    let Decision { cluster, member, peers, is_founder: is_new, has_served } =
        outcome.map_err(|refusal| match refusal {
            StartRefusal::NotListed(members) => not_listed(settings, &members),
            StartRefusal::NoAnswer(why) | StartRefusal::Contradiction(why) => {
                BootstrapError::CannotAsk(why)
            }
        })?;
    let found = Bootstrap { member, cluster, peers, is_new, has_served, etcd_members: Vec::new() };
    if is_new { Ok(found) } else { join::find_etcd(dialer, found).await }
}

fn not_listed(settings: &Settings, running: &[MemberRecord]) -> BootstrapError {
    let listed = &settings.initial_cluster;
    if listed.len() == running.len() {
        return BootstrapError::NoMatch(texts(&settings.advertise_peer).join(","));
    }
    let urls: Vec<_> = running.iter().flat_map(|member| member.peer_urls.clone()).collect();
    BootstrapError::CountMismatch(
        format!("{} members ({})", listed.len(), show(listed)),
        format!("{} ({})", running.len(), urls.join(",")),
    )
}
