//! Drives the core's [`Start`]: asks its questions, and listens for greetings on the peer ports.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use quorate_core::Machine as _;
use quorate_core::autopilot::Join;
use quorate_core::membership::MemberRecord;
use quorate_core::start::{
    BlankLog, Decision, Flags, Greeting, Start, StartInput, StartOutput, StartRefusal,
};
use quorate_core::time::Time;
use tokio::sync::mpsc;
use tracing::{info, warn};

use super::{Bootstrap, BootstrapError, join, questions, show, texts};
use crate::cli::settings::Settings;
use crate::clock::Clock;
use crate::mutex::Mutex;
use crate::transport::bind::Bound;
use crate::transport::listen::Connections;
use crate::transport::peers::take_greetings;
use crate::transport::{Dialer, IoThreads};

/// Greetings that wait for the machine.
const GREETINGS_MAX: usize = 64;
/// Time in which requests that have arrived are still answered.
const DRAIN_MAX: Duration = Duration::from_millis(100);

/// The means to meet other members before this one runs.
#[derive(Clone, Copy)]
pub(crate) struct Network<'a> {
    pub(crate) dialer: &'a Dialer,
    /// The peer ports, which the member serves afterwards.
    pub(crate) ports: &'a [Bound],
    pub(crate) threads: &'a IoThreads,
    /// Whether the peer URLs and the token were made up for this start.
    pub(crate) has_new_urls: bool,
}

impl Network<'_> {
    /// Serves the peer ports while `decide` runs, and passes it the greetings.
    pub(super) async fn listen_while<T>(
        self,
        join: Option<Arc<Mutex<Join>>>,
        decide: impl AsyncFnOnce(mpsc::Receiver<Greeting>) -> T,
    ) -> Result<T, String> {
        let ports: Result<Vec<Bound>, _> = self.ports.iter().map(Bound::try_clone).collect();
        let ports = ports.map_err(|error| format!("cannot listen for other members: {error}"))?;
        let (greet, greetings) = mpsc::channel(GREETINGS_MAX);
        let connections = Connections::default();
        let deciding = async {
            let outcome = decide(greetings).await;
            connections.drain(DRAIN_MAX).await;
            outcome
        };
        let listening = take_greetings(ports, greet, join, &connections, self.threads);
        Ok(tokio::join!(biased; listening, deciding).1)
    }
}

/// Decides what a member without entries becomes.
///
/// # Errors
/// Why it cannot start, and what to do.
pub(crate) async fn first_start(
    settings: &Settings,
    log: Option<BlankLog>,
    network: Network<'_>,
) -> Result<Bootstrap, String> {
    if settings.has_join() {
        return super::autopilot::join(settings, log, network).await;
    }
    let Network { dialer, has_new_urls, .. } = network;
    let (settings, named) = super::describe(settings).await.map_err(|error| error.to_string())?;
    info!("this member has no data: it looks for the members of a running cluster first");
    let flags = flags(&settings, named);
    let start = |now| match log {
        None if has_new_urls || crate::test_points::is_set("new-urls") => {
            Start::at_new_urls(flags, now)
        }
        _ => Start::new(flags, log, now),
    };
    let deciding = async |greetings| decide(&settings, start, dialer, greetings).await;
    let outcome = network.listen_while(None, deciding).await?;
    match outcome {
        Err(StartRefusal::Contradiction(advice)) => Err(advice),
        outcome => conclude(&settings, dialer, outcome).await.map_err(|error| error.to_string()),
    }
}

/// The machine's flags, for the cluster that the settings name.
pub(super) fn flags(settings: &Settings, named: Bootstrap) -> Flags {
    let Bootstrap { member, cluster, peers, .. } = named;
    let (is_new, election_timeout) = (settings.is_new_cluster, settings.election_timeout);
    Flags { cluster, member, peers, is_new, election_timeout }
}

/// Creates the machine, and runs it until it has decided.
pub(super) async fn decide(
    settings: &Settings,
    start: impl FnOnce(Time) -> Start,
    dialer: &Dialer,
    mut greetings: mpsc::Receiver<Greeting>,
) -> Result<Decision, StartRefusal> {
    let clock = Clock::start();
    let mut start = start(clock.now());
    let mut pending = FuturesUnordered::new();
    loop {
        start.handle_timeout(clock.now());
        while let Some(output) = start.poll_output() {
            match output {
                StartOutput::Ask(question) => {
                    pending.push(questions::answer(dialer, &settings.advertise_peer, question));
                }
                StartOutput::Warn(text) => warn!("{text}"),
                StartOutput::Decided(outcome) => return outcome,
            }
        }
        let rest = clock.until(start.poll_timeout());
        let input = tokio::select! {
            biased;
            Some((url, outcome)) = pending.next() => StartInput::Answered { url, outcome },
            Some(greeting) = greetings.recv() => StartInput::Greeted(greeting),
            () = tokio::time::sleep(rest.unwrap_or_default()), if rest.is_some() => continue,
        };
        start.handle(clock.now(), input);
    }
}

/// Completes a decision with the programs of the members to join, or words a refusal as etcd does.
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
