//! Correctness checks for Quorate: a reference model, oracles, and planted bugs they must find.
//!
//! - [`model`]: etcd's semantics, in the simplest code that expresses them;
//! - [`history`]: calls and watch events as clients saw them, simulated or from a real cluster;
//! - [`oracle`]: checks of a run or a history;
//! - [`failure`]: runs a plan under all oracles and describes its failure;
//! - [`recorded`]: checks the recording of a real member;
//! - [`shrink`]: reduces a failing plan;
//! - [`timeline`]: draws one run as an HTML page;
//! - `second`: runs the same plans on madsim, in builds with `--cfg madsim`;
//! - [`planted`]: real bugs, rebuilt one at a time, that the simulator must find;
//! - [`scenario`]: the state machines under simulation, and the shape of the cluster.

pub mod coverage;
pub mod failure;
pub mod history;
pub mod model;
pub mod oracle;
pub mod planted;
pub mod recorded;
pub mod scenario;
#[cfg(madsim)]
pub mod second;
pub mod shrink;
pub mod timeline;
