//! A Kubernetes list, page by page.

use quorate_tools::bench::drive;
use quorate_tools::bench::work::Pages;

use super::Run;
use crate::Outcome;
use crate::data::{self, Fill};
use crate::measure::window;
use crate::row::Row;
use crate::sizes::{OBJECT_BYTES, PAGE_KEYS};

/// Number of clients.
const CLIENTS: usize = 8;

pub(super) fn run(run: &mut Run<'_>) -> Outcome<()> {
    let cluster = run.start()?;
    let keys = run.sizes().page_keys;
    run.show("fills");
    Fill::all(data::keys(keys), OBJECT_BYTES).run(&cluster)?;
    run.show("listing");
    let load = run.load(CLIENTS, &cluster);
    let target = cluster.target()?;
    let seen = window(&cluster, run.limits(), |bench_run| {
        drive(&target, &load, bench_run, move |connection, _| {
            Pages::new(connection, data::all_keys(), keys as usize, PAGE_KEYS)
        })
    })?;
    let case = format!("{keys} keys of 1 KiB, pages/{CLIENTS}");
    run.note_window(Row::PagedList, &case, &seen, &seen.tracks[0])?;
    run.note_rss(Row::PagedList, &case, &cluster)
}
