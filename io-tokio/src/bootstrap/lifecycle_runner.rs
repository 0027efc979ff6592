//! Executes the outputs of the core's [`Lifecycle`](quorate_core::lifecycle::Lifecycle) while a
//! member runs: it finds out whether the member has lost its data, and whether its peers share its
//! history.
//!
//! The *record* is the file that identifies this member's data directory and those of its peers. A
//! *history* is everything that one cluster has committed since it was founded or restored. The
//! *replica* is the core's state machine for Raft.
//!
//! Corresponds to nothing in etcd, which refuses such a start or forgets what it acknowledged.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use quorate_core::config::Peer;
use quorate_core::ids::MemberId;
use quorate_core::lifecycle::{Identity, Input, Output};
use quorate_core::member::{ReplicaInput, StateInput};
use quorate_core::start::{Answer, Opened};
use quorate_core::storage::LogContents;
use tokio::sync::watch;
use tracing::{info, warn};

use super::lifecycle::LifecycleTask;
use super::peers_of;
use crate::address::Url;
use crate::cli::settings::Settings;
use crate::disk::first_log::FirstLog;
use crate::disk::identity::IdentityFile;
use crate::driver::{CoreHandle, Loss};
use crate::transport::Dialer;
use crate::transport::peers::{MemberIdentity, Peers, SharedLifecycle};

/// Time between two attempts to write the directory's record.
const RECORD_INTERVAL: Duration = Duration::from_secs(1);

/// Changes each time the replica finds that this member has lost its data.
pub(crate) type LossReceiver = watch::Receiver<Option<Loss>>;

/// Why this member must not serve any more.
pub(crate) struct ShutdownReason {
    /// The cause and the remedy, for the operator.
    pub(crate) advice: String,
    /// Whether the member must not start again either.
    pub(crate) is_lasting: bool,
}

/// Runs the core's `Lifecycle` for a member that is open.
pub struct LifecycleRunner {
    pub(crate) own: MemberIdentity,
    own_urls: Vec<Url>,
    /// The peers that this member knew when it started.
    known: Vec<Peer>,
    /// The peers to ask: those in `known`, or else those that the flags name.
    listed: Vec<Peer>,
    dialer: Dialer,
    peers: Arc<Peers>,
    pub(crate) first_log: FirstLog,
}

impl LifecycleRunner {
    /// `known` are the peers that this member knew when it started.
    pub(crate) fn of(
        settings: &Settings,
        known: &[Peer],
        (own, dialer): (MemberIdentity, Dialer),
        peers: Arc<Peers>,
        first_log: FirstLog,
    ) -> Self {
        let mut listed = known.to_vec();
        if listed.is_empty() {
            listed = peers_of(settings, &settings.initial_cluster);
            listed.retain(|peer| peer.name != settings.name);
        }
        let own_urls = settings.advertise_peer.clone();
        let known = known.to_vec();
        Self { own, own_urls, known, listed, dialer, peers, first_log }
    }

    /// Tells `lifecycle` that the member opens with this log. Returns the task that drives
    /// `lifecycle`, and the inputs that the replica needs before its event loop first runs.
    pub(crate) fn open(
        &self,
        lifecycle: &Arc<SharedLifecycle>,
        opened: Opened,
        log: &LogContents,
    ) -> (LifecycleTask, Vec<ReplicaInput>) {
        let opened = Opened { peers: self.listed.clone(), ..opened };
        lifecycle.with(|lifecycle, now| lifecycle.open(opened, log, &self.known, now));
        let mut task = LifecycleTask::new(lifecycle, &self.dialer, &self.own_urls);
        let mut inputs = Vec::new();
        while let Some(output) = task.poll_output() {
            let file = self.first_log.identity();
            match output {
                Output::Record(identity) => match file.write(&identity) {
                    Ok(()) => lifecycle.handle(Input::Recorded),
                    Err(_) => task.pending.push(write_record(file, identity).boxed()),
                },
                Output::ToReplica(input) => inputs.push(input),
                other => unreachable!("only a turn leads to the output {other:?}"),
            }
        }
        // The peer streams open only now, because their greetings contain the record.
        self.peers.names().learn(self.known.iter().map(|it| (it.id, &*it.name, &*it.peer_urls)));
        self.peers.set_lifecycle(lifecycle);
        lifecycle.refresh();
        (task, inputs)
    }

