//! Fault injection: makes the log's disk misbehave, for tests of a whole process.
//!
//! The environment variable `QUORATE_FAULT_LOG` is one of
//!
//! | Value | Effect on every sync of the log |
//! |---|---|
//! | `hang-file:<path>` | waits while that file exists |
//! | `fail-file:<path>` | fails with an I/O error if that file exists |
//! | `slow:<milliseconds>` | takes that much longer |

use std::fmt::Debug;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The name of the environment variable.
pub const FAULT_LOG_ENV: &str = "QUORATE_FAULT_LOG";
/// Interval at which a hanging sync checks whether the file is gone.
const POLL: Duration = Duration::from_millis(5);

/// Injects faults into the log's syncs.
pub trait LogFaults: Debug + Send + Sync {
    /// Runs before each sync. If it fails, the sync fails with that error.
    fn before_sync(&self) -> io::Result<()>;
}

/// Injects no faults.
#[derive(Clone, Copy, Debug)]
pub struct NoFaults;

impl LogFaults for NoFaults {
    fn before_sync(&self) -> io::Result<()> {
        Ok(())
    }
}

#[derive(Debug)]
struct HangWhile(PathBuf);

impl LogFaults for HangWhile {
    fn before_sync(&self) -> io::Result<()> {
        while self.0.exists() {
            std::thread::sleep(POLL);
        }
        Ok(())
    }
}

#[derive(Debug)]
struct FailWhile(PathBuf);

impl LogFaults for FailWhile {
    fn before_sync(&self) -> io::Result<()> {
        if self.0.exists() { Err(rustix::io::Errno::IO.into()) } else { Ok(()) }
    }
}

#[derive(Debug)]
struct SlowSyncs(Duration);

impl LogFaults for SlowSyncs {
    fn before_sync(&self) -> io::Result<()> {
        std::thread::sleep(self.0);
        Ok(())
    }
}

/// Parses the variable's value; an error quotes it.
pub fn parse(value: Option<&str>) -> Result<Arc<dyn LogFaults>, String> {
    let Some(value) = value.filter(|value| !value.is_empty()) else {
        return Ok(Arc::new(NoFaults));
    };
    let wrong = || format!("{FAULT_LOG_ENV}: unknown value {value:?}");
    let (kind, argument) = value.split_once(':').ok_or_else(wrong)?;
    Ok(match kind {
        "hang-file" => Arc::new(HangWhile(argument.into())),
        "fail-file" => Arc::new(FailWhile(argument.into())),
        "slow" => {
            Arc::new(SlowSyncs(Duration::from_millis(argument.parse().map_err(|_| wrong())?)))
        }
        _ => return Err(wrong()),
    })
}
