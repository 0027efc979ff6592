//! The process that is killed: it opens the real log and store, then makes random changes like a
//! member, and reports them.

use std::io::Write as _;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::error::StorageFault;
use quorate_core::ids::{ClusterId, LogIndex, MemberId, Term};
use quorate_core::output::{Batch, Persist};
use quorate_core::storage::{
    HardState, LogContents, LogRead as _, SnapshotMetadata, StateRead, Table,
};
use quorate_io_tokio::disk::recovery::{self, Recovered};
use quorate_io_tokio::disk::snapshot::{SnapshotChunks, SnapshotError};
use quorate_io_tokio::disk::store::Store;
use quorate_io_tokio::disk::wal::{self, LogWriter, Settings};
use quorate_io_tokio::disk::{
    CompactionPriority, DataDir, LogWrite as _, MemberIdentity, StateWrite as _,
};
use quorate_io_tokio::overlay::Overlay;
use quorate_proto::peer::SnapshotHeader;
use quorate_proto::raftpb;

use super::reports::{
    Append, Found, HardFields, Log, METADATA_KEY, Metadata, PREFIX, Report, Rows, Step, digest,
    entry, parse_metadata, writes_of_all,
};
use crate::faulty_fs::Rng;

const ME: MemberIdentity = MemberIdentity { member: MemberId(1), cluster: ClusterId(2) };

fn say(report: &Report) {
    let line = serde_json::to_string(report).expect("reports are JSON");
    let mut out = std::io::stdout().lock();
    // If the parent does not read any more, it is about to kill this process.
    let _ = writeln!(out, "{PREFIX}{line}").and_then(|()| out.flush());
}

/// Runs in this folder until it is killed or an operation fails.
pub(crate) fn live(folder: &Path, seed: u64, segment_bytes: u64) {
    let mut settings = Settings { segment_bytes, ..Settings::default() };
    if seed.is_multiple_of(2) {
        // As if all writes were large.
        settings.zeros_for_bytes_max = 0;
    }
    let mut member = match Member::open(folder, seed, settings) {
        Ok(member) => member,
        Err(fault) => return say(&Report::Refused(fault.what)),
    };
    let mut go_ahead = String::new();
    if std::io::stdin().read_line(&mut go_ahead).is_err() {
        return;
    }
    loop {
        let Some(step) = member.draw() else { continue };
        say(&Report::Begins(step.clone()));
        match member.perform(step) {
            Ok(()) => say(&Report::Done),
            Err(fault) => return say(&Report::Failed(fault.what)),
        }
    }
}

struct Member {
    _dir: DataDir,
    log_writer: LogWriter,
    store: Store,
    rng: Rng,
    /// The log in memory.
    log: Log,
    stored: Metadata,
    /// Last entry whose rows are certainly durable.
    stored_safely: Metadata,
    installed: u64,
}

fn snapshot_of(snapshot: &dyn StateRead) -> Result<SnapshotMetadata, StorageFault> {
    let row = snapshot.get(Table::Meta, METADATA_KEY)?;
    Ok(row.and_then(|row| parse_metadata(&row)).unwrap_or_default().to_snapshot())
}

fn metadata_of(metadata: &SnapshotMetadata) -> Metadata {
    Metadata { index: metadata.index.get(), term: metadata.term.get() }
}

fn digest_of(snapshot: &dyn StateRead) -> Result<u32, StorageFault> {
    let mut rows = Rows::new();
    for table in Table::ALL {
        snapshot.scan(table, &[], &[], &mut |key, value| {
            rows.insert((table, Bytes::copy_from_slice(key)), value.clone());
            ControlFlow::Continue(())
        })?;
    }
    Ok(digest(rows.iter().map(|((table, key), value)| (*table, &key[..], &value[..]))))
}

/// The terms of the log's entries, after a check of their contents.
fn read_log(contents: LogContents) -> Result<Log, StorageFault> {
    let mut log = Log { metadata: metadata_of(&contents.metadata), ..Log::default() };
    for found in contents.entries {
        let metadata = Metadata { index: found.index.get(), term: found.term.get() };
        if metadata.index != log.last() + 1 || found != entry(metadata) {
            return Err(StorageFault::new(format!("an entry that never was: {found:?}")));
        }
        log.terms.push(metadata.term);
    }
    let HardState { term, vote, commit } = contents.hard_state;
    log.hard = HardFields { term: term.get(), vote, commit: commit.get() };
    Ok(log)
}

