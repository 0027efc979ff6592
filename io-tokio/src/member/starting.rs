//! Finds out which member a process is, and loads or creates that member's log.

use std::sync::Arc;

use quorate_core::config::Peer;
use quorate_core::error::StorageFault;
use quorate_core::member::{Config, State};
use quorate_core::schema::is_adopted;
use quorate_core::start::BlankLog;
use quorate_core::storage::LogContents;
use tracing::info;

use super::{Opening, configure, force_alone, is_blank, load_log, open_disk};
use crate::bootstrap::{self, Bootstrap, Network, Restorer};
use crate::cli::settings::Settings;
use crate::clock::Clock;
use crate::disk::other_history::OtherHistory;
use crate::disk::recovery::Recovered;
use crate::disk::staged::Staged;
use crate::disk::{DataDir, MemberIdentity, faults, recovery, wal};
use crate::recording::Recorder;
use crate::transport::peers::SharedLife;

/// A process that has locked its data directory.
pub(super) struct Starting<'a> {
    pub(super) settings: &'a Settings,
    pub(super) dir: &'a DataDir,
    pub(super) life: &'a Arc<SharedLife>,
    pub(super) network: Network<'a>,
    pub(super) opening: &'a Opening,
}

/// A member whose disk and state are open.
pub(super) struct Loaded {
    pub(super) config: Config,
    /// The members that a first start has found.
    pub(super) known: Vec<Peer>,
    pub(super) clock: Clock,
    pub(super) found: Recovered,
    pub(super) state: State,
    pub(super) recorder: Option<Recorder>,
    pub(super) log: LogContents,
}

/// The outcome of the start of a machine without entries.
enum Beginning {
    /// A member that founds or joins a cluster with an empty log.
    Empty(Bootstrap),
    /// The only member of a cluster with this data.
    Restored(Staged),
}

impl Starting<'_> {
    pub(super) fn load(&self) -> Result<Loaded, String> {
        let Self { settings, dir, opening, .. } = *self;
        let fault = |fault: StorageFault| fault.what;
        let faults = faults::parse(std::env::var(faults::FAULT_LOG_ENV).ok().as_deref())?;
        let log_settings = wal::Settings { faults, ..opening.log_settings() };
        let is_restart = dir.is_initialised();
        let bootstrap = self.identify()?;
        let clock = Clock::start();
        let mut known = bootstrap.peers.clone();
        let mut config = configure(settings, opening, dir, bootstrap);
        let open = |config: &Config| open_disk(settings, dir, &log_settings, config, clock.now());
        let (mut found, mut state, mut recorder) = open(&config).map_err(fault)?;
        config.newcomers_need_snapshot = is_adopted(found.snapshot.as_ref()).map_err(fault)?;
        let mut log = load_log(&config, &found).map_err(fault)?;
        if is_blank(&log)
            && is_restart
            && let Some(again) = self.begin_again(&mut config)?
        {
            let again = match again {
                Beginning::Empty(again) => again,
                Beginning::Restored(staged) => {
                    drop((found, state, recorder));
                    recovery::remove_blank_log(dir).map_err(fault)?;
                    self.install(staged).map_err(fault)?;
                    return self.load();
                }
            };
            known.clone_from(&again.peers);
            if (again.cluster, again.member) != (config.cluster, config.member) {
                drop((found, state, recorder));
                self.replace_blank_log(&again).map_err(fault)?;
                config = configure(settings, opening, dir, again);
                (found, state, recorder) = open(&config).map_err(fault)?;
            }
        }
        if settings.is_forced_alone && !is_blank(&log) {
            force_alone(&config, &mut found, &mut log)?;
        }
        Ok(Loaded { config, known, clock, found, state, recorder, log })
    }

    /// Identifies this member: by its log if it has one, otherwise by the settings.
    fn identify(&self) -> Result<Bootstrap, String> {
        let (dir, fault) = (self.dir, |fault: StorageFault| fault.what);
        OtherHistory::within(dir.member()).check().map_err(fault)?;
        if dir.is_initialised() {
            let MemberIdentity { member, cluster } = recovery::read_identity(dir).map_err(fault)?;
            let (peers, is_new, has_served) = (Vec::new(), false, !dir.first_log().exists());
            let etcd_members = dir.etcd_members().read().map_err(fault)?;
            return Ok(Bootstrap { member, cluster, peers, is_new, has_served, etcd_members });
        }
        // A machine that has lost only its log must not tell the others that it has no data.
        if self.settings.restore.is_some() && dir.store().exists() {
            recovery::check_store_is_empty(dir).map_err(fault)?;
        }
        match self.decide(None)? {
            Beginning::Empty(bootstrap) => {
                self.create_log(&bootstrap).map_err(fault)?;
                Ok(bootstrap)
            }
            Beginning::Restored(staged) => {
                self.install(staged).map_err(fault)?;
                self.identify()
            }
        }
    }

    /// Continues a first start that ended before its first entry.
    fn begin_again(&self, config: &mut Config) -> Result<Option<Beginning>, String> {
        // The flags of a member that joins need not be complete any more: it waits to be spoken to.
        if !self.settings.is_new_cluster && !self.settings.has_join() {
            return Ok(None);
        }
        let Config { cluster, member, has_served, .. } = *config;
        let again = self.decide(Some(BlankLog { cluster, member, is_first: !has_served }))?;
        if let Beginning::Empty(again) = &again {
            config.has_served = again.has_served;
            if again.is_new {
                config.bootstrap.clone_from(&again.peers);
            }
        }
        Ok(Some(again))
    }

    /// Lets the core decide what a member without entries becomes.
    fn decide(&self, log: Option<BlankLog>) -> Result<Beginning, String> {
        let Self { settings, life, network, opening, .. } = *self;
        let restorer = settings.restore.clone().map(|from| Restorer::new(from, self.dir.member()));
        let deciding = bootstrap::first_start(settings, life, log, network, restorer.as_ref());
        let decided = network.threads.next().block_on(async {
            tokio::select! {
                biased;
                _ = opening.stop_requested() => Err("the start was cancelled".to_owned()),
                outcome = deciding => outcome,
            }
        })?;
        let Some(restorer) = restorer.filter(|_| decided.is_new) else {
            return Ok(Beginning::Empty(decided));
        };
        let identity = MemberIdentity { member: decided.member, cluster: decided.cluster };
        match restorer.take_staged() {
            Some(staged) if staged.identity == identity => Ok(Beginning::Restored(staged)),
            _ => Err("the founders changed during the restore; start this machine again".into()),
        }
    }

    fn install(&self, staged: Staged) -> Result<(), StorageFault> {
        self.dir.etcd_members().begin(&[])?;
        staged.install(self.dir, &self.opening.log_settings())?;
        info!("this machine has restored {}", self.settings.autopilot.restore);
        Ok(())
    }

    fn create_log(&self, bootstrap: &Bootstrap) -> Result<(), StorageFault> {
        let identity = MemberIdentity { member: bootstrap.member, cluster: bootstrap.cluster };
        self.dir.etcd_members().begin(&bootstrap.etcd_members)?;
        recovery::create_with(self.dir, identity, &self.opening.log_settings())?;
        if bootstrap.has_served { Ok(()) } else { self.dir.first_log().create() }
    }

    fn replace_blank_log(&self, bootstrap: &Bootstrap) -> Result<(), StorageFault> {
        recovery::remove_blank_log(self.dir)?;
        self.create_log(bootstrap)
    }
}