    /// Drives the `Lifecycle` until it decides that the member must stop.
    pub(crate) async fn run(
        self,
        mut task: LifecycleTask,
        mut losses: LossReceiver,
        core: CoreHandle,
    ) -> ShutdownReason {
        task.lifecycle.follow(core.clone());
        let mut input = None;
        loop {
            task.turn(input);
            while let Some(output) = task.poll_output() {
                match output {
                    Output::Record(identity) => {
                        task.pending
                            .push(write_record(self.first_log.identity(), identity).boxed());
                    }
                    Output::ToReplica(input) => core.send_to_replica(input),
                    Output::Step(step) => core.send_to_state(StateInput::Autopilot(step)),
                    Output::FirstStart { is_certain } => self.note_first_start(is_certain).await,
                    Output::DataLost { leader, silent } => self.log_loss(leader, &silent),
                    Output::Stop { advice, is_lasting } => {
                        core.close_clients();
                        return ShutdownReason { advice, is_lasting };
                    }
                    Output::Ask(_)
                    | Output::AskProfile { .. }
                    | Output::Log(_)
                    | Output::Warn(_)
                    | Output::Restore(_)
                    | Output::Decided(_) => unreachable!("the task or the start has executed it"),
                }
            }
            self.peers.note_other_cluster();
            input = tokio::select! {
                biased;
                Ok(()) = losses.changed() => {
                    let loss = *losses.borrow_and_update();
                    loss.map(|Loss { leader }| Input::DataLost { leader })
                }
                input = task.wait() => input,
            };
            if let Some(Input::Answered { outcome: Ok(answer), .. }) = &input {
                self.learn_names(answer);
            }
        }
    }

    /// Learns the members' names from a peer's answer. A member that has lost its data has no
    /// member list from which to take names for its log lines.
    fn learn_names(&self, Answer { cluster, members, .. }: &Answer) {
        let unnamed =
            members.iter().filter(|it| self.peers.names().name(MemberId(it.id)).is_empty());
        let named: Vec<_> =
            unnamed.map(|it| (MemberId(it.id), &*it.name, &*it.peer_urls)).collect();
        if *cluster == self.own.cluster {
            self.peers.names().learn(named);
        }
    }

    async fn note_first_start(&self, is_certain: bool) {
        info!("local-member-id" = %self.own.member, "this member starts for the first time");
        if !is_certain {
            return;
        }
        let first_log = self.first_log.clone();
        // This thread also runs the replica's loop, which must not wait for a disk.
        let created = tokio::task::spawn_blocking(move || first_log.create()).await;
        if let Ok(Err(fault)) = created {
            warn!(
                error = fault.what,
                "cannot note that this member is new; it asks the others again at its next start"
            );
        }
    }

    fn log_loss(&self, leader: Option<MemberId>, silent: &[String]) {
        let own = self.own.member;
        if let Some(leader) = leader {
            warn!(
                "local-member-id" = %own, %leader, "leader-name" = self.peers.names().name(leader),
                "this member lost its data: it does not vote, and nothing counts on it, until the \
                 leader has sent it a snapshot"
            );
        } else {
            warn!(
                "local-member-id" = %own, silent = silent.join(","),
                advice = "if most voters have lost their data for good, stop all members, and run \
                          `quorate utl recover` on one that has data",
                "this member lost its data, and the members that answer cannot elect a leader \
                 without it: the cluster waits until one that does not answer is back with its data"
            );
        }
    }
}

/// Writes the record, however many attempts that takes.
async fn write_record(file: IdentityFile, identity: Identity) -> Input {
    let mut has_warned = false;
    loop {
        let file = file.clone();
        let identity = identity.clone();
        // This thread also runs the replica's loop, which must not wait for a disk.
        match tokio::task::spawn_blocking(move || file.write(&identity)).await {
            Ok(Ok(())) => return Input::Recorded,
            Ok(Err(fault)) if !std::mem::replace(&mut has_warned, true) => warn!(
                error = fault.what,
                "cannot record the data directories of other members; this member takes no \
                 message of a new one until its disk works again"
            ),
            _ => {}
        }
        tokio::time::sleep(RECORD_INTERVAL).await;
    }
}
