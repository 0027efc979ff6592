//! The log of `--audit-log`. `grpc/audit.rs` makes the lines of calls.
//!
//! Invariants
//! - Adding a line never waits for the file.
//! - At most [`QUEUED_BYTES_MAX`] and [`RESERVE_BYTES`] wait. Beyond that the newest are dropped,
//!   so that a flood cannot erase what came before it.

use std::{fmt, io};

use bytes::Bytes;
use quorate_core::ids::{LeaseId, Revision};
use serde::Serialize;
use time::OffsetDateTime;
use tracing::{info, warn};

use super::line::stamp;
use super::output::Output;
use super::writer::{FLUSH_MAX, Overflow, Policy, Writer};
use super::{LastLogged, LogOutput, Rotation, escape, list};
use crate::mutex::Mutex;

/// Most bytes of ordinary lines that wait.
const QUEUED_BYTES_MAX: usize = 4 << 20;
/// More room for important lines.
const RESERVE_BYTES: usize = 1 << 20;
/// The maximum number and total size of the keys in a line. Further keys are only counted.
const KEYS_MAX: usize = 256;
const KEYS_BYTES_MAX: usize = 16 << 10;

/// The settings of the audit log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AuditSettings {
    pub(crate) output: LogOutput,
    pub(crate) rotation: Rotation,
    pub(crate) write_prefixes: Vec<Vec<u8>>,
    pub(crate) read_prefixes: Vec<Vec<u8>>,
}

/// An open audit log. Its thread ends when this is dropped.
pub(crate) struct AuditLog {
    pub(crate) settings: AuditSettings,
    writer: Writer,
}

/// The keys that a line lists.
#[derive(Default, Serialize)]
pub(crate) struct AuditKeys {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    keys: Vec<Key>,
    #[serde(skip_serializing_if = "Option::is_none")]
    more_keys: Option<usize>,
    #[serde(skip)]
    bytes: usize,
}

#[derive(Serialize)]
struct Key {
    access: &'static str,
    key: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    range_end: String,
}

impl AuditKeys {
    /// Adds a key or a range. From the first one that does not fit, they are only counted.
    pub(crate) fn push(&mut self, access: &'static str, key: &[u8], range_end: &[u8]) {
        if let Some(more) = &mut self.more_keys {
            *more += 1;
            return;
        }
        let key = Key { access, key: escape(key), range_end: escape(range_end) };
        self.bytes += key.key.len() + key.range_end.len();
        match self.keys.len() < KEYS_MAX && self.bytes <= KEYS_BYTES_MAX {
            true => self.keys.push(key),
            false => self.more_keys = Some(1),
        }
    }
}

/// The line about the keys that one revision has removed. It has the fields of a call's line.
#[derive(Serialize)]
struct Deletion {
    user: String,
    address: (),
    call: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    detail: Option<String>,
    #[serde(flatten)]
    keys: AuditKeys,
    revision: i64,
    result: &'static str,
}

impl AuditLog {
    /// Opens the output for appending. Calls `on_drop` for each line that does not reach it.
    pub(crate) fn open(
        settings: &AuditSettings,
        on_drop: impl Fn() + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let mut output = Output::open(&settings.output, Some(settings.rotation))?;
        output.on_failed_rotation = |error| {
            warn!(%error, "the audit log grows without rotation; let this user write its folder");
        };
        let show = |prefixes: &[Vec<u8>]| list(prefixes.iter().map(|it| escape(it) + "*"));
        info!(
            "audit-log" = settings.output.name(),
            "audit-write-prefix" = show(&settings.write_prefixes),
            "audit-read-prefix" = show(&settings.read_prefixes),
            "the audit log records administration, and calls for keys with these prefixes"
        );
        Self::start(output, settings, on_drop)
    }

    fn start(
        output: Output,
        settings: &AuditSettings,
        on_drop: impl Fn() + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let logged = Mutex::new(LastLogged::default());
        let policy = Policy {
            thread: Some("audit log"),
            overflow: Overflow::DropNewest,
            stall_max: FLUSH_MAX,
            notice: Box::new(|dropped| encode_line(&serde_json::json!({ "dropped": dropped }))),
            on_drop: Box::new(move |error| {
                on_drop();
                if logged.lock().is_due(error.kind()) {
                    warn!(%error, "dropping lines of the audit log; check the disk of --audit-log");
                }
            }),
        };
        Ok(Self { settings: settings.clone(), writer: Writer::start(output, policy)? })
    }

    /// Adds a line of the time and these fields.
    pub(crate) fn push(&self, fields: &impl Serialize, is_important: bool) {
        let bytes_max = QUEUED_BYTES_MAX + if is_important { RESERVE_BYTES } else { 0 };
        self.writer.push(encode_line(fields), bytes_max);
    }

    /// Records those of the deleted keys that have a chosen prefix.
    pub(crate) fn push_deletion(
        &self,
        revision: Revision,
        user: &str,
        lease: Option<LeaseId>,
        deleted: &[Bytes],
    ) {
        let prefixes = &self.settings.write_prefixes;
        let mut keys = AuditKeys::default();
        for key in deleted.iter().filter(|key| prefixes.iter().any(|it| key.starts_with(it))) {
            keys.push("delete", key, &[]);
        }
        if keys.keys.is_empty() {
            return;
        }
        let line = Deletion {
            user: escape(user.as_bytes()),
            address: (),
            call: if lease.is_some() { "LeaseEnded" } else { "KeysDeleted" },
            detail: lease.map(|lease| format!("lease {:016x}", lease.get())),
            keys,
            revision: revision.get(),
            result: "ok",
        };
        self.push(&line, false);
    }

    /// Waits until all lines are written, unless the output stalls.
    pub(crate) fn flush(&self) {
        let lines = self.writer.flush();
        if lines > 0 {
            warn!(lines, "the audit log lacks its last lines, because its file did not take them");
        }
    }
}

impl fmt::Debug for AuditLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.settings.fmt(f)
    }
}

fn encode_line(fields: &impl Serialize) -> Vec<u8> {
    #[derive(Serialize)]
    struct Stamped<T> {
        time: String,
        #[serde(flatten)]
        fields: T,
    }
    let stamped = Stamped { time: stamp(OffsetDateTime::now_utc()), fields };
    let mut line = serde_json::to_vec(&stamped).expect("the fields have names");
    line.push(b'\n');
    line
}

#[cfg(test)]
mod tests;
