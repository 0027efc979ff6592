//! Drives the core's [`Join`] before a member with `--join` opens, and its [`Autopilot`] later.

use std::sync::Arc;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use quorate_core::Machine as _;
use quorate_core::autopilot::{Autopilot, Input, Join, Output};
use quorate_core::member::StateInput;
use quorate_core::start::{BlankLog, Decision, Greeting, Opened};
use tokio::sync::mpsc;
use tracing::{info, warn};

use super::first_start::conclude;
use super::lost::Diverged;
use super::{Bootstrap, Network};
use crate::cli::settings::Settings;
use crate::clock::Clock;
use crate::disk::set_aside;
use crate::driver::CoreHandle;
use crate::metrics::Metrics;
use crate::mutex::Mutex;
use crate::transport::Dialer;
use crate::transport::peers::Peers;
use crate::transport::peers::profiles::{self, SharedAutopilot};

/// Waits until this machine founds a cluster, or has been added to one.
pub(super) async fn join(
    settings: &Settings,
    log: Option<BlankLog>,
    network: Network<'_>,
) -> Result<Bootstrap, String> {
    let former = set_aside::former_cluster(&settings.data_dir).map_err(|fault| fault.what)?;
    let clock = Clock::start();
    let join = Join::new(settings.autopilot.clone(), log, former, rand::random(), clock.now());
    let join = Arc::new(Mutex::new(join));
    let deciding = async |greetings| decide(&join, clock, network.dialer, greetings).await;
    let decision = network.listen_while(Some(Arc::clone(&join)), deciding).await?;
    let verb = if decision.is_founder { "founds" } else { "joins" };
    info!("this machine {verb} cluster {} as member {}", decision.cluster, decision.member);
    conclude(settings, network.dialer, Ok(decision)).await.map_err(|error| error.to_string())
}

async fn decide(
    join: &Mutex<Join>,
    clock: Clock,
    dialer: &Dialer,
    mut greetings: mpsc::Receiver<Greeting>,
) -> Decision {
    let mut pending = FuturesUnordered::new();
    loop {
        join.lock().handle_timeout(clock.now());
        for output in std::iter::from_fn(|| join.lock().poll_output()) {
            match output {
                Output::Ask { url, profile } => pending.push(profiles::ask(dialer, url, profile)),
                Output::Log(text) => info!("{text}"),
                Output::Decided(decision) => return decision,
                _ => {}
            }
        }
        let rest = clock.until(join.lock().poll_timeout()).unwrap_or_default();
        let input = tokio::select! {
            biased;
            Some(answered) = pending.next() => answered,
            Some(greeting) = greetings.recv() => Input::Greeted(greeting),
            () = tokio::time::sleep(rest) => continue,
        };
        join.lock().handle(clock.now(), input);
    }
}

/// Gives a member its autopilot.
pub(crate) fn create(settings: &Settings, opened: &Opened, peers: &Peers) -> Arc<SharedAutopilot> {
    let clock = Clock::start();
    let machine = Mutex::new(Autopilot::new(settings.autopilot.clone(), opened, clock.now()));
    let autopilot = Arc::new(SharedAutopilot { machine, clock });
    peers.set_autopilot(Arc::clone(&autopilot));
    autopilot
}

/// Runs the machine until it stops the member.
pub(crate) async fn run(
    autopilot: Arc<SharedAutopilot>,
    core: CoreHandle,
    peers: Arc<Peers>,
    dialer: Dialer,
    metrics: Arc<Metrics>,
) -> Diverged {
    let (core, dialer) = (&core, &dialer);
    let mut pending = FuturesUnordered::new();
    loop {
        autopilot.with(core, |machine, now| {
            machine.handle_timeout(now);
            metrics.other_cluster.set(machine.status(now).has_other_cluster.into());
        });
        for output in std::iter::from_fn(|| autopilot.machine.lock().poll_output()) {
            match output {
                Output::Ask { url, profile } => pending.push(profiles::ask(dialer, url, profile)),
                Output::Log(text) => info!("{text}"),
                Output::Warn(text) => warn!("{text}"),
                Output::Step(step) => core.send_to_state(StateInput::Autopilot(step)),
                Output::Locate { member, url } => peers.locate(member, url),
                Output::Stop(advice) => {
                    core.close_clients();
                    return Diverged { advice, is_lasting: true };
                }
                _ => {}
            }
        }
        let rest = autopilot.clock.until(autopilot.machine.lock().poll_timeout());
        let Some(rest) = rest else { return std::future::pending().await };
        tokio::select! {
            biased;
            Some(input) = pending.next() => autopilot.with(core, |it, now| it.handle(now, input)),
            () = tokio::time::sleep(rest) => {}
        }
    }
}
