//! One attempt of `--restore-from`, by the rules of [`quorate_core::backup::unattended`].
//!
//! A machine repeats the attempt until it succeeds, and logs a failure whenever its text changes.
//! So the error texts must not contain the current time.
//!
//! A *timeline* holds the objects of one cluster's history, and a *base* is a full copy of the
//! store. The *source* is `--restore-from`, and the *destination* is `--backup-url`.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_core::backup::unattended::{self, Obstacle, Request, SILENCE_MS};
use quorate_core::backup::{History, Inventory, Owner, Timeline, Wanted};
use quorate_core::start::Decision;
use quorate_core::storage::StateRead;
use tracing::{info, warn};

use super::archive::Archive;
use super::rows::PastRows;
use super::{Caller, Failure, explain, new_cluster, time};
use crate::backup::{BackupSettings, Location, now_ms};
use crate::disk::MemberIdentity;
use crate::disk::staged::Staged;
use crate::overlay::Overlay;
use crate::test_points;

/// The values of `--restore-from` and the flags beside it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RestoreSettings {
    pub(crate) source: Location,
    pub(crate) request: Request,
    pub(crate) key_file: Option<PathBuf>,
    /// The value of `--backup-url`.
    pub(crate) destination: Option<Location>,
    /// The machine that restores. It is unknown until the start has read the secret.
    pub(crate) owner: Owner,
}

/// Machines compare this text, so it does not depend on their time zones.
impl fmt::Display for RestoreSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Request { wanted, timeline, given_up } = self.request;
        f.write_str(self.source.to_string().trim_end_matches('/'))?;
        if let Wanted::Time(time_ms) = wanted {
            write!(f, " at {}", time::show_in_utc(time_ms))?;
        }
        match (timeline, given_up) {
            (Some(timeline), Some(later)) => write!(f, " (timeline {timeline}:{later:016x})"),
            (Some(timeline), None) => write!(f, " (timeline {timeline})"),
            (None, _) => Ok(()),
        }
    }
}

impl RestoreSettings {
    /// Writes the wanted state below the folder `member`, as that of the decision's only member.
    pub(crate) fn stage(
        &self,
        decision: &Decision,
        member: &Path,
        caller: &Caller,
    ) -> Result<Staged, Failure> {
        // Source and destination may be one location. The destination is listed first, so that the
        // source never seems to be behind it.
        let destination = self.list_destination(caller)?;
        let named = self.request.timeline.map(|timeline| timeline.to_string());
        let mut source =
            Archive::open(&self.source, self.key_file.as_deref(), named.as_deref(), caller)?;
        let timeline = self.choose(&source, &destination)?;
        let silence_ms = if test_points::is_set("no-silence") { 0 } else { SILENCE_MS };
        self.check_stopped(timeline, &destination, Duration::from_millis(silence_ms), caller)?;
        let state = (timeline, self.request.wanted);
        let staged = source.with_rows(state, History::Compacted, |source, _, past| {
            let rows = raised_rows(source, timeline, past, &destination)?;
            let rows = new_cluster::with_members(rows, &decision.peers)?;
            let rows = Arc::new(Overlay::new(rows, [past.restore.digest_row()]));
            let identity = MemberIdentity { member: decision.member, cluster: decision.cluster };
            Staged::write(member, identity, rows, new_cluster::log_start(&decision.peers))
                .map_err(Failure::from)
        })?;
        self.check_stopped(timeline, &destination, Duration::ZERO, caller)?;
        let contents = source.contents(timeline)?;
        let until = time::show_with_age(contents.last().time_ms);
        info!("the state is read. The backup is known to be true until {until}");
        if let Some(warning) = explain::left_behind(&source, contents) {
            warn!("{warning}");
        }
        if self.destination.is_none() {
            warn!(
                "the restored cluster has no --backup-url. If it loses all data, --restore-from \
                 brings back none of its own writes; set --backup-url"
            );
        }
        Ok(staged)
    }

    fn list_destination(&self, caller: &Caller) -> Result<Inventory, Failure> {
        let Some(location) = &self.destination else { return Ok(Inventory::default()) };
        match Archive::list(location, self.key_file.as_deref(), caller) {
            Ok(archive) => Ok(archive.inventory),
            Err(failure) if *location == self.source => Err(failure),
            Err(Failure { text }) => Err(Failure::new(format!(
                "--backup-url may have a later state, and cannot be read: {text}"
            ))),
        }
    }

