//! Runs a member under Valgrind's Callgrind, and reads what it has counted.

use std::collections::HashMap;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use quorate_benches::processes::{Running, free_ports, member_flags};
use tempfile::TempDir;

use crate::Outcome;
use crate::servers::READY;

/// Valgrind translates all code of a start.
const READY_WITHIN: Duration = Duration::from_secs(300);
const READY_INTERVAL: Duration = Duration::from_millis(100);
/// The functions through which Rust's allocator calls mimalloc.
const ALLOCATORS: [&str; 8] = [
    "mi_malloc",
    "mi_malloc_aligned",
    "mi_realloc",
    "mi_realloc_aligned",
    "mi_wmalloc_small",
    "mi_wzalloc_small",
    "mi_zalloc",
    "mi_zalloc_aligned",
];
/// Their system calls are left out. Only Valgrind needs one to read the clock, and a thread yields
/// as often as it finds the time for.
const UNCOUNTED: [&str; 2] = ["clock_gettime", "sched_yield"];

/// Instructions, allocations and system calls.
pub(super) type Counts = [f64; 3];

/// A single member. It is killed when it is dropped.
pub(super) struct CountedMember {
    /// The first field, so that the process ends before its folder.
    process: Running,
    pub(super) address: SocketAddr,
    dumps: usize,
    dir: TempDir,
}

impl CountedMember {
    pub(super) fn start(program: &Path, dir: &Path) -> Outcome<Self> {
        let dir = TempDir::with_prefix_in("counts", dir)?;
        let ports = free_ports(2)?;
        let log_path = dir.path().join("log");
        let log = File::create(&log_path)?;
        let mut command = Command::new("valgrind");
        command.args(["--tool=callgrind", "--collect-systime=yes", "--fair-sched=yes"]);
        command.arg(format!("--callgrind-out-file={}", dir.path().join("dump").display()));
        command.arg(program).args(member_flags(0, &ports[..1], &ports[1..], dir.path()));
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let mut process =
            Running(command.spawn().map_err(|error| format!("valgrind: {error}; install it"))?);
        let deadline = Instant::now() + READY_WITHIN;
        loop {
            let log = fs::read_to_string(&log_path)?;
            if log.contains(READY) {
                return Ok(Self { process, address: ports[0], dumps: 0, dir });
            }
            if process.0.try_wait()?.is_some() || Instant::now() > deadline {
                return Err(format!("{} does not serve:\n{log}", program.display()).into());
            }
            std::thread::sleep(READY_INTERVAL);
        }
    }

    /// Returns what the member has done since the last call.
    pub(super) fn take_counts(&mut self) -> Outcome<Counts> {
        let pid = format!("--pid={}", self.process.0.id());
        let output = Command::new("vgdb").args([&pid, "dump"]).output()?;
        if !output.status.success() {
            return Err(format!("vgdb: {}", String::from_utf8_lossy(&output.stderr)).into());
        }
        self.dumps += 1;
        parse(&fs::read_to_string(self.last_dump())?)
    }

    /// The file with the last counts, for `callgrind_annotate`.
    pub(super) fn last_dump(&self) -> PathBuf {
        self.dir.path().join(format!("dump.{}", self.dumps))
    }
}

/// Sums up a dump. Its columns are a position, instructions and system calls.
fn parse(dump: &str) -> Outcome<Counts> {
    // A function has its name only where its number first appears.
    let mut names = HashMap::new();
    let mut name_of = |text| {
        let (number, name) = str::split_once(text, ' ').unwrap_or((text, ""));
        *names.entry(number).or_insert(name)
    };
    let mut function = "";
    let mut callee = "";
    let [mut instructions, mut allocations, mut system_calls] = Counts::default();
    let mut lines = dump.lines();
    while let Some(line) = lines.next() {
        if let Some(text) = line.strip_prefix("fn=") {
            function = name_of(text);
        } else if let Some(text) = line.strip_prefix("cfn=") {
            callee = name_of(text);
        } else if let Some(calls) = line.strip_prefix("calls=") {
            let is_inside_mimalloc = function.trim_start_matches('_').starts_with("mi_");
            if ALLOCATORS.contains(&callee) && !is_inside_mimalloc {
                allocations += column(calls, 0)?;
            }
            // The next line repeats the costs of the callee.
            lines.next();
        } else if line.starts_with(|first: char| first.is_ascii_digit() || "+-*".contains(first)) {
            instructions += column(line, 1)?;
            if !UNCOUNTED.iter().any(|name| function.starts_with(name)) {
                system_calls += column(line, 2)?;
            }
        }
    }
    Ok([instructions, allocations, system_calls])
}

/// Zeros at the end of a line are left out.
fn column(line: &str, number: usize) -> Outcome<f64> {
    Ok(line.split_whitespace().nth(number).map_or(Ok(0.0), str::parse)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cost_of_a_dump_counts_once() {
        let dump = "events: Ir sysCount sysTime\nsummary: 1117 9 2\n\n\
            fn=(1) main\n0 1000\ncfn=(2) mi_malloc_aligned\ncalls=3 0\n0 100 2 1\n\
            cfn=(3) clock_gettime@@GLIBC_2.17\ncalls=7 0\n* 17 7 1\n\n\
            fn=(2)\n12 60\n+1 40 2 1\ncfn=(4) mi_malloc\ncalls=3 0\n0 0\n\n\
            fn=(3)\n-4 17 7 1\n\ntotals: 1117 9 2\n";
        assert_eq!(parse(dump).unwrap(), [1117.0, 3.0, 2.0]);
    }
}
