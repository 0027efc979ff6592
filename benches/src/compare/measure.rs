//! Measures a run from outside: the servers through `/proc/<pid>`, latencies at the clients.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_tools::bench::{BenchRun, RunLimits, Stats};

use crate::Outcome;
use crate::servers::Cluster;

/// Time after the start of an empty server, and after other changes, at which its memory is read.
pub(crate) const SETTLED_AFTER: Duration = Duration::from_secs(2);
/// Interval between two reads of the memory.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);

/// Results of a measurement.
pub(crate) struct Seen {
    pub(crate) tracks: Vec<Stats>,
    pub(crate) seconds: f64,
    pub(crate) cpu_seconds: f64,
}

/// Runs a load, and measures what the servers use while its window is open.
pub(crate) fn window(
    cluster: &Cluster,
    limits: RunLimits,
    load: impl FnOnce(&Arc<BenchRun>) -> Result<Vec<Stats>, String> + Send,
) -> Outcome<Seen> {
    let measured = limits.lasts.ok_or("a window without an end")?;
    let bench_run = Arc::new(BenchRun::new(limits));
    std::thread::scope(|scope| {
        let running = scope.spawn(|| load(&bench_run));
        let begun = loop {
            match bench_run.begins_at() {
                Some(begun) => break begun,
                // The load has failed; joining it below returns the error.
                None if running.is_finished() => break Instant::now(),
                None => std::thread::sleep(Duration::from_millis(1)),
            }
        };
        let before = cpu_seconds_at(cluster, begun);
        let after = cpu_seconds_at(cluster, begun + measured);
        let tracks = running.join().map_err(|_| "the load generator panicked")??;
        tracks.iter().try_for_each(Stats::check)?;
        let cpu_seconds = after? - before?;
        Ok(Seen { tracks, seconds: measured.as_secs_f64(), cpu_seconds })
    })
}

fn cpu_seconds_at(cluster: &Cluster, instant: Instant) -> Outcome<f64> {
    std::thread::sleep(instant.saturating_duration_since(Instant::now()));
    cluster.cpu_seconds()
}

/// Runs `work` while it measures the servers' memory. Returns the result and the peak in KiB.
pub(crate) fn peak_rss<T: Send>(
    cluster: &Cluster,
    work: impl FnOnce() -> Outcome<T> + Send,
) -> Outcome<(T, u64)> {
    std::thread::scope(|scope| {
        let mut peak = cluster.rss_kib()?;
        let working = scope.spawn(work);
        while !working.is_finished() {
            peak = peak.max(cluster.rss_kib()?);
            std::thread::sleep(SAMPLE_INTERVAL);
        }
        Ok((working.join().map_err(|_| "the work panicked")??, peak))
    })
}

pub(crate) fn mib(kib: u64) -> f64 {
    kib as f64 / 1024.0
}

/// User and system time of a process and all its threads, in clock ticks, from `/proc/<pid>/stat`.
pub(crate) fn parse_cpu_ticks(stat: &str) -> Option<u64> {
    // The command name may contain spaces and parentheses, so fields are counted from its end.
    let (_, fields) = stat.rsplit_once(')')?;
    let mut fields = fields.split_ascii_whitespace().skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some(user + system)
}

/// Resident memory in KiB from `/proc/<pid>/status`.
pub(crate) fn parse_rss_kib(status: &str) -> Option<u64> {
    parse_kib(status, "VmRSS:")
}

/// The part of the resident memory that no file backs, so that the system cannot take it back.
pub(crate) fn parse_anonymous_kib(status: &str) -> Option<u64> {
    parse_kib(status, "RssAnon:")
}

fn parse_kib(status: &str, name: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix(name))?;
    line.trim().strip_suffix("kB")?.trim().parse().ok()
}

/// Bytes written to a disk, from `/sys/dev/block/<major>:<minor>/stat`.
pub(crate) fn parse_written_bytes(stat: &str) -> Option<u64> {
    const SECTOR_BYTES: u64 = 512;
    let sectors: u64 = stat.split_ascii_whitespace().nth(6)?.parse().ok()?;
    Some(sectors * SECTOR_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    const STAT: &str = "1234 (a (odd) name) S 1 1234 1234 0 -1 4194560 9811 0 12 0 431 69 0 0 \
                        20 0 14 0 8812 1271152640 6853 18446744073709551615 1 1 0 0 0 0";

    #[test]
    fn cpu_ticks_are_user_plus_system() {
        assert_eq!(parse_cpu_ticks(STAT), Some(431 + 69));
        assert_eq!(parse_cpu_ticks("1234 (short) S 1"), None);
        assert_eq!(parse_cpu_ticks(""), None);
    }

    #[test]
    fn resident_memory_is_read_in_kib() {
        let status = "Name:\tetcd\nVmPeak:\t  99999 kB\nVmRSS:\t   27412 kB\nThreads:\t14\n";
        assert_eq!(parse_rss_kib(status), Some(27_412));
        assert_eq!(parse_rss_kib("Name:\tzombie\nState:\tZ\n"), None);
    }

    #[test]
    fn written_sectors_are_the_seventh_number() {
        let stat = "  1410794   352991 176925874   436166  8105081   836315 4250 5749 0 12 7\n";
        assert_eq!(parse_written_bytes(stat), Some(4_250 * 512));
        assert_eq!(parse_written_bytes("1 2 3"), None);
    }

    #[test]
    fn our_own_process_can_be_read() {
        let stat = std::fs::read_to_string("/proc/self/stat").unwrap();
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        assert!(parse_cpu_ticks(&stat).is_some());
        assert!(parse_rss_kib(&status).unwrap() > 100);
    }
}