    fn choose(&self, source: &Archive, destination: &Inventory) -> Result<Timeline, Failure> {
        if matches!(self.request.wanted, Wanted::Time(time_ms) if time_ms > now_ms()) {
            return Err(Failure::new(
                "--restore-at is in the future; correct it, or remove it for the newest state",
            ));
        }
        // Without their key, timelines seem unrelated, and choosing one would not help.
        let keys = source.in_order().into_iter().map(|timeline| source.check_key(timeline));
        keys.reduce(Result::or).transpose()?;
        let request = Request { timeline: source.named, ..self.request };
        unattended::choose(request, &source.inventory, destination, &self.owner)
            .map_err(|obstacle| explain_obstacle(source, obstacle))
    }

    /// Refuses if the cluster to replace has written since `before`, or does within `wait`.
    fn check_stopped(
        &self,
        timeline: Timeline,
        before: &Inventory,
        wait: Duration,
        caller: &Caller,
    ) -> Result<(), Failure> {
        let ends = |list: &Inventory| unattended::replaced_ends(self.request, timeline, list);
        if ends(before).is_empty() {
            return Ok(());
        }
        std::thread::sleep(wait);
        if ends(&self.list_destination(caller)?) == ends(before) {
            return Ok(());
        }
        Err(Failure::new(
            "the cluster still writes to --backup-url, so it runs elsewhere. Stop it, or list one \
             of its machines in --join. For a copy beside it, set another --backup-url",
        ))
    }
}

impl BackupSettings {
    /// Lists the location. Blocking.
    pub(crate) fn list(&self) -> Result<Inventory, Failure> {
        let caller = Caller::Server(Arc::default());
        Ok(Archive::list(&self.location, self.key_file.as_deref(), &caller)?.inventory)
    }
}

/// The rows of a past state, with a revision beyond those of the clusters at both locations.
fn raised_rows(
    source: &Archive,
    timeline: Timeline,
    past: &Arc<PastRows>,
    destination: &Inventory,
) -> Result<Arc<dyn StateRead>, Failure> {
    let point = past.point();
    let mut first =
        point.revision.saturating_add_unsigned(new_cluster::bump(source, point, false)?);
    if !destination.timelines.is_empty() {
        first = first.max(destination.first_revision(point, now_ms(), false));
    }
    info!(
        "reading {} of timeline {timeline}. Revisions will go on from {first}; older ones count \
         as compacted",
        explain::show(point)
    );
    let origin = source.inventory.origin_of_restore(timeline, point, first, now_ms());
    Ok(new_cluster::of_past(past.clone(), new_cluster::raise_to(first), origin)?)
}

fn explain_obstacle(source: &Archive, obstacle: Obstacle) -> Failure {
    let (chosen, later, last, is_in_source) = match obstacle {
        Obstacle::Unclear(unclear) => return explain::unclear(source, &unclear),
        Obstacle::OtherOwner { chosen, later } => {
            return Failure::new(format!(
                "these settings lead to timeline {chosen}, but other machines have begun timeline \
                 {later} since. If that is a copy, such as one for tests, set --restore-timeline \
                 {chosen}:{:016x}. If the cluster has moved there, set --restore-timeline {later}",
                later.id
            ));
        }
        Obstacle::Superseded { chosen, later, last, is_in_source } => {
            (chosen, later, last, is_in_source)
        }
    };
    let keep = way_to_keep(source, later, is_in_source);
    Failure::new(format!(
        "these settings lead to timeline {chosen}, but a cluster has gone on in timeline {later}, \
         up to revision {}. {keep}. To give them up, set --restore-timeline {chosen}:{:016x}",
        last.revision, later.id
    ))
}

/// Recommends a later timeline, unless its catalog shows that this would lead nowhere.
fn way_to_keep(source: &Archive, later: Timeline, is_in_source: bool) -> String {
    if is_in_source && source.catalog(later, &[]).is_ok_and(|catalog| catalog.spans.is_empty()) {
        return "It has no whole base, so its writes cannot be restored".to_owned();
    }
    let location = if is_in_source { "" } else { "set --restore-from to the --backup-url, " };
    let timeline = match source.inventory.choose(Wanted::Newest) == Ok(later) {
        true => "remove --restore-at and --restore-timeline".to_owned(),
        false => format!("set --restore-timeline {later}, and remove --restore-at"),
    };
    format!("To keep its writes, {location}{timeline}")
}
