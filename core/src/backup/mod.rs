//! Continuous backup: the objects in a bucket, the state machine that writes them, and their
//! readers.
//!
//! ```text
//!   State --changes--> Backup --jobs--> bucket --> Inventory --> Catalog --> Route --> Restore
//!                         '--late segments--> backlog on the member's disk
//!
//!   entries   ....|-----|------|----|-------|        |-----|----
//!                 base  segments    base        gap  base
//!                 '---------- span ---------'        '--- span
//! ```
//!
//! A *segment* has the rows that a run of entries wrote; a *base* has all rows after one entry. A
//! *span* is a base and the segments that follow it without a gap: each of its entries can be
//! restored. A *timeline* has the objects of one history of a cluster, and its leaders'
//! *heartbeats*, which say where it branched from and for which times it is true.
//!
//! Invariants:
//! - An object never changes. Its name says which entries it has, so writers need no lock: all
//!   members apply the same entries, and a reader skips those that it has seen.
//! - Objects are joined only where index and digest agree. Entries that a cluster lost, for example
//!   when it was recovered from one member, never mix with those that took their places.
//! - The state never waits for the backup. A change that finds no room leaves a gap.
//!
//! Compression and encryption belong to the shell's [`Bucket`]. The format is described in
//! `docs/internals/backups.md`.

mod backlog;
mod base;
mod bucket;
mod catalog;
mod chain;
mod change;
mod contents;
mod heartbeat;
mod interface;
mod inventory;
mod job;
mod losses;
mod machine;
mod merge;
mod name;
mod neighbours;
mod owner;
mod periods;
mod restore;
mod retention;
mod survey;
mod tasks;
#[cfg(test)]
mod tests;
#[cfg(feature = "internal")]
pub mod unattended;

pub use bucket::{Bodies, Bucket, BucketRead, Fault, Folder, Listed, Object};
pub use catalog::{Base, Catalog, Span, Target};
pub use change::{BODY_BYTES_MAX, Body, Change, Row};
pub use contents::{Contents, Found, HEARTBEAT_GRACE_MS, NotFound, Wanted};
pub use heartbeat::{Heartbeat, HeartbeatName};
pub use interface::{
    Event, Health, Input, Leadership, Notice, Output, SEGMENT_BYTES, Settings, Status,
};
#[cfg(feature = "internal")]
pub(crate) use inventory::revision_after_loss;
pub use inventory::{Inventory, Unclear};
pub use job::{Done, Job, Worker};
pub use machine::Backup;
pub use name::{Kind, Name, Point, Position, Timeline};
pub use neighbours::Successor;
#[cfg(feature = "internal")]
pub use owner::Owner;
pub use restore::{History, Restore, Route, raised_revision};

pub use crate::schema::origin::{Cause, Origin};
