//! Metrics of this process, read from the system on each request.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;

use crate::clock::since_epoch;

/// Metrics of this process. Values that cannot be read are left out.
#[derive(Debug)]
pub(super) struct Process {
    started_seconds: f64,
}

impl Default for Process {
    fn default() -> Self {
        Self { started_seconds: since_epoch().as_secs_f64() }
    }
}

impl Collector for Process {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut gauge = |name: &str, help: &str, value: Option<f64>| match value {
            Some(value) => print(&mut encoder, name, help, MetricType::Gauge, value),
            None => Ok(()),
        };
        let (virtual_bytes, resident_bytes) = memory();
        gauge("process_resident_memory_bytes", "Resident memory in bytes", resident_bytes)?;
        gauge("process_virtual_memory_bytes", "Virtual memory in bytes", virtual_bytes)?;
        gauge("process_virtual_memory_max_bytes", "Limit of virtual memory", memory_max())?;
        let started = Some(self.started_seconds);
        gauge("process_start_time_seconds", "Start time in seconds since 1970", started)?;
        let open = open_files();
        let limit = files_max();
        for prefix in ["process_open_fds", "os_fd_used"] {
            gauge(prefix, "Open file descriptors", open)?;
        }
        for prefix in ["process_max_fds", "os_fd_limit"] {
            gauge(prefix, "Limit of open file descriptors", limit)?;
        }
        let (received, sent) = network_bytes();
        let dropped = Some(crate::logging::dropped_lines() as f64);
        let panics = Some(crate::background::panics() as f64);
        let unreadable = Some(crate::disk::unreadable::read_errors() as f64);
        for (name, help, value) in [
            ("quorate_disk_read_errors_total", "Reads that met an unreadable block", unreadable),
            ("quorate_background_panics_total", "Threads and tasks that have panicked", panics),
            ("quorate_log_dropped_lines_total", "Log lines that an output did not take", dropped),
            ("process_cpu_seconds_total", "User and system CPU time in seconds", cpu_seconds()),
            ("process_network_receive_bytes_total", "Bytes this host received", received),
            ("process_network_transmit_bytes_total", "Bytes this host sent", sent),
        ] {
            if let Some(value) = value {
                print(&mut encoder, name, help, MetricType::Counter, value)?;
            }
        }
        Ok(())
    }
}

fn print(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    kind: MetricType,
    value: f64,
) -> fmt::Result {
    ConstGauge::new(value).encode(encoder.encode_descriptor(name, help, None, kind)?)
}

/// Returns the virtual and the resident memory, in bytes.
pub(crate) fn memory() -> (Option<f64>, Option<f64>) {
    let [virtual_bytes, resident, _] = memory_kinds();
    (virtual_bytes, resident)
}

/// Returns the resident memory that is not backed by files, which the system cannot reclaim.
pub(crate) fn own_memory() -> Option<f64> {
    let [_, resident, files] = memory_kinds();
    Some(resident? - files?)
}

/// Returns the bytes of virtual memory, of resident memory, and of its file-backed part.
fn memory_kinds() -> [Option<f64>; 3] {
    let text = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let page = rustix::param::page_size() as f64;
    let mut pages = text.split_ascii_whitespace().map(|word| word.parse::<f64>().ok());
    std::array::from_fn(|_| pages.next().flatten().map(|pages| pages * page))
}

fn open_files() -> Option<f64> {
    // Reading the directory opens another descriptor.
    let entries = std::fs::read_dir("/proc/self/fd").ok()?.count();
    Some(entries.saturating_sub(1) as f64)
}

/// Returns the limit of open files.
pub(crate) fn files_max() -> Option<f64> {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    limit.current.map(|limit| limit as f64)
}

/// Returns the limit of virtual memory, or the largest number if there is none.
fn memory_max() -> Option<f64> {
    let limit = rustix::process::getrlimit(rustix::process::Resource::As);
    Some(limit.current.unwrap_or(u64::MAX) as f64)
}

/// Returns the bytes received and sent in this process's network namespace.
fn network_bytes() -> (Option<f64>, Option<f64>) {
    let text = std::fs::read_to_string("/proc/self/net/netstat").unwrap_or_default();
    let mut lines = text.lines().filter_map(|line| line.strip_prefix("IpExt: "));
    let names = lines.next().unwrap_or_default();
    let values = lines.next().unwrap_or_default();
    let find = |wanted: &str| {
        let mut pairs = names.split(' ').zip(values.split(' '));
        pairs.find(|(name, _)| *name == wanted).and_then(|(_, value)| value.parse().ok())
    };
    (find("InOctets"), find("OutOctets"))
}

/// Returns user plus system time. Fields are counted from the end of the process name, which may
/// contain any characters.
fn cpu_seconds() -> Option<f64> {
    let text = std::fs::read_to_string("/proc/self/stat").ok()?;
    let fields: Vec<&str> = text.rsplit_once(')')?.1.split_ascii_whitespace().collect();
    let user: f64 = fields.get(11)?.parse().ok()?;
    let system: f64 = fields.get(12)?.parse().ok()?;
    Some((user + system) / rustix::param::clock_ticks_per_second() as f64)
}
