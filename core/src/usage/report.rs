//! Sizes by prefix: one walk over the index, in memory that does not grow with the store.
//!
//! A row matters by its largest share of the keys, the bytes, the recent writes or their bytes. So
//! a prefix is still shown after its keys were deleted and compacted.

use alloc::vec::Vec;
use core::cmp::Reverse;
use core::ops::ControlFlow;

use bytes::Bytes;
use quorate_proto::usage::{Prefix, PrefixUse, PrefixesRequest, PrefixesResponse, Sizes};

use super::prefix_tree::{PrefixTree, Sums, add};
use super::{PREFIX_BYTES_MAX, cut};
use crate::error::StorageFault;
use crate::mvcc::KvView;
use crate::schema::RevisionKey;

/// Most rows of one response.
pub const ROWS_MAX: usize = 1_000;
/// They fit on one screen.
const ROWS_DEFAULT: usize = 16;
/// One screen is not filled up with rows that have fewer millionths than these.
const PRIORITY_MIN: u64 = 100;
/// Rows that stay candidates for each figure.
const CANDIDATES: usize = ROWS_MAX;

/// Keys, bytes, recent writes and their bytes, by which rows are ranked; then the live bytes.
type Figures = Sums<5>;
const RANKED: usize = 4;
/// Shares are taken of at least so much: one key of ten is not a tenth of a problem.
const TOTAL_MIN: u64 = 1_000;

/// A part of a whole, in millionths.
pub fn share(part: u64, whole: u64) -> u64 {
    (u128::from(part.min(whole)) * 1_000_000 / u128::from(whole.max(1))) as u64
}

/// Returns the total, the rows and the revision of the response. `writes` may be in any order.
pub fn prefixes(
    kv: &KvView,
    request: &PrefixesRequest,
    writes: &[PrefixUse],
) -> Result<PrefixesResponse, StorageFault> {
    let root = &request.prefix[..];
    let mut candidates = Candidates::default();
    let total = match request.only_children {
        true => offer_children(kv, root, writes, &mut candidates)?,
        false => {
            let offer =
                |name: &[u8], is_leaf, it: &mut Figures| candidates.offer(name, is_leaf, *it);
            let mut tree = PrefixTree::new(&[], offer);
            walk(kv, root, writes, &mut |name, figures| tree.push(name, figures))?;
            tree.finish()
        }
    };
    let rows_max = if request.rows_max == 0 { ROWS_DEFAULT } else { request.rows_max as usize };
    let mut chosen = choose(candidates.rows, total, rows_max.min(ROWS_MAX));
    if !request.only_children && rows_max <= ROWS_DEFAULT {
        chosen.retain(|row| row.priority >= PRIORITY_MIN);
    }
    let rows = chosen.into_iter().map(|row| Prefix {
        // Recent writes alone do not tell a key from a prefix.
        is_key: row.is_leaf && row.figures[1] > 0 && row.name.len() < PREFIX_BYTES_MAX,
        prefix: Bytes::from([root, &row.name].concat()),
        depth: row.path.len() as u32 - 1,
        sizes: Some(sizes(row.figures)),
    });
    let total = Some(sizes(total));
    let revision = kv.revision().get();
    Ok(PrefixesResponse { total, rows: rows.collect(), revision, ..PrefixesResponse::default() })
}

const fn sizes([keys, bytes, writes, written_bytes, live_bytes]: Figures) -> Sizes {
    Sizes { keys, live_bytes, history_bytes: bytes - live_bytes, writes, written_bytes }
}

/// Visits versions and writes in the order of their keys, each with its name below the root.
fn walk(
    kv: &KvView,
    root: &[u8],
    writes: &[PrefixUse],
    visit: &mut dyn FnMut(&[u8], Figures),
) -> Result<(), StorageFault> {
    let mut visit = |key: &[u8], figures| visit(cut(&key[root.len()..], PREFIX_BYTES_MAX), figures);
    let written = |it: &PrefixUse| [0, 0, it.calls, it.bytes, 0];
    let mut writes: Vec<_> = writes.iter().filter(|it| it.prefix.starts_with(root)).collect();
    writes.sort_by_key(|it| &it.prefix);
    let mut writes = writes.into_iter().peekable();
    kv.visit_sizes(root, (root, RevisionKey::default()), &mut |version| {
        // A restore raises the revision by a record without a key.
        if version.key.is_empty() {
            return ControlFlow::Continue(());
        }
        while let Some(write) = writes.next_if(|it| *it.prefix <= *version.key) {
            visit(&write.prefix, written(write));
        }
        let keys = u64::from(version.is_live);
        visit(version.key, [keys, version.bytes, 0, 0, keys * version.bytes]);
        ControlFlow::Continue(())
    })?;
    writes.for_each(|write| visit(&write.prefix, written(write)));
    Ok(())
}

