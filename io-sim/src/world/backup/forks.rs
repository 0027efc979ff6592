//! After the run, its history forks: by recoveries, copies and restores, which share its bucket.
//!
//! ```text
//!   the run ----|-------|                      each fork begins with the data of the last cluster
//!                  '------ recovery ------|    that did not begin beside another one
//!                             |       '------ restore ----->
//!                             '------ a copy beside it ---->
//! ```
//!
//! Writes are lost that way, so it happens outside the run, whose oracles would object.

use quorate_core::backup::unattended::{self, Request};
use quorate_core::backup::{Backup, Inventory, Owner, Settings, Timeline, Wanted};
use quorate_core::config::Peer;
use quorate_core::rng::sample;
use quorate_core::schema::is_adopted;
use quorate_core::time::Duration;

use super::bucket::{BucketObservation, Objects};
use super::restores::{Cluster, restore_for};
use super::single::{Directory, SingleMember};
use crate::world::factory::Factory;
use crate::world::plan::Setup;
use crate::world::plan::numbers::ForkWay;
use crate::world::table::Content;

const TICK_MS: u64 = 500;
/// Clusters write so often after each fork, two seconds apart. Then they are idle until each has
/// searched for other writers, and has vouched for its last state.
const WRITES: u64 = 3;
const IDLE_MS: u64 = 16_000;
/// The time between two surveys, and the number of them in which a leader reads all that it needs.
const SURVEY_MS: u64 = 600_000;
const SURVEYS_PER_ROUND: u64 = 36;
/// The time from the end of a cluster to its replacement.
const OUTAGE_MS: u64 = 10_000;

/// The clusters after the run.
pub(crate) struct Forks<'a, F: Factory> {
    factory: &'a F,
    settings: Settings,
    objects: Objects,
    now_ms: u64,
    /// Each with its member, which stays when it has stopped.
    clusters: Vec<(Cluster, SingleMember<'a, F>)>,
    /// The words of the forks that were made.
    pub(crate) fired: Vec<&'static str>,
    /// Why a fork that must succeed has failed.
    pub(crate) failure: Option<String>,
}

impl<'a, F: Factory> Forks<'a, F> {
    pub(crate) fn new(factory: &'a F, settings: Settings, objects: Objects, now_ms: u64) -> Self {
        // Nothing expires, so each state of these clusters must stay.
        let settings = Settings { retention: Duration::from_secs(86_400), ..settings };
        let clusters = Vec::new();
        let fired = Vec::new();
        Self { factory, settings, objects, now_ms, clusters, fired, failure: None }
    }

