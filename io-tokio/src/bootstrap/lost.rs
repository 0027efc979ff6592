//! Drives the core's [`HistoryCheck`] while a member runs: whether it lost its data, and whether
//! its peers share its history.
//!
//! Corresponds to nothing in etcd, which refuses such a start or forgets what it acknowledged.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use quorate_core::Machine as _;
use quorate_core::config::Peer;
use quorate_core::ids::MemberId;
use quorate_core::start::{Answer, HistoryCheck, HistoryInput, HistoryOutput, Opened};
use tokio::sync::watch;
use tracing::{info, warn};

use super::{peers_of, questions};
use crate::address::Url;
use crate::cli::settings::Settings;
use crate::clock::Clock;
use crate::disk::first_log::FirstLog;
use crate::driver::{CoreHandle, Loss};
use crate::transport::Dialer;
use crate::transport::peers::{MemberIdentity, Peers, SharedCheck};

/// Longest time in which the machine gets no new view.
const VIEW_INTERVAL: Duration = Duration::from_millis(200);

/// Each time this member finds that it has no data.
pub(crate) type Losses = watch::Receiver<Option<Loss>>;

/// The check has found that this member must not serve any more.
pub(crate) struct Diverged {
    /// The cause and the remedy, for the operator.
    pub(crate) advice: String,
    /// Whether the member must not start again either.
    pub(crate) is_lasting: bool,
}

/// The other members, as far as this one knows them.
pub struct Others {
    pub(crate) own: MemberIdentity,
    own_urls: Vec<Url>,
    listed: Vec<Peer>,
    dialer: Dialer,
    peers: Arc<Peers>,
    first_log: FirstLog,
}

impl Others {
    /// The members that this one knew when it started, or those that the flags name.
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
        Self { own, own_urls: settings.advertise_peer.clone(), listed, dialer, peers, first_log }
    }

    /// Creates the machine, and lets it decide whose messages the transport takes.
    pub(crate) fn check(&self, opened: Opened) -> Arc<SharedCheck> {
        let (clock, opened) = (Clock::start(), Opened { peers: self.listed.clone(), ..opened });
        let check = Arc::new(SharedCheck::new(HistoryCheck::new(opened, clock.now()), clock));
        self.peers.check_history(Arc::clone(&check));
        check
    }

    /// Runs the machine until it stops the member.
    pub(crate) async fn run(
        self,
        check: Arc<SharedCheck>,
        mut losses: Losses,
        core: CoreHandle,
    ) -> Diverged {
        let mut pending = FuturesUnordered::new();
        let mut input = None;
        loop {
            check.lock().observe(core.newest_facts());
            input.take().into_iter().for_each(|input| check.handle(input));
            check.lock().handle_timeout(check.clock.now());
            let outputs: Vec<_> = std::iter::from_fn(|| check.lock().poll_output()).collect();
            for output in outputs {
                match output {
                    HistoryOutput::Ask(question) => {
                        pending.push(questions::answer(&self.dialer, &self.own_urls, question));
                    }
                    HistoryOutput::NeverServed { is_certain } => {
                        self.note_first_start(&core, is_certain).await;
                    }
                    HistoryOutput::DataLost { leader, silent } => self.log_loss(leader, &silent),
                    HistoryOutput::Warn(text) => warn!("{text}"),
                    HistoryOutput::Stop { advice, is_lasting } => {
                        core.close_clients();
                        return Diverged { advice, is_lasting };
                    }
                }
            }
            let rest = check.clock.until(check.lock().poll_timeout());
            input = tokio::select! {
                biased;
                Some((url, outcome)) = pending.next() => {
                    outcome.iter().for_each(|answer| self.learn_names(answer));
                    Some(HistoryInput::Answered { url, outcome })
                }
                Ok(()) = losses.changed() => {
                    let loss = *losses.borrow_and_update();
                    loss.map(|Loss { leader }| HistoryInput::DataLost { leader })
                }
                () = check.changed.notified() => None,
                () = tokio::time::sleep(rest.unwrap_or(VIEW_INTERVAL).min(VIEW_INTERVAL)) => None,
            };
        }
    }

    /// A member without data knows no names for its log lines.
    fn learn_names(&self, Answer { cluster, members, .. }: &Answer) {
        let unnamed =
            members.iter().filter(|it| self.peers.names().name(MemberId(it.id)).is_empty());
        let named: Vec<_> =
            unnamed.map(|it| (MemberId(it.id), &*it.name, &*it.peer_urls)).collect();
        if *cluster == self.own.cluster {
            self.peers.names().learn(named);
        }
    }

    async fn note_first_start(&self, core: &CoreHandle, is_certain: bool) {
        info!("local-member-id" = %self.own.member, "this member starts for the first time");
        core.never_served();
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
                "this member lost its data, and the members that answer cannot elect a leader \
                 without it: the cluster waits until one that does not answer is back with its data"
            );
        }
    }
}
