//! The blocking work that [`Backup`](super::Backup) hands to its shell.
//!
//! The shell chooses only where and when a job runs, so the simulator runs the same steps.

use alloc::sync::Arc;
use alloc::vec::Vec;

use prost::Message as _;

use super::base::BaseWriter;
use super::bucket::{Bucket, Fault, Object};
use super::catalog::Catalog;
use super::change::Body;
use super::name::{Name, Point, Position, Timeline};
use super::retention;

/// A worker has at most one job, and must not wait for the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Worker {
    /// Uploads segments.
    Uploads,
    /// Writes to the member's disk.
    Backlog,
    /// Writes bases, lists and deletes; it may have a low priority.
    Upkeep,
}

/// One piece of work.
pub struct Job(pub(super) Work);

/// The result of a job.
pub struct Done(pub(super) Outcome);

pub(super) enum Work {
    /// Uploads a segment from memory, or else from the backlog.
    Upload(Name, Option<Arc<Body>>),
    FindBacklog,
    Save(Name, Arc<Body>),
    Discard(Vec<Name>),
    /// Work for the leadership of this number.
    Upkeep(u64, Upkeep),
}

pub(super) enum Upkeep {
    Part { writer: BaseWriter, bytes_aim: u64 },
    Survey { timeline: Timeline, uploaded: Position, retention_ms: u64 },
    Delete(Vec<Name>),
}

pub(super) enum Outcome {
    Uploaded(Name, Result<u64, Fault>),
    Found(Result<Vec<Object>, Fault>),
    Saved(Name, Result<u64, Fault>),
    Discarded,
    Upkeep(u64, UpkeepOutcome),
}

pub(super) enum UpkeepOutcome {
    Part(Result<BaseWriter, Fault>),
    Survey(Result<Survey, Fault>),
    Deleted(Result<(), Fault>),
}

/// A leader's findings in the bucket.
pub(super) struct Survey {
    /// The span that leads to the leader's last upload, if there is one.
    pub(super) own: Option<OwnSpan>,
    pub(super) spans: usize,
    /// The latest time in any name.
    pub(super) latest_ms: u64,
    pub(super) expired: Vec<Name>,
}

pub(super) struct OwnSpan {
    pub(super) first: Point,
    /// The space that its newest base takes.
    pub(super) base_bytes: u64,
    /// The number of segments since, and the space that they take.
    pub(super) segments: (u64, u64),
}

impl Job {
    /// The worker that must run it.
    pub const fn worker(&self) -> Worker {
        match self.0 {
            Work::Upload(..) => Worker::Uploads,
            Work::FindBacklog | Work::Save(..) | Work::Discard(_) => Worker::Backlog,
            Work::Upkeep(..) => Worker::Upkeep,
        }
    }

    /// Whether it deletes objects from the bucket.
    pub const fn deletes_from_bucket(&self) -> bool {
        matches!(self.0, Work::Upkeep(_, Upkeep::Delete(_)))
    }

    /// Does the work. `now_ms` is the time by the member's clock, in milliseconds since 1970.
    pub fn run(self, bucket: &dyn Bucket, backlog: &dyn Bucket, now_ms: u64) -> Done {
        Done(match self.0 {
            Work::Upload(name, body) => {
                let in_memory = |body: Arc<Body>| Ok(body.encode_to_vec().into());
                let bytes = body.map_or_else(|| backlog.get_one(&name), in_memory);
                Outcome::Uploaded(name, bytes.and_then(|bytes| bucket.put(&name, &bytes)))
            }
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
            Self::Survey { timeline, uploaded, retention_ms } => {
                let listed = bucket.list(Some(timeline));
                let catalog = listed.and_then(|objects| Catalog::load(bucket, objects));
                UpkeepOutcome::Survey(catalog.map(|catalog| Survey {
                    own: OwnSpan::find(&catalog, uploaded),
                    spans: catalog.spans.len(),
                    latest_ms:
                        catalog.objects.iter().fold(0, |ms, it| it.name.last.time_ms.max(ms)),
                    expired: retention::expired(&catalog, now_ms, retention_ms),
                }))
            }
            Self::Delete(names) => UpkeepOutcome::Deleted(bucket.delete(&names)),
        }
    }
}

fn put_part(bucket: &dyn Bucket, mut writer: BaseWriter, bytes: u64) -> Result<BaseWriter, Fault> {
    let (name, body) = writer.next_part(bytes).map_err(|fault| Fault::Unavailable(fault.what))?;
    writer.stored_bytes += bucket.put(&name, &body.encode_to_vec())?;
    Ok(writer)
}

impl OwnSpan {
    fn find(catalog: &Catalog, uploaded: Position) -> Option<Self> {
        let span = catalog.span_of(uploaded)?;
        let base = span.bases.last()?;
        let since = span.segments.iter().filter(|it| it.name.index() > base.point.position.index);
        Some(Self {
            first: span.first(),
            base_bytes: base.parts.iter().map(|it| it.bytes).sum(),
            segments: since.fold((0, 0), |(count, bytes), it| (count + 1, bytes + it.bytes)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::bucket::{Bodies, BucketRead};
    use crate::storage::{Rows, Table, Write};

    /// A bucket in which every object takes ten bytes.
    struct Sink;

    impl BucketRead for Sink {
        fn get(&self, _: Vec<Name>) -> Bodies {
            unreachable!("a base only writes")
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
