//! The sizes by prefix, as a tree.
//!
//! ```text
//! SHARE         SIZE KEYS   LIVE HISTORY WRITES WRITTEN  PREFIX
//! ██████████   50 MB  903 5.3 MB   45 MB   1350   50 MB  (all keys)
//! █████████░   45 MB    3 300 kB   45 MB    450   45 MB    /jobs/
//! ```

use bytes::Bytes;
use clap::Args;
use quorate_io_tokio::units::show_bytes;
use quorate_proto::usage::{PrefixesRequest, PrefixesResponse, Sizes};

use super::{check_rows, text};
use crate::command_line::Failure;

const HEADER: [&str; 8] =
    ["SHARE", "SIZE", "KEYS", "LIVE", "HISTORY", "WRITES", "WRITTEN", "PREFIX"];
/// The columns of recent writes.
const WRITES: std::ops::Range<usize> = 5..7;
/// Rows that are deeper than this are not indented further.
const DEPTH_MAX: u32 = 16;

/// The flags that select rows.
#[derive(Args, Debug)]
pub(crate) struct RowFlags {
    /// list what is directly below the prefix, up to the next slash, instead of what matters most
    #[arg(long)]
    children: bool,
    /// most rows to list, up to 1000
    #[arg(long, default_value_t = 16)]
    rows: u64,
}

impl RowFlags {
    pub(crate) fn request(&self, prefix: &[u8], seconds: u32) -> Result<PrefixesRequest, Failure> {
        Ok(PrefixesRequest {
            prefix: Bytes::copy_from_slice(prefix),
            only_children: self.children,
            rows_max: check_rows(self.rows)?,
            seconds,
        })
    }
}

/// The lines of a table: the total of the prefix, and below it the rows.
pub(crate) fn tree(prefix: &[u8], answer: &PrefixesResponse, has_writes: bool) -> Vec<String> {
    let total = answer.total.unwrap_or_default();
    let mut rows = vec![HEADER.map(String::from).to_vec()];
    rows.push(cells(&total, &total, text::prefix(prefix)));
    for row in &answer.rows {
        let indent = "  ".repeat(row.depth.min(DEPTH_MAX) as usize + 1);
        let kind = if row.is_key { " (key)" } else { "" };
        let name = format!("{indent}{}{kind}", text::word(&row.prefix));
        rows.push(cells(&row.sizes.unwrap_or_default(), &total, name));
    }
    if !has_writes {
        rows.iter_mut().for_each(|row| drop(row.drain(WRITES)));
    }
    text::columns(&rows, 1..rows[0].len() - 1)
}

fn cells(sizes: &Sizes, total: &Sizes, name: String) -> Vec<String> {
    let stored = |sizes: &Sizes| sizes.live_bytes.saturating_add(sizes.history_bytes);
    let tenths = (text::percent(stored(sizes), stored(total)).min(100) as usize + 5) / 10;
    vec![
        "█".repeat(tenths) + &"░".repeat(10 - tenths),
        show_bytes(stored(sizes)),
        sizes.keys.to_string(),
        show_bytes(sizes.live_bytes),
        show_bytes(sizes.history_bytes),
        sizes.writes.to_string(),
        show_bytes(sizes.written_bytes),
        name,
    ]
}
