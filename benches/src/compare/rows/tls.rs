//! Puts to three members with mutual TLS, from a light load to a full one.

use quorate_tools::bench::watch::{EVENTS, Fan, PUTS, Watched};
use quorate_tools::bench::{Load, RunLimits};

use super::Run;
use crate::figure::Metric;
use crate::floor::quorum;
use crate::measure::window;
use crate::row::Row;
use crate::servers::Setup;
use crate::sizes::VALUE_BYTES;
use crate::{Outcome, data};

/// Name, clients, size of values and puts per second. Each has an empty cluster, since memory
/// depends on all that was written before.
const CASES: [(&str, usize, usize, Option<u64>); 4] = [
    ("put/1", 1, VALUE_BYTES, None),
    ("1000 puts a second", 16, VALUE_BYTES, Some(1_000)),
    ("put/64", 64, VALUE_BYTES, None),
    ("put of 4 KiB/64", 64, 4 << 10, None),
];

pub(super) fn run(run: &mut Run<'_>) -> Outcome<()> {
    for (name, clients, value_bytes, rate) in CASES {
        if run.flavour().is_floor() {
            // At a low rate, no two puts meet.
            let puts = if rate.is_some() { 1 } else { clients };
            let load = quorum::Load { puts, value_bytes, rate, lasts: run.sizes().measured };
            let (count, cpu) = quorum::measure(load, &run.args.out_dir())?;
            run.note(Row::TlsPuts, name, Metric::Cpu, cpu.as_secs_f64() * 1_000.0 / count);
            run.note(Row::TlsPuts, name, Metric::Rate, count / load.lasts.as_secs_f64());
            continue;
        }
        let cluster = run.start_with(Setup::MutualTls)?;
        run.show(name);
        let target = cluster.target()?;
        let load = run.load(clients, &cluster);
        let puts = data::puts(data::keys(run.sizes().keys), value_bytes);
        let limits = RunLimits { rate, ..run.limits() };
        let seen = window(&cluster, limits, |it| data::drive_calls(&target, &load, it, puts))?;
        run.note_window(Row::TlsPuts, name, &seen, &seen.tracks[0])?;
        run.note_rss(Row::TlsPuts, name, &cluster)?;
    }
    Ok(())
}

/// Runs the two light loads beside a watcher of all keys at each member.
pub(super) fn run_watched(run: &mut Run<'_>) -> Outcome<()> {
    for &(name, clients, value_bytes, rate) in &CASES[..2] {
        let cluster = run.start_with(Setup::MutualTls)?;
        run.show(name);
        let members = usize::from(run.members);
        let (key, range_end) = data::all_keys();
        let fan = Fan {
            streams: members,
            watches: 1,
            watched: Watched::Range(key, range_end),
            keys: data::keys(run.sizes().keys),
            prev_kv: false,
            value_bytes,
            is_closed: false,
        };
        // Each thread writes to one member.
        let target = cluster.target()?;
        let load = Load::new(clients, members, clients.min(members));
        let limits = RunLimits { rate, ..run.limits() };
        let seen = window(&cluster, limits, |it| fan.drive(&target, &load, it))?;
        run.note_window(Row::WatchedPuts, name, &seen, &seen.tracks[PUTS])?;
        run.note(Row::WatchedPuts, name, Metric::Lag99, seen.tracks[EVENTS].micros_at(0.99));
    }
    Ok(())
}
