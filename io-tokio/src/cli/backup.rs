//! The flags of the continuous backup.

use std::time::Duration;

use super::parse::CliError;
use super::table::Flags;
use crate::backup::{BackupSettings, Location};

/// The shortest retention: the bucket is listed four times in it.
const RETENTION_MIN: Duration = Duration::from_secs(4);

/// Validates them. `None` if there is no backup.
pub(crate) fn backup(flags: &Flags) -> Result<Option<BackupSettings>, CliError> {
    let key_file =
        (!flags.backup_key_file.is_empty()).then(|| flags.backup_key_file.clone().into());
    if flags.backup_url.is_empty() {
        return match key_file {
            Some(_) => {
                Err(CliError::settings("--backup-key-file needs --backup-url; set that too"))
            }
            None => Ok(None),
        };
    }
    if flags.backup_retention < RETENTION_MIN {
        return Err(CliError::settings(
            "--backup-retention is too short; set 4s or more, such as 48h",
        ));
    }
    let location = Location::parse(&flags.backup_url).map_err(CliError::settings)?;
    Ok(Some(BackupSettings { location, key_file, retention: flags.backup_retention }))
}