/// Like [`recovery::create`], with small segments.
fn create(dir: &DataDir, settings: &Settings) -> Result<(), StorageFault> {
    if !Store::open(&dir.store())?.is_empty()? {
        return Err(StorageFault::new("the log was lost"));
    }
    if settings.segment_bytes.ilog2().is_multiple_of(2) {
        // The store of an older release. Its records move to segments when the layout changes.
        let _ = std::fs::remove_file(
            dir.store().join("older-releases-cannot-read-this-store.incoming"),
        );
    }
    wal::create(dir.wal(), ME, settings)
}

impl Member {
    fn open(folder: &Path, seed: u64, settings: Settings) -> Result<Self, StorageFault> {
        let dir = DataDir::open(folder)?;
        if !dir.is_initialised() {
            create(&dir, &settings)?;
        }
        let recovered = recovery::open(&dir, Some(ME), &snapshot_of, settings)?;
        let Recovered { stored, snapshot, log, log_writer, store, .. } = recovered;
        let log = read_log(log.load(&stored)?)?;
        let digest = digest_of(snapshot.as_ref())?;
        let stored = metadata_of(&stored);
        say(&Report::Found(Found { log: log.clone(), stored, digest }));
        let stored_safely = stored;
        let rng = Rng::new(seed);
        let _dir = dir;
        Ok(Self { _dir, log_writer, store, rng, log, stored, stored_safely, installed: 0 })
    }

    /// The next random step, if it is possible now.
    fn draw(&mut self) -> Option<Step> {
        match self.rng.below(100) {
            0..50 => Some(Step::Append(self.draw_batches())),
            50..78 => self.draw_write(),
            78..87 => Some(Step::SyncStore),
            87..92 => self.draw_cut(),
            92..94 => Some(self.draw_install()),
            _ => Some(Step::Tidy),
        }
    }

    fn draw_batches(&mut self) -> Vec<Append> {
        let count = 1 + self.rng.below(3);
        let mut after = self.log.clone();
        (0..count).map(|_| self.draw_batch(&mut after)).collect()
    }

    /// A batch as consensus creates it, to append to `log`.
    fn draw_batch(&mut self, log: &mut Log) -> Append {
        let before = log.hard;
        let has_new_term = self.rng.one_in(12);
        if has_new_term {
            log.hard = HardFields { term: before.term + 1, vote: self.rng.below(4), ..before };
        }
        log.hard.term = log.hard.term.max(1);
        let may_go = log.hard.commit.max(log.metadata.index).max(self.stored.index);
        let from = match has_new_term && self.rng.one_in(2) {
            true => may_go + self.rng.below(log.last() - may_go + 1),
            false => log.last(),
        };
        let count = if self.rng.one_in(30) { 60 } else { self.rng.below(5) };
        let entries: Vec<_> =
            (1..=count).map(|n| Metadata { index: from + n, term: log.hard.term }).collect();
        entries.iter().for_each(|entry| log.put(*entry));
        if self.rng.one_in(2) {
            log.hard.commit = may_go + self.rng.below(log.last() - may_go + 1);
        }
        let hard = (log.hard != before).then_some(log.hard);
        Append { snapshot: None, entries, hard }
    }

    fn draw_write(&mut self) -> Option<Step> {
        let count =
            self.log.hard.commit.checked_sub(self.stored.index).filter(|count| *count > 0)?;
        let count = 1 + self.rng.below(count.min(6));
        let metadata = |n| {
            let index = self.stored.index + n;
            self.log.term_at(index).map(|term| Metadata { index, term })
        };
        Some(Step::Write((1..=count).filter_map(metadata).collect()))
    }

    fn draw_cut(&mut self) -> Option<Step> {
        let span = self.stored_safely.index.checked_sub(self.log.metadata.index + 1)?;
        let index = self.log.metadata.index + 1 + self.rng.below(span + 1);
        self.log.term_at(index).map(|term| Step::Cut(Metadata { index, term }))
    }

