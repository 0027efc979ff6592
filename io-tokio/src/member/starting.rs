//! Finds out which member a process is, and loads or creates that member's log.

use std::sync::Arc;

use quorate_core::config::Peer;
use quorate_core::error::StorageFault;
use quorate_core::member::{Config, State};
use quorate_core::recovery::Revisions;
use quorate_core::schema::{is_adopted, meta};
use quorate_core::start::directory::{self, Contents, Refusal, Step};
use quorate_core::start::{BlankLog, Decision};
use quorate_core::storage::{LogContents, Table};
use tracing::info;

use super::{MemberOptions, configure, force_alone, is_blank, load_log, open_disk};
use crate::backup::restore::RestoreSettings;
use crate::bootstrap::{self, Bootstrap, Network, Restorer};
use crate::cli::settings::Settings;
use crate::clock::Clock;
use crate::disk::other_history::OtherHistory;
use crate::disk::recovery::Recovered;
use crate::disk::without_join::WithoutJoin;
use crate::disk::{DataDir, MemberIdentity, faults, recovery, wal};
use crate::recording::Recorder;
use crate::transport::peers::SharedLifecycle;

/// A process that has locked its data directory.
pub(super) struct StartingMember<'a> {
    pub(super) settings: &'a Settings,
    pub(super) dir: &'a DataDir,
    pub(super) lifecycle: &'a Arc<SharedLifecycle>,
    pub(super) network: Network<'a>,
    pub(super) options: &'a MemberOptions,
}

/// A member whose disk and state are open.
pub(super) struct LoadedMember {
    pub(super) config: Config,
    /// The members that a first start has found.
    pub(super) known: Vec<Peer>,
    pub(super) clock: Clock,
    pub(super) found: Recovered,
    pub(super) state: State,
    pub(super) recorder: Option<Recorder>,
    pub(super) log: LogContents,
}

