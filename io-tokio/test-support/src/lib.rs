//! Keys, certificates and a faulty disk for the tests and benchmarks of several packages.

pub mod faulty_fs;
pub mod pairs;
pub mod pki;
pub mod tls;
