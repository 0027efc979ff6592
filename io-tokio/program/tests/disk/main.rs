//! The log and the store on real disks, and on a simulated one that loses data and fails.
#![allow(clippy::unwrap_used, reason = "in tests an unwrap is an assertion")]

mod crash;
mod driver;
mod faulty_fs;
mod recovery;
mod wal_interop;