impl StartingMember<'_> {
    pub(super) fn load(&self) -> Result<LoadedMember, String> {
        let fault = |fault: StorageFault| fault.what;
        self.check_directory().map_err(fault)?;
        if !self.dir.is_initialised() {
            return self.open(self.begin(None)?);
        }
        let loaded = self.open(self.stored_member().map_err(fault)?)?;
        // A member that joins with `--initial-cluster-state existing` does not decide again,
        // because its flags need not be complete any more. It waits for the leader to contact it.
        let may_begin_again = self.settings.is_new_cluster || self.settings.has_join();
        if !is_blank(&loaded.log) || !may_begin_again {
            return Ok(loaded);
        }
        // The log is empty: an earlier first start ended before it wrote an entry. Decide again.
        let Config { cluster, member, has_served, .. } = loaded.config;
        drop(loaded);
        self.open(self.begin(Some(BlankLog { cluster, member, is_first: !has_served }))?)
    }

    fn check_directory(&self) -> Result<(), StorageFault> {
        let dir = self.dir;
        let marker = OtherHistory::within(self.dir.member());
        let has_log = dir.is_initialised();
        let has_rows = !has_log && dir.store().exists() && recovery::has_rows(dir)?;
        let contents = Contents { has_log, has_rows, marker: marker.read()? };
        contents.check().map_err(|refusal| match refusal {
            Refusal::StoreWithoutLog => recovery::store_without_log(dir),
            Refusal::OtherHistory(advice) => {
                let advice = marker.with_way_back(&advice);
                StorageFault::new(format!("an earlier run has found this: {advice}"))
            }
        })
    }

    /// The member that the log belongs to.
    fn stored_member(&self) -> Result<Bootstrap, StorageFault> {
        let MemberIdentity { member, cluster } = recovery::read_identity(self.dir)?;
        let has_served = !self.dir.first_log().exists();
        let etcd_members = self.dir.etcd_members().read()?;
        Ok(Bootstrap {
            member,
            cluster,
            peers: Vec::new(),
            is_new: false,
            has_served,
            etcd_members,
        })
    }

    fn open(&self, bootstrap: Bootstrap) -> Result<LoadedMember, String> {
        let Self { settings, dir, options, .. } = *self;
        let fault = |fault: StorageFault| fault.what;
        let faults = faults::parse(std::env::var(faults::FAULT_LOG_ENV).ok().as_deref())?;
        let log_settings = wal::Settings { faults, ..options.log_settings() };
        let clock = Clock::start();
        let known = bootstrap.peers.clone();
        let mut config = configure(settings, options, dir, bootstrap);
        let opened = open_disk(settings, dir, &log_settings, &config, clock.now());
        let (mut found, state, recorder) = opened.map_err(fault)?;
        config.newcomers_need_snapshot = is_adopted(found.snapshot.as_ref()).map_err(fault)?;
        let roster = found.snapshot.get(Table::Meta, meta::ROSTER.as_bytes()).map_err(fault)?;
        if !settings.has_join() && roster.is_none() {
            WithoutJoin::within(dir.member()).create().map_err(fault)?;
        }
        let mut log = load_log(&config, &found).map_err(fault)?;
        if settings.is_forced_alone && !is_blank(&log) {
            let revisions = options.recovery.unwrap_or(Revisions::RaisedUnlessAlone);
            force_alone(&config, &mut found, &mut log, revisions)?;
        }
        Ok(LoadedMember { config, known, clock, found, state, recorder, log })
    }

    /// Lets the core decide whether a member with an empty log founds a cluster or joins one, and
    /// prepares the disk for that.
    fn begin(&self, log: Option<BlankLog>) -> Result<Bootstrap, String> {
        let Self { settings, lifecycle, network, options, .. } = *self;
        let fault = |fault: StorageFault| fault.what;
        let restorer = settings.restore.clone().map(|from| {
            let owner = settings.addresses().owner(network.dialer, None);
            Restorer::new(RestoreSettings { owner, ..from }, self.dir.member())
        });
        let deciding = bootstrap::first_start(settings, lifecycle, log, network, restorer.as_ref());
        let decided = network.threads.next().block_on(async {
            tokio::select! {
                biased;
                _ = options.stop_requested() => Err("the start was cancelled".to_owned()),
                outcome = deciding => outcome,
            }
        })?;
        let Bootstrap { cluster, member, is_new: is_founder, has_served, .. } = decided;
        let decision = Decision { cluster, member, peers: Vec::new(), is_founder, has_served };
        let steps = directory::steps(&decision, log, restorer.is_some());
        for step in &steps {
            self.take_step(*step, &decided, restorer.as_ref()).map_err(fault)?;
        }
        let stored = self.stored_member().map_err(fault)?;
        if steps.contains(&Step::InstallRestore) {
            return Ok(stored);
        }
        Ok(Bootstrap { etcd_members: stored.etcd_members, ..decided })
    }

    fn take_step(
        &self,
        step: Step,
        decided: &Bootstrap,
        restorer: Option<&Restorer>,
    ) -> Result<(), StorageFault> {
        let dir = self.dir;
        let log_settings = self.options.log_settings();
        let identity = MemberIdentity { member: decided.member, cluster: decided.cluster };
        match step {
            Step::RemoveBlankLog => recovery::remove_blank_log(dir),
            Step::CreateLog => {
                dir.etcd_members().begin(&decided.etcd_members)?;
                recovery::create_with(dir, identity, &log_settings)
            }
            Step::NoteFirstLog => dir.first_log().create(),
            Step::InstallRestore => {
                let staged = restorer.and_then(Restorer::take_staged);
                let staged =
                    staged.filter(|staged| staged.identity == identity).ok_or_else(|| {
                        StorageFault::new(
                            "the founders changed during the restore; start this machine again",
                        )
                    })?;
                dir.etcd_members().begin(&[])?;
                staged.install(dir, &log_settings)?;
                info!("this machine has restored {}", self.settings.autopilot.restore);
                Ok(())
            }
        }
    }
}
