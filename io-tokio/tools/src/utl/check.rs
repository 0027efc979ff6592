//! Reads all data of a stopped member, verifies it, and tries whether the member would start.
//!
//! | Part | Checks |
//! |---|---|
//! | store | checksums of all blocks; every part of the replicated state loads; key metadata |
//! | | matches the records |
//! | log | checksums of all records, through all segments; entries follow each other |
//! | both | the log reaches the stored and the committed entries; the membership is valid |
//!
//! Like every start, it cleans up after a crash; otherwise it changes nothing.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_core::ids::LogIndex;
use quorate_core::member::{Config, Replica};
use quorate_core::mvcc::check_key_metadata;
use quorate_core::schema::stored_metadata;
use quorate_core::storage::{LogRead as _, SnapshotMetadata, StateRead, Table};
use quorate_core::time::Time;
use quorate_io_tokio::disk::{DataDir, MemberIdentity, wal};
use quorate_io_tokio::units::show_bytes;

use super::directory::ReadableDir;
use super::status::hash_rows;
use super::{Failure, source};

/// Interval of progress messages.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// Checks a directory.
pub(super) fn check(data_dir: &Path, wal_dir: &Path, timeout: Duration) -> Result<String, Failure> {
    let readable = ReadableDir::lock(data_dir, wal_dir, None, timeout)?;
    let mut found = Vec::new();
    let stored = check_store(&readable).map_err(|failure| found.push(failure.text)).ok();
    if let Err(failure) = check_log(&readable.dir, stored) {
        found.push(failure.text);
    }
    if found.is_empty() {
        return Ok(format!("{} is sound\n", data_dir.display()));
    }
    let found = found.join("\n  ");
    Err(Failure::new(format!("found problems in {}:\n  {found}", data_dir.display())))
}

fn check_store(readable: &ReadableDir) -> Result<(SnapshotMetadata, Arc<dyn StateRead>), Failure> {
    let rows = readable.rows()?;
    for table in Table::ALL {
        check_table(&*rows, table)?;
    }
    check_key_metadata(&*rows)?;
    let metadata = stored_metadata(&*rows)?;
    eprintln!("store: applied up to entry {} of term {}", metadata.index, metadata.term);
    let hash = hash_rows(Arc::clone(&rows), 0)?;
    eprintln!("store: {}", hash.describe());
    Ok((metadata, rows))
}

fn check_table(rows: &dyn StateRead, table: Table) -> Result<(), Failure> {
    let mut count = 0_u64;
    let mut bytes = 0_u64;
    let mut reported_at = Instant::now();
    rows.scan(table, &[], &[], &mut |key, value| {
        count += 1;
        bytes += (key.len() + value.len()) as u64;
        if reported_at.elapsed() > PROGRESS_INTERVAL {
            eprintln!("store: {} {count} rows, {} ...", table.name(), show_bytes(bytes));
            reported_at = Instant::now();
        }
        ControlFlow::Continue(())
    })?;
    eprintln!("store: {} {count} rows, {}", table.name(), show_bytes(bytes));
    Ok(())
}

/// Verifies the log. If the store is readable, also opens the replica and the state, as a start
/// does.
fn check_log(
    dir: &DataDir,
    stored: Option<(SnapshotMetadata, Arc<dyn StateRead>)>,
) -> Result<(), Failure> {
    if !dir.is_initialised() {
        return Err(Failure::new(format!(
            "no log in {}; set --wal-dir if it is elsewhere",
            dir.wal().display()
        )));
    }
    let Some((metadata, rows)) = stored else {
        // This index is beyond every log: all records are read, and none has to match the store.
        let beyond = SnapshotMetadata { index: LogIndex(u64::MAX), ..SnapshotMetadata::default() };
        wal::read(dir.wal(), &beyond)?;
        eprintln!("log: all records are intact");
        return Ok(());
    };
    let (MemberIdentity { member, cluster }, log, segments) = wal::read(dir.wal(), &metadata)?;
    let contents = log.load(&metadata)?;
    let last = contents.entries.last().map_or(contents.metadata.index, |entry| entry.index);
    eprintln!(
        "log: member {member} of cluster {cluster}, {} segments, entries after {} up to {last}, \
         committed up to {}",
        segments.len(),
        contents.metadata.index,
        contents.hard_state.commit.max(metadata.index)
    );
    let config = Config::of(member, cluster);
    source::check_rows(&config, &rows)?;
    Replica::open(&config, metadata, contents, Time::default())?;
    Ok(())
}
