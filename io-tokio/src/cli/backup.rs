//! The flags of the continuous backup, and of a restore from it.

use std::path::PathBuf;
use std::time::Duration;

use quorate_core::backup::unattended::Request;
use quorate_core::backup::{Owner, Timeline, Wanted};

use super::parse::CliError;
use super::security::list;
use super::table::Flags;
use crate::backup::restore::{RestoreSettings, time};
use crate::backup::{BackupSettings, Location};

/// The shortest retention period. The bucket is listed four times in each such period.
const RETENTION_MIN: Duration = Duration::from_secs(4);

/// Validates the flags of the backup. Returns `None` if there is no backup.
pub(crate) fn backup(flags: &Flags) -> Result<Option<BackupSettings>, CliError> {
    let key_file = key_file(flags);
    if flags.backup_url.is_empty() {
        if key_file.is_some() && flags.restore_from.is_empty() {
            return Err(CliError::settings("--backup-key-file needs --backup-url; set that too"));
        }
        return Ok(None);
    }
    if flags.backup_retention < RETENTION_MIN {
        return Err(CliError::settings(
            "--backup-retention is too short; set 4s or more, such as 48h",
        ));
    }
    let location = Location::parse(&flags.backup_url).map_err(CliError::settings)?;
    Ok(Some(BackupSettings { location, key_file, retention: flags.backup_retention }))
}

fn key_file(flags: &Flags) -> Option<PathBuf> {
    (!flags.backup_key_file.is_empty()).then(|| flags.backup_key_file.clone().into())
}

/// Validates the flags of a restore, without reading the backup or its key file.
pub(super) fn restore(flags: &Flags) -> Result<Option<RestoreSettings>, CliError> {
    if flags.restore_from.is_empty() {
        if flags.restore_at.is_empty() && flags.restore_timeline.is_empty() {
            return Ok(None);
        }
        return Err(CliError::settings(
            "--restore-at and --restore-timeline need --restore-from; set that too, or remove them",
        ));
    }
    if list(&flags.join).is_empty() {
        return Err(CliError::settings(
            "--restore-from needs --join; set that too, or run `quorate backup restore` instead",
        ));
    }
    let source = Location::parse(&flags.restore_from)
        .map_err(|why| CliError::settings(format!("--restore-from: {why}")))?;
    let request = parse_request(&flags.restore_at, flags.restore_timeline.trim());
    let request = request.map_err(CliError::settings)?;
    let destination = backup(flags)?.map(|backup| backup.location);
    let owner = Owner::default();
    Ok(Some(RestoreSettings { source, request, key_file: key_file(flags), destination, owner }))
}

/// Parses `--restore-at` and `--restore-timeline`. A timeline is the part of a backup that one
/// cluster wrote after it was founded or restored. In `CHOSEN:LATER`, `LATER` is the latest
/// timeline whose writes the restore may leave behind.
fn parse_request(at: &str, timelines: &str) -> Result<Request, String> {
    let wanted = match at {
        "" => Wanted::Newest,
        _ => Wanted::Time(time::parse_absolute(at).ok_or(format!(
            "cannot use --restore-at {at:?}: it must mean the same at each start; write a date, a \
             time and a zone, as in 2026-03-01T09:41:00Z"
        ))?),
    };
    let parse = |id: &str| {
        Timeline::parse(id).ok_or(format!(
            "cannot use --restore-timeline {timelines:?}: write an ID that `quorate backup status` \
             lists"
        ))
    };
    let (timeline, given_up) = match timelines.split_once(':') {
        Some((chosen, later)) => (Some(parse(chosen)?), Some(parse(later)?.id)),
        None if timelines.is_empty() => (None, None),
        None => (Some(parse(timelines)?), None),
    };
    Ok(Request { wanted, timeline, given_up })
}