    /// A snapshot from the leader of a new term, after this member's last committed entry.
    fn draw_install(&mut self) -> Step {
        let term = self.log.hard.term + 1;
        let known = self.log.hard.commit.max(self.stored.index);
        let until = known + 1 + self.rng.below(30);
        let rows = self.stored.index + 1..=until;
        Step::Install(rows.map(|index| Metadata { index, term }).collect())
    }

    fn perform(&mut self, step: Step) -> Result<(), StorageFault> {
        match step {
            Step::Append(batches) => self.append(&batches),
            Step::Cut(metadata) => {
                self.log_writer.cut(&metadata.to_snapshot())?;
                self.log.cut(metadata);
                Ok(())
            }
            Step::Write(positions) => self.write(&positions),
            Step::SyncStore => {
                self.store.sync()?;
                self.stored_safely = self.stored;
                Ok(())
            }
            Step::Install(positions) => self.install(&positions),
            Step::Tidy => self.tidy(),
        }
    }

    fn append(&mut self, batches: &[Append]) -> Result<(), StorageFault> {
        let persists: Vec<Persist> = batches.iter().map(persist).collect();
        self.log_writer.append(&persists)?;
        for batch in batches {
            if let Some(metadata) = batch.snapshot {
                self.log.metadata = metadata;
                self.log.terms = Vec::new();
            }
            batch.entries.iter().for_each(|entry| self.log.put(*entry));
            self.log.hard = batch.hard.unwrap_or(self.log.hard);
        }
        Ok(())
    }

    fn write(&mut self, positions: &[Metadata]) -> Result<(), StorageFault> {
        let last = positions.last().copied().unwrap_or(self.stored);
        let writes = writes_of_all(positions);
        let epoch = self.installed;
        let index = LogIndex(last.index);
        self.store.write(Batch { epoch, index, writes, ..Batch::default() })?;
        self.stored = last;
        Ok(())
    }

    /// Installs a snapshot like the driver: first in the store, then the log starts over after it.
    fn install(&mut self, positions: &[Metadata]) -> Result<(), StorageFault> {
        let metadata = positions.last().copied().unwrap_or_default();
        let rows = Overlay::new(self.store.snapshot(), writes_of_all(positions));
        let chunks = SnapshotChunks::new(announcement(metadata), Arc::new(rows));
        let received = self.store.incoming().receive(chunks.map_while(Result::ok));
        received.map_err(|error| match error {
            SnapshotError::Fault(fault) => fault,
            other => StorageFault::new(other.to_string()),
        })?;
        self.store.install(&metadata.to_snapshot())?;
        self.installed += 1;
        self.stored = metadata;
        self.stored_safely = metadata;
        say(&Report::Done);
        let hard = HardFields { term: metadata.term, vote: 0, commit: metadata.index };
        let start = Append { snapshot: Some(metadata), entries: Vec::new(), hard: Some(hard) };
        say(&Report::Begins(Step::Append(vec![start.clone()])));
        self.append(&[start])
    }

    /// Maintenance that moves files and does not change rows.
    fn tidy(&mut self) -> Result<(), StorageFault> {
        match self.rng.below(7) {
            0 => self.store.defragment()(CompactionPriority::AtOnce),
            1 => self.store.defragment()(CompactionPriority::GivesWay),
            2 => self.store.defragment()(CompactionPriority::Incremental),
            _ => self.store.release(),
        }
    }
}

fn persist(batch: &Append) -> Persist {
    let hard = |it: HardFields| HardState {
        term: Term(it.term),
        vote: it.vote,
        commit: LogIndex(it.commit),
    };
    Persist {
        number: 0,
        hard_state: batch.hard.map(hard),
        entries: batch.entries.iter().map(|metadata| entry(*metadata)).collect(),
        snapshot: batch.snapshot.map(Metadata::to_snapshot),
    }
}

fn announcement(metadata: Metadata) -> SnapshotHeader {
    let index = metadata.index;
    let term = metadata.term;
    let metadata = raftpb::SnapshotMetadata { index, term, conf_state: None };
    let snapshot = raftpb::Snapshot { metadata: Some(metadata), ..Default::default() };
    let announce = raftpb::Message { snapshot: Some(snapshot), ..Default::default() };
    SnapshotHeader { announce: Some(announce), ..Default::default() }
}