/// Offers each name up to its first slash. Returns the total.
fn offer_children(
    kv: &KvView,
    root: &[u8],
    writes: &[PrefixUse],
    candidates: &mut Candidates,
) -> Result<Figures, StorageFault> {
    let mut child = Vec::new();
    let mut sums = Figures::default();
    let mut total = Figures::default();
    let mut offer = |child: &[u8], sums: Figures| {
        let is_leaf = !child.ends_with(b"/");
        if !is_leaf || sums[1] > 0 {
            candidates.offer(child, is_leaf, sums);
        }
    };
    walk(kv, root, writes, &mut |name, figures| {
        let name = name.split_inclusive(|it| *it == b'/').next().unwrap_or_default();
        if name != child {
            offer(&child, core::mem::take(&mut sums));
            child.clear();
            child.extend_from_slice(name);
        }
        add(&mut sums, figures);
        add(&mut total, figures);
    })?;
    offer(&child, sums);
    Ok(total)
}

#[derive(Default)]
struct Row {
    name: Vec<u8>,
    is_leaf: bool,
    figures: Figures,
    /// Its rank among its siblings, after those of the rows that contain it.
    path: Vec<u64>,
    priority: u64,
}

/// The rows that are among the largest in any figure.
#[derive(Default)]
struct Candidates {
    rows: Vec<Row>,
    /// Enough rows have at least these figures.
    floors: [u64; RANKED],
}

impl Candidates {
    fn offer(&mut self, name: &[u8], is_leaf: bool, figures: Figures) {
        if self.floors.iter().zip(figures).all(|(floor, figure)| figure <= *floor) {
            return;
        }
        self.rows.push(Row { name: name.to_vec(), is_leaf, figures, ..Row::default() });
        if self.rows.len() < 2 * RANKED * CANDIDATES {
            return;
        }
        for (place, floor) in self.floors.iter_mut().enumerate() {
            let rest = &mut self.rows[place * CANDIDATES..];
            let by_figure = |row: &Row| Reverse(row.figures[place]);
            let (_, next, _) = rest.select_nth_unstable_by_key(CANDIDATES, by_figure);
            *floor = next.figures[place].max(*floor);
        }
        self.rows.truncate(RANKED * CANDIDATES);
    }
}

/// Chooses the rows to show, and orders them as a tree. A row counts less for each larger sibling,
/// so that a hundred equal namespaces do not fill the screen.
fn choose(mut rows: Vec<Row>, total: Figures, rows_max: usize) -> Vec<Row> {
    let total = total.map(|total| total.max(TOTAL_MIN));
    rows.sort_by(|a, b| a.name.cmp(&b.name));
    let mut containing = Vec::<usize>::new();
    let mut ranked = Vec::new();
    for (place, row) in rows.iter().enumerate() {
        containing.retain(|it| !rows[*it].is_leaf && row.name.starts_with(&rows[*it].name));
        let largest = (0..RANKED).map(|it| share(row.figures[it], total[it])).fold(0, u64::max);
        ranked.push((containing.last().copied(), Reverse((largest, row.figures[1])), place));
        containing.push(place);
    }
    ranked.sort_unstable();
    for siblings in ranked.chunk_by(|a, b| a.0 == b.0) {
        for (rank, &(parent, Reverse((largest, _)), place)) in (1..).zip(siblings) {
            let parent = parent.map(|it| (rows[it].path.clone(), rows[it].priority));
            let (mut path, most) = parent.unwrap_or((Vec::new(), u64::MAX));
            path.push(rank);
            rows[place].path = path;
            rows[place].priority = most.min(largest / rank);
        }
    }
    rows.sort_by(|a, b| b.priority.cmp(&a.priority).then_with(|| a.path.cmp(&b.path)));
    rows.truncate(rows_max);
    rows.sort_by(|a, b| a.path.cmp(&b.path));
    rows
}
