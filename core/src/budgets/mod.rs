//! The shares of disk space and memory that each kind of work may take.

pub mod disk_budget;
pub mod memory_budget;
