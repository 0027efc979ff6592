//! Describes the failure of a file operation for operators.

use std::io;
use std::path::Path;

use quorate_core::error::StorageFault;

/// Creates a fault from an I/O error: what failed, at which path, why, and what to do.
pub fn fault(what: &str, path: &Path, error: &io::Error) -> StorageFault {
    let advice = match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            "; free space on this disk, then start again: no data is lost"
        }
        io::ErrorKind::PermissionDenied => &format!(
            "; run as the user that owns the data directory, or make that directory and give it to \
             this user, whose ID is {}",
            rustix::process::geteuid().as_raw()
        ),
        _ => "",
    };
    StorageFault::new(format!("{what} {}: {error}{advice}", path.display()))
}
