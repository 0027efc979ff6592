//! The flags of the audit log.

use std::path::PathBuf;

use super::parse::CliError;
use super::table::Flags;
use crate::logging::{AuditSettings, LogOutput, Rotation};

/// Validates them. `None` if there is no audit log.
pub(super) fn audit(
    flags: &Flags,
    log_outputs: &[LogOutput],
) -> Result<Option<AuditSettings>, CliError> {
    let write_prefixes = prefixes(flags, "audit-write-prefix", &flags.audit_write_prefix)?;
    let read_prefixes = prefixes(flags, "audit-read-prefix", &flags.audit_read_prefix)?;
    if flags.audit_log.is_empty() {
        return Ok(None);
    }
    let path = PathBuf::from(&flags.audit_log);
    if log_outputs.contains(&LogOutput::File(path.clone())) {
        return Err(CliError::settings("--audit-log is also in --log-outputs; set another file"));
    }
    let rotation = Rotation::parse(&flags.log_rotation_config_json).map_err(CliError::settings)?;
    Ok(Some(AuditSettings { path, rotation, write_prefixes, read_prefixes }))
}

fn prefixes(flags: &Flags, flag: &str, words: &[String]) -> Result<Vec<String>, CliError> {
    if !words.is_empty() && flags.audit_log.is_empty() {
        return Err(CliError::settings(format!("--{flag} needs --audit-log; set that too")));
    }
    // Elsewhere an empty prefix means all keys, so it must not silently mean none.
    if words.is_empty() && flags.is_given(flag) && !flags.audit_log.is_empty() {
        return Err(CliError::settings(format!(
            "--{flag} is empty; set a prefix, or '*' for all keys"
        )));
    }
    Ok(words.iter().map(|word| word.trim_end_matches('*').to_owned()).collect())
}
