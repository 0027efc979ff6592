//! Holds the background work of a member at a named point: see `io-tokio/src/test_points.rs`.

use std::path::PathBuf;
use std::{env, fs};

use quorate_test_harness::ignore;

use super::wait_for;

/// A point that no thread of the member passes until this is dropped.
#[must_use = "dropping it releases the point"]
pub(crate) struct Held(PathBuf);

impl Held {
    pub(crate) fn at(file: PathBuf) -> Self {
        // An earlier hold of the same point may have left it.
        fs::remove_file(file.with_extension("reached")).ok();
        fs::write(&file, "").expect("a folder of ours");
        Self(file)
    }

    /// Waits until a thread of the member waits at the point.
    pub(crate) fn wait_until_reached(&self) {
        wait_for(&self.0.display().to_string(), || self.0.with_extension("reached").exists());
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        // The cluster's folder may be gone.
        fs::remove_file(&self.0).ok();
    }
}

/// Whether the server under test was built with the tests.
pub(crate) fn has_test_points() -> bool {
    env::var_os("QUORATE_ACCEPT_SERVER").is_none()
}

/// Ignores the test unless the server under test has points.
pub(crate) fn require_test_points() {
    if !has_test_points() {
        ignore("the server under test has no points at which tests can hold it");
    }
}
