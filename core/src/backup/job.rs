//! The blocking work that [`Backup`](super::Backup) hands to its *shell*: the server or simulator
//! that does the I/O.
//!
//! The shell chooses only where and when a job runs, so the simulator runs the same steps.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

use prost::Message as _;

use super::base::BaseWriter;
use super::bucket::{Bucket, Fault, Object};
use super::change::Body;
use super::heartbeat::{Heartbeat, HeartbeatName};
use super::name::Name;
use super::periods::{SearchResult, WriterSearch};
use super::survey::{Survey, SurveyReport};
use super::tasks::Task;

/// A worker has at most one job, and must not wait for the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Worker {
    /// Uploads segments and heartbeats.
    Uploads,
    /// Writes to the member's disk.
    Backlog,
    /// Writes bases, lists, checks, merges and deletes; it may have a low priority.
    Upkeep,
}

/// One piece of work.
pub struct Job(pub(super) Work);

/// The result of a job.
pub struct Done(pub(super) Outcome);

pub(super) enum Work {
    /// Uploads a segment from memory, or else from the backlog.
    Upload(Name, Option<Arc<Body>>),
    /// Writes a heartbeat, and then deletes an earlier name of it.
    Heartbeat(Box<Heartbeat>, Option<HeartbeatName>),
    WriterSearch(WriterSearch),
    FindBacklog,
    Save(Name, Arc<Body>),
    Discard(Vec<Name>),
    /// Work for the leadership of this number.
    Upkeep(u64, Upkeep),
}

pub(super) enum Upkeep {
    Part { writer: BaseWriter, bytes_aim: u64 },
    Survey(Box<Survey>),
    Task(Task),
}

pub(super) enum Outcome {
    Uploaded(Name, Result<u64, Fault>),
    Heartbeat {
        name: HeartbeatName,
        written: Result<(), Fault>,
        deleted: Option<Result<(), Fault>>,
    },
    /// The result for the writer of this heartbeat.
    WritersSearched(HeartbeatName, SearchResult),
    Found(Result<Vec<Object>, Fault>),
    Saved(Name, Result<u64, Fault>),
    Discarded,
    Upkeep(u64, UpkeepOutcome),
}

pub(super) enum UpkeepOutcome {
    Part(Result<BaseWriter, Fault>),
    Survey(Result<SurveyReport, Fault>),
    Task(Task, Result<Vec<Fault>, Fault>),
}

impl Job {
    /// The worker that must run it.
    pub const fn worker(&self) -> Worker {
        match self.0 {
            Work::Upload(..) | Work::Heartbeat(..) | Work::WriterSearch(_) => Worker::Uploads,
            Work::FindBacklog | Work::Save(..) | Work::Discard(_) => Worker::Backlog,
            Work::Upkeep(..) => Worker::Upkeep,
        }
    }

    /// Whether it deletes objects from the bucket.
    pub const fn deletes_from_bucket(&self) -> bool {
        matches!(&self.0, Work::Upkeep(_, Upkeep::Task(task)) if task.deletes())
    }

    /// The result that a shell reports if [`run`](Self::run) panics.
    #[cfg(feature = "internal")]
    pub fn failure(&self, why: &str) -> Done {
        let fault = Fault::Unavailable(why.into());
        Done(match &self.0 {
            Work::Upload(name, _) => Outcome::Uploaded(*name, Err(fault)),
            Work::Heartbeat(heartbeat, _) => {
                Outcome::Heartbeat { name: heartbeat.name, written: Err(fault), deleted: None }
            }
            Work::WriterSearch(search) => Outcome::WritersSearched(search.own, Err(fault)),
            Work::FindBacklog => Outcome::Found(Err(fault)),
            Work::Save(name, _) => Outcome::Saved(*name, Err(fault)),
            Work::Discard(_) => Outcome::Discarded,
            Work::Upkeep(number, upkeep) => {
                let outcome = match upkeep {
                    Upkeep::Part { .. } => UpkeepOutcome::Part(Err(fault)),
                    Upkeep::Survey(_) => UpkeepOutcome::Survey(Err(fault)),
                    Upkeep::Task(task) => UpkeepOutcome::Task(task.clone(), Err(fault)),
                };
                Outcome::Upkeep(*number, outcome)
            }
        })
    }

