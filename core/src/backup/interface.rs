//! The inputs and outputs of the [state machine](super::Backup).

use alloc::string::String;
use alloc::vec::Vec;

use super::bucket::Fault;
use super::change::Change;
use super::job::{Done, Job};
use super::name::{Point, Timeline};
use super::neighbours::Successor;
use crate::schema::origin::Origin;
use crate::time::Duration;
use crate::view::View;

/// The size at which a server cuts a segment, or a part of a base.
pub const SEGMENT_BYTES: u64 = 4 << 20;

/// The settings of a member's backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// See [`Timeline::key`].
    pub key: u32,
    /// The time for which each state can be restored.
    pub retention: Duration,
    /// The size of a full segment. All other sizes are multiples of it.
    pub segment_bytes: u64,
    /// Differs between members and their runs.
    pub seed: u64,
}

/// An event for the state machine.
pub enum Input {
    /// Like [`Backup::handle_news`](super::Backup::handle_news), for a shell that knows only the
    /// timeline and no time of day. The backup then has no heartbeats.
    Applied {
        /// The changes in the state's output `Backup`.
        changes: Vec<Change>,
        /// The timeline of the leadership in that output, which the member has after these
        /// changes.
        leads: Option<u64>,
    },
    /// The answer to [`Output::TakeSnapshot`], after the changes that it has.
    Snapshot(View),
    /// A job has ended.
    Done(Done),
    /// The member needs the space that the backlog takes.
    NoSpace,
    /// The process ends in a moment: all changes must go to the bucket or the disk now.
    Stop,
}

/// An action for the shell.
pub enum Output {
    /// Run this; answered by [`Input::Done`].
    Job(Job),
    /// Provide the newest view.
    TakeSnapshot,
    /// For the log file.
    Event(Event),
}

/// Something that operators should know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Work has failed, and will be tried again.
    Failed {
        /// The work, as a verb.
        what: &'static str,
        /// The reason.
        fault: Fault,
    },
    /// Uploads succeed again.
    Resumed,
    /// Some changes cannot be restored; a new base follows.
    Gap {
        /// The reason.
        why: String,
    },
    /// A base is complete.
    BaseWritten {
        /// Its revision.
        revision: i64,
        /// The space that it takes.
        bytes: u64,
    },
    /// The bucket has times that are so far ahead of this member's clock.
    ClockBehind(Duration),
}

/// The state of a member's backup, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The age of the oldest change that this member must still make restorable.
    pub lag: Option<Duration>,
    /// The size of the segments that wait.
    pub backlog_bytes: u64,
    /// As leader: the oldest and the newest point of the present span.
    pub span: Option<(Point, Point)>,
    /// As leader: the number of gaps between the spans of its timeline.
    pub gaps: usize,
}

/// A member's right to write a timeline, which its state reports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leadership {
    /// The timeline's ID.
    pub timeline: u64,
    /// Its beginning.
    pub origin: Origin,
    /// The term in which the member leads.
    pub term: u64,
    /// The term of the last leader that committed an entry.
    pub term_before: u64,
    /// The first entry of both this term and this timeline.
    pub since: u64,
}

/// A finding of the leader, from [`Backup::poll_notice`](super::Backup::poll_notice).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Notice {
    /// An object is damaged or missing. If the newest state needs it, a new base follows.
    Damaged(Fault),
    /// The last leader's objects are not in the timeline's folder.
    PredecessorMissing {
        /// The timeline under another key, or under none, if the bucket has that.
        other: Option<Timeline>,
    },
    /// A copy of the cluster has written to the timeline. Nothing is uploaded until the shell has
    /// passed [the request](Origin::request) for this new one to the state.
    Branch(Origin),
    /// Another cluster has written to the bucket.
    #[non_exhaustive]
    OtherWriter {
        /// Its timeline.
        timeline: Timeline,
    },
    /// A restored or recovered cluster has this one's place. Nothing is uploaded, and the member
    /// must stop.
    Superseded(Successor),
}

/// The leader's knowledge of its timeline, for metrics; all zero on other members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Health {
    /// Objects that are damaged, and places where objects are missing.
    pub faults: usize,
    /// Objects at the last survey.
    pub objects: usize,
    /// When the newest base was stored, in milliseconds since 1970.
    pub base_stored_ms: u64,
    /// The bases of this leadership that were read back and are sound.
    pub bases: u64,
    /// The time since the bucket last took a heartbeat.
    pub heartbeat_age: Duration,
    /// Whether [`Notice::PredecessorMissing`] was given in the last hour.
    pub is_predecessor_missing: bool,
    /// Whether [`Notice::OtherWriter`] was given in the last hour.
    pub has_other_writer: bool,
}
