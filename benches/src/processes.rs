//! Servers as child processes, on free ports of this machine.

use std::process::Child;

pub use quorate_tools::bench::members::{data_dir, free_ports, member_flags};

/// A server that is killed when it is dropped.
#[derive(Debug)]
pub struct Running(pub Child);

impl Drop for Running {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}
