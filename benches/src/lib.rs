//! Benchmarks of Quorate.
//!
//! ```text
//! benches/*.rs   single functions, with criterion  cargo bench -p quorate-benches
//! src/drift/     the same against a baseline       cargo run -p quorate-benches --bin drift
//! src/compare/   the server against a real etcd    cargo run --release -p quorate-benches
//! ```
//!
//! Absolute figures depend on the machine and its other load. Ratios of two servers that run in
//! turns under the same load are comparable.

mod disk_floor;
pub mod processes;

pub use disk_floor::DiskFloor;
