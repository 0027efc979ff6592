//! Crash cycles of the real log and store, with a model of the allowed results.
//!
//! ```text
//!   member.rs   the process that is killed: opens, reports what it found, then writes;
//!               reports each step before and after its execution
//!   reports.rs  the reports, and the contents of entries and rows
//!   model.rs    processes the reports; knows what the next start may find
//! ```

pub(crate) mod cycles;
pub(crate) mod member;
pub(crate) mod model;
pub(crate) mod reports;
