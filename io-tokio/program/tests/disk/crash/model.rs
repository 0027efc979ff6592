//! The allowed contents after a crash: everything reported as durable, and a prefix of what came
//! later. A log record and a batch of rows are each present completely or not at all.

use super::reports::{
    Append, Found, HardFields, Log, Metadata, Report, Rows, Step, apply, digest, writes_of_all,
};

/// A record of the log.
#[derive(Clone, Debug)]
enum Record {
    Restart(Metadata),
    Entry(Metadata),
    HardFields(HardFields),
    Cut(Metadata),
}

/// The contents that the next start may find after a crash.
#[derive(Default)]
pub(crate) struct Model {
    log: Log,
    records: Vec<Record>,
    rows: Rows,
    stored: Metadata,
    /// Entries whose rows were written in one batch, or in a snapshot.
    batches: Vec<Vec<Metadata>>,
    /// The current step.
    step: Option<Step>,
    /// Whether the current process has opened.
    pub(crate) has_opened: bool,
}

impl Model {
    /// Processes a report. Returns an error if it shows something that is not allowed.
    pub(crate) fn hear(&mut self, report: Report) -> Result<(), String> {
        match report {
            Report::Found(found) => self.find(&found),
            Report::Refused(why) => Err(format!("it does not open: {why}")),
            Report::Failed(why) => Err(format!("{:?} failed: {why}", self.step)),
            Report::Begins(step) => {
                self.begin(&step);
                self.step = Some(step);
                Ok(())
            }
            Report::Done => {
                if let Some(step) = self.step.take() {
                    self.end(&step);
                }
                Ok(())
            }
        }
    }

    /// A new process starts.
    pub(crate) fn start(&mut self) {
        self.step = None;
        self.has_opened = false;
    }

    fn begin(&mut self, step: &Step) {
        match step {
            Step::Append(batches) => batches.iter().for_each(|batch| self.append(batch)),
            Step::Cut(metadata) => self.records.push(Record::Cut(*metadata)),
            Step::Write(positions) | Step::Install(positions) => {
                self.batches.push(positions.clone())
            }
            Step::SyncStore | Step::Tidy => {}
        }
    }

    fn append(&mut self, batch: &Append) {
        self.records.extend(batch.snapshot.map(Record::Restart));
        self.records.extend(batch.entries.iter().copied().map(Record::Entry));
        self.records.extend(batch.hard.map(Record::HardFields));
    }

    fn end(&mut self, step: &Step) {
        match step {
            Step::Append(_) | Step::Cut(_) => self.settle_log(),
            Step::SyncStore | Step::Install(_) => self.settle_rows(self.batches.len()),
            Step::Write(_) | Step::Tidy => {}
        }
    }

    fn settle_log(&mut self) {
        let records = std::mem::take(&mut self.records);
        records.into_iter().for_each(|record| take(&mut self.log, record));
    }

    fn settle_rows(&mut self, count: usize) {
        for positions in self.batches.drain(..count) {
            self.stored = positions.last().copied().unwrap_or(self.stored);
            apply(&mut self.rows, writes_of_all(&positions));
        }
    }

    /// Checks what a start found. From then on it must stay.
    fn find(&mut self, found: &Found) -> Result<(), String> {
        let ends = self.batches.iter().filter_map(|positions| positions.last()).copied();
        let mut ends = std::iter::once(self.stored).chain(ends);
        let Some(count) = ends.position(|end| end == found.stored) else {
            let stored = self.stored;
            let batches = &self.batches;
            return Err(format!("{:?} stored, not {stored:?} or of {batches:?}", found.stored));
        };
        self.settle_rows(count);
        self.batches.clear();
        let rows = self.rows.iter().map(|((table, key), value)| (*table, &key[..], &value[..]));
        if digest(rows) != found.digest {
            return Err(format!("other rows than those of {:?}", found.stored));
        }
        let mut log = self.log.clone();
        let mut may_be = vec![view(&log, found.stored)];
        for record in self.records.drain(..) {
            take(&mut log, record);
            may_be.push(view(&log, found.stored));
        }
        if !may_be.contains(&found.log) {
            let stored = found.stored;
            let log = &found.log;
            return Err(format!("{stored:?} stored, the log is {log:?}, not one of {may_be:?}"));
        }
        self.log = found.log.clone();
        self.has_opened = true;
        Ok(())
    }
}

fn take(log: &mut Log, record: Record) {
    match record {
        Record::Entry(entry) => log.put(entry),
        Record::HardFields(hard) => log.hard = hard,
        Record::Cut(metadata) => log.cut(metadata),
        Record::Restart(metadata) => (log.metadata, log.terms) = (metadata, Vec::new()),
    }
}

/// The log that a start finds together with a store at `stored`.
fn view(log: &Log, stored: Metadata) -> Log {
    let mut log = log.clone();
    let reaches = log.last() >= stored.index;
    let parts = log.term_at(stored.index).is_some_and(|term| term != stored.term);
    if !reaches || parts {
        log.metadata = stored;
        log.terms = Vec::new();
    }
    let term = log.terms.last().copied().unwrap_or(0).max(log.metadata.term);
    if log.hard.term < term {
        log.hard.term = term;
        log.hard.vote = 0;
    }
    log.hard.commit = log.hard.commit.max(log.metadata.index);
    log
}
