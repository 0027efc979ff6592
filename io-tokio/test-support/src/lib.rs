//! What the tests and benchmarks of several packages share.

pub mod faulty_fs;
pub mod pairs;
pub mod pki;
