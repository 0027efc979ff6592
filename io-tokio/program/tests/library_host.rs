//! The library leaves its process as it found it. This test has a process of its own.
#![allow(clippy::unwrap_used, reason = "in tests an unwrap is an assertion")]

use std::fs;
use std::time::{Duration, Instant};

use log::LevelFilter;
use quorate::Cluster;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Signal handlers, limits, the logger, and the numbers of threads and open files.
fn process_state() -> (Vec<String>, Rlimit, bool, usize) {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let is_wanted =
        |line: &&str| ["SigIgn", "SigCgt", "Threads"].iter().any(|it| line.contains(it));
    let lines = status.lines().filter(is_wanted).map(str::to_owned).collect();
    let files = fs::read_dir("/proc/self/fd").unwrap().count();
    let has_logger = tracing::dispatcher::has_been_set() || log::max_level() > LevelFilter::Off;
    (lines, getrlimit(Resource::Nofile), has_logger, files)
}

#[tokio::test]
async fn cluster_leaves_no_trace_in_its_process() {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: Some(1_000), ..limit }).unwrap();
    // The C library installs handlers of its own with the first thread.
    std::thread::spawn(|| ()).join().unwrap();
    let before = process_state();
    let mut cluster = Cluster::start(3).await.unwrap();
    cluster.restart(1).await.unwrap();
    cluster.leader().await.unwrap();
    drop(cluster);
    let deadline = Instant::now() + Duration::from_secs(30);
    while process_state() != before && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(20));
    }
    assert_eq!(process_state(), before);
}