    fn open(&self, directory: Directory, has_backup: bool) -> Option<SingleMember<'a, F>> {
        let settings = Settings { seed: sample(self.now_ms, 0, 0, 0), ..self.settings };
        SingleMember::open(
            self.factory,
            directory,
            has_backup.then(|| Backup::new(settings)),
            self.now_ms,
        )
    }

    /// Recovers from an old directory as an earlier release does, in a copy of the bucket.
    pub(crate) fn recover_as_released(
        &mut self,
        directory: Directory,
        timeline: u64,
        is_harmed: bool,
    ) -> Option<BucketObservation> {
        let mut single = self.open(directory, true)?;
        let objects = self.objects.clone();
        single.released_timeline = Some(timeline);
        let before = single.last;
        // Without other members to remove, it has no entries that its old history lacks.
        single.recover(0).filter(|()| single.last != before)?;
        single.lead();
        (0..4).for_each(|_| single.pass(&objects, TICK_MS));
        // The digest of etcd's data begins anew in each term, so the first entry looks like that of
        // the old history. The second survey sees the difference.
        let surveys = u64::from(is_adopted(&single.directory.store).ok()?);
        // It may continue an old span, whose damage the leaders of the run had no need to repair.
        for _ in 0..if is_harmed { SURVEYS_PER_ROUND } else { surveys } {
            [SURVEY_MS, TICK_MS, TICK_MS].into_iter().for_each(|ms| single.pass(&objects, ms));
        }
        self.fired.push("recovered-from-one");
        let applied = single.last.0.get();
        let time_ms = self.now_ms;
        Some(BucketObservation::Recovered { objects, applied, time_ms })
    }

    /// Restarts the run's last leader, which has applied this entry, and makes the setup's forks.
    pub(crate) fn run(
        &mut self,
        directory: Directory,
        applied: u64,
        setup: &[Setup],
    ) -> Option<BucketObservation> {
        setup.iter().find(|it| matches!(it, Setup::Fork { .. }))?;
        let first = self.open(directory, true).filter(|it| it.last.0.get() >= applied)?;
        self.begin(Cluster { has_backup: true, ..Cluster::default() }, first);
        let mut last = 0;
        for setup in setup {
            let Setup::Fork { way, behind, is_beside, has_backup } = *setup else { continue };
            if is_beside != 1 {
                self.clusters[last].0.stopped_ms = Some(self.now_ms);
                self.pass(OUTAGE_MS);
            }
            if let Err(what) = self.fork(last, ForkWay::of(way), behind as usize, has_backup == 1) {
                self.failure = Some(what);
                return None;
            }
            last = if is_beside == 1 { last } else { self.clusters.len() - 1 };
        }
        let clusters = self.clusters.drain(..).map(|(cluster, _)| cluster).collect();
        Some(BucketObservation::Forked { objects: self.objects.clone(), clusters })
    }

    fn fork(
        &mut self,
        of: usize,
        way: ForkWay,
        behind: usize,
        has_backup: bool,
    ) -> Result<(), String> {
        let is_copy = way == ForkWay::Copy;
        let is_restored = way == ForkWay::Restore;
        // A restore takes the last cluster that has written a backup.
        let mut ancestors = std::iter::successors(Some(of), |it| self.clusters[*it].0.parent);
        let of = ancestors.find(|it| !is_restored || self.clusters[*it].0.has_backup).unwrap_or(0);
        let (parent, SingleMember { directory, .. }) = &self.clusters[of];
        // The first state has a revision of the cluster before.
        let at = parent.states.len().saturating_sub(behind.saturating_add(1)).max(1);
        let (_, revision, store) = parent.states[at].clone();
        let mut directory = Directory { store, config: directory.config.clone() };
        if is_restored {
            let wanted = if behind == 0 { Wanted::Newest } else { Wanted::Revision(revision) };
            match self.restore(&directory, parent.timeline, wanted) {
                Ok(store) => directory.store = store,
                // The operator takes the directory instead.
                Err(_) if self.clusters.iter().any(|(it, _)| it.is_copy) => {
                    return self.fork(of, ForkWay::Recovery, behind, has_backup);
                }
                Err(what) => return Err(format!("{wanted:?} of cluster {of} fails: {what}")),
            }
        }
        let mut single = self.open(directory, has_backup).ok_or("a fork does not start")?;
        if way == ForkWay::Recovery {
            single.recover(sample(self.now_ms, 1, 0, 0)).ok_or("a leader cannot be recovered")?;
        }
        self.fired.push(match way {
            ForkWay::Recovery => "fork-recovery",
            ForkWay::Copy => "fork-copy",
            ForkWay::Restore => "fork-restore",
        });
        let old_timeline = parent.timeline;
        let parent = Some(of);
        self.begin(Cluster { parent, is_restored, is_copy, has_backup, ..<_>::default() }, single);
        if is_restored && has_backup { self.check_next_loss(old_timeline) } else { Ok(()) }
    }

    /// Checks that `--restore-from` would not go back behind the cluster that was just restored,
    /// whether or not the settings still name the timeline from which that has begun.
    fn check_next_loss(&mut self, old_id: u64) -> Result<(), String> {
        let inventory = Inventory::load(&self.objects.reader()).map_err(|it| it.to_string())?;
        let newest = self.clusters.last().map(|(cluster, _)| cluster.timeline);
        for timeline in [None, Some(Timeline { id: old_id, key: self.settings.key })] {
            let request = Request { wanted: Wanted::Newest, timeline, given_up: None };
            match unattended::choose(request, &inventory, &inventory, &Owner::default()) {
                Ok(chosen) if Some(chosen.id) == newest => self.fired.push("restore-from-newest"),
                Ok(chosen) => return Err(format!("--restore-from goes back to timeline {chosen}")),
                Err(_) => self.fired.push("restore-from-refused"),
            }
        }
        Ok(())
    }

    /// Does what `quorate backup restore --timeline` does, for the member of this directory.
    fn restore(&self, old: &Directory, id: u64, wanted: Wanted) -> Result<Content, String> {
        let timeline = Timeline { id, key: self.settings.key };
        let id = old.config.member;
        let name = old.config.name.clone();
        let founder = Peer { id, name, peer_urls: vec!["http://a".into()] };
        restore_for(&self.objects, timeline, wanted, vec![founder], self.now_ms)
    }

    /// Lets a new cluster lead, and all that run write.
    fn begin(&mut self, cluster: Cluster, mut single: SingleMember<'a, F>) {
        single.lead();
        self.clusters.push((cluster, single));
        for round in 0..=WRITES {
            for (number, (cluster, single)) in self.clusters.iter_mut().enumerate() {
                if cluster.stopped_ms.is_some() {
                    continue;
                }
                if round > 0 {
                    single.put(format!("{number} at {}", self.now_ms));
                }
                let revision = single.view.as_ref().map_or(0, |view| view.kv().revision().get());
                cluster.states.push((self.now_ms, revision, single.directory.store.clone()));
            }
            self.pass(2_000);
        }
        self.pass(IDLE_MS);
    }

    fn pass(&mut self, ms: u64) {
        for _ in 0..ms / TICK_MS {
            self.now_ms += TICK_MS;
            for (cluster, single) in self.clusters.iter_mut().filter(|it| it.0.stopped_ms.is_none())
            {
                single.pass(&self.objects, TICK_MS);
                cluster.timeline = single.view.as_ref().map_or(0, |view| view.facts().timeline);
            }
        }
    }
}