    /// Does the work. `now_ms` is the time by the member's clock, in milliseconds since 1970.
    pub fn run(self, bucket: &dyn Bucket, backlog: &dyn Bucket, now_ms: u64) -> Done {
        Done(match self.0 {
            Work::Upload(name, body) => {
                let in_memory = |body: Arc<Body>| Ok(body.encode_to_vec().into());
                let bytes = body.map_or_else(|| backlog.get_one(&name), in_memory);
                Outcome::Uploaded(name, bytes.and_then(|bytes| bucket.put(&name, &bytes)))
            }
            Work::Heartbeat(heartbeat, obsolete) => {
                let written = heartbeat.write(bucket);
                let obsolete = obsolete.filter(|_| written.is_ok());
                let deleted = obsolete.map(|name| bucket.delete_heartbeats(&[name]));
                Outcome::Heartbeat { name: heartbeat.name, written, deleted }
            }
            Work::WriterSearch(search) => Outcome::WritersSearched(search.own, search.run(bucket)),
            Work::FindBacklog => Outcome::Found(backlog.list(None)),
            Work::Save(name, body) => {
                Outcome::Saved(name, backlog.put(&name, &body.encode_to_vec()))
            }
            Work::Discard(names) => {
                // Files that stay are uploaded once more after the next start, which is harmless.
                let _ = backlog.delete(&names);
                Outcome::Discarded
            }
            Work::Upkeep(number, upkeep) => Outcome::Upkeep(number, upkeep.run(bucket, now_ms)),
        })
    }
}

impl Upkeep {
    fn run(self, bucket: &dyn Bucket, now_ms: u64) -> UpkeepOutcome {
        match self {
            Self::Part { writer, bytes_aim } => {
                UpkeepOutcome::Part(put_part(bucket, writer, bytes_aim))
            }
            Self::Survey(survey) => UpkeepOutcome::Survey(survey.run(bucket, now_ms)),
            Self::Task(task) => {
                let done = task.run(bucket);
                UpkeepOutcome::Task(task, done)
            }
        }
    }
}

fn put_part(bucket: &dyn Bucket, mut writer: BaseWriter, bytes: u64) -> Result<BaseWriter, Fault> {
    let (name, body) = writer.next_part(bytes).map_err(|fault| Fault::Unavailable(fault.what))?;
    // Another leader deletes the parts of a base that has paused for long. A last part without them
    // would look like damage. Other faults mean nothing here: credentials may allow only writes.
    if let Some(first) = writer.first_of_several()
        && let Err(missing @ Fault::Damaged(..)) = bucket.get_one(&first)
    {
        return Err(missing);
    }
    writer.stored_bytes += bucket.put(&name, &body.encode_to_vec())?;
    Ok(writer)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::bucket::{Bodies, BucketRead};
    use crate::backup::change::Row;
    use crate::backup::name::{Point, Timeline};
    use crate::backup::survey::WINDOW;
    use crate::storage::{Rows, Table, Write};

    /// A bucket in which every object takes ten bytes.
    struct Sink;

    impl BucketRead for Sink {
        fn get(&self, _: Vec<Name>) -> Bodies {
            Box::new([Err(Fault::Unavailable("it may only write".into()))].into_iter())
        }
    }

    impl Bucket for Sink {
        fn list(&self, _: Option<Timeline>) -> Result<Vec<Object>, Fault> {
            unreachable!("a base only writes")
        }

        fn put(&self, _: &Name, _: &[u8]) -> Result<u64, Fault> {
            Ok(10)
        }

        fn delete(&self, _: &[Name]) -> Result<(), Fault> {
            unreachable!("a base only writes")
        }
    }

    #[test]
    fn large_base_has_fewer_parts_than_a_survey_keeps() {
        let row = |number: u32| Write {
            table: Table::Key,
            key: number.to_be_bytes().to_vec().into(),
            value: Some("v".into()),
        };
        let mut rows = Rows::default();
        rows.write(&Vec::from_iter((0..20_000).map(row)));
        let row_bytes = Row { table: 0, key: "four".into(), value: Some("v".into()) }.bytes();
        let mut writer =
            BaseWriter::new(Arc::new(rows), Timeline::default(), Point::default(), 0, false);
        while !writer.is_finished() {
            writer = put_part(&Sink, writer, row_bytes).unwrap();
        }
        assert!(writer.names().len() < WINDOW, "{} parts", writer.names().len());
    }

    #[test]
    fn base_ends_with_its_last_row_and_counts_the_stored_bytes() {
        let row = |key: &'static str| Write {
            table: Table::Key,
            key: key.into(),
            value: Some("v".into()),
        };
        let mut rows = Rows::default();
        rows.write(&["a", "b"].map(row));
        let mut writer =
            BaseWriter::new(Arc::new(rows), Timeline::default(), Point::default(), 0, false);
        for expected in [(10, false), (20, true)] {
            writer = put_part(&Sink, writer, 1).unwrap();
            assert_eq!((writer.stored_bytes, writer.is_finished()), expected);
        }
    }
}
