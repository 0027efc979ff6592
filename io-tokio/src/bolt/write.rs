//! Streams a store's rows as a bbolt database.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use quorate_core::CLUSTER_VERSION;
use quorate_core::error::StorageFault;
use quorate_core::schema;
use quorate_core::storage::{StateRead, Table, Write};
use sha2::{Digest as _, Sha256};

use super::format::{KEY_BYTES_MAX, Meta, PAGE_BYTES};
use super::tree::{Pages, Tree};
use crate::overlay::Overlay;

/// Length of a piece; the last one may be shorter.
pub const PIECE_BYTES: usize = 32 << 10;
/// Size of the rows read at a time.
const STEP_BYTES: usize = 256 << 10;
/// The first page after the two meta pages.
const PAGES_FIRST: u64 = 2;
/// An even number: etcd's first change of the file then overwrites the second meta page, so a crash
/// during that write leaves the first one.
const TXID: u64 = 2;
/// The version of a cluster that has not yet heard from all members. etcd refuses to open a
/// database with this storage version.
const UNDECIDED: &str = "3.0.0";

/// An iterator over the bytes of a database, in pieces. Reading rows blocks.
pub struct BoltSnapshot {
    pass: RowPass,
    bytes: u64,
    is_done: bool,
}

impl BoltSnapshot {
    /// Prepares a database with the rows that etcd would have. Reads all rows to measure them.
    pub fn measure(rows: &Arc<dyn StateRead>) -> Result<Self, StorageFault> {
        Self::of(Arc::new(as_etcds(rows)?))
    }

    /// Like [`measure`](Self::measure), with the settings that a restore keeps. etcd ignores those.
    #[cfg(feature = "internal")]
    pub fn measure_saved(rows: &Arc<dyn StateRead>) -> Result<Self, StorageFault> {
        Self::of(Arc::new(as_saved(rows)?))
    }

    /// Prepares a database with exactly these rows.
    pub(crate) fn of(rows: Arc<dyn StateRead>) -> Result<Self, StorageFault> {
        let mut measuring = RowPass::new(Arc::clone(&rows));
        let root = loop {
            if let Some(root) = measuring.step()? {
                break root;
            }
            measuring.pages.out.clear();
        };
        let pages = measuring.pages.next;
        let mut pass = RowPass::new(rows);
        for id in [0, 1] {
            let page_bytes = PAGE_BYTES as u64;
            let meta = Meta { page_bytes, root, freelist: None, pages, txid: TXID - id };
            pass.pages.out.extend_from_slice(&meta.encode(id));
        }
        Ok(Self { pass, bytes: pages * PAGE_BYTES as u64, is_done: false })
    }

    /// The storage version.
    pub fn version(&self) -> Result<String, StorageFault> {
        let version = self.pass.rows.get(Table::Meta, schema::meta::STORAGE_VERSION.as_bytes())?;
        Ok(String::from_utf8_lossy(&version.unwrap_or_default()).into_owned())
    }

    /// The pieces of the database, and last its checksum: together a snapshot file.
    pub fn with_checksum(mut self) -> impl Iterator<Item = Result<Bytes, StorageFault>> {
        let mut hash = Some(Sha256::new());
        std::iter::from_fn(move || match self.next() {
            Some(piece) => {
                match (&piece, &mut hash) {
                    (Ok(piece), Some(hash)) => hash.update(piece),
                    _ => hash = None,
                }
                Some(piece)
            }
            None => hash.take().map(|hash| Ok(Bytes::copy_from_slice(&hash.finalize()))),
        })
    }

    /// Memory used for output.
    #[cfg(test)]
    pub(super) fn bytes_held(&self) -> usize {
        let RowPass { tree, buckets, pages, .. } = &self.pass;
        tree.bytes_held() + buckets.bytes_held() + pages.out.capacity()
    }

    /// Size of the whole database.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl Iterator for BoltSnapshot {
    type Item = Result<Bytes, StorageFault>;

    fn next(&mut self) -> Option<Self::Item> {
        while !self.is_done && self.pass.pages.out.len() < PIECE_BYTES {
            match self.pass.step() {
                Ok(root) => self.is_done = root.is_some(),
                Err(fault) => {
                    self.is_done = true;
                    self.pass.pages.out.clear();
                    return Some(Err(fault));
                }
            }
        }
        let out = &mut self.pass.pages.out;
        let piece = out.split_to(out.len().min(PIECE_BYTES)).freeze();
        (!piece.is_empty()).then_some(Ok(piece))
    }
}

/// The rows as etcd would have them: without Quorate's own, and with the storage version.
pub fn as_etcds(rows: &Arc<dyn StateRead>) -> Result<Overlay, StorageFault> {
    let own = schema::own_meta();
    let name = schema::meta::STORAGE_VERSION;
    let stored = rows.get(Table::Meta, name.as_bytes())?;
    // In etcd, the storage version follows the cluster's version, even in a downgrade. The stored
    // row is only what came from etcd, so the cluster's version is preferred.
    let clusters = rows.get(Table::Cluster, b"clusterVersion")?.filter(|it| it != UNDECIDED);
    let version = clusters.or(stored).unwrap_or(Bytes::from_static(CLUSTER_VERSION.as_bytes()));
    let changed = own.map(|name| (name, None)).chain([(name, Some(version))]);
    let write = |(name, value): (&'static str, _)| Write {
        table: Table::Meta,
        key: Bytes::from_static(name.as_bytes()),
        value,
    };
    let leases = schema::grant_indexes::stripped_rows(rows.as_ref())?;
    Ok(Overlay::new(Arc::clone(rows), changed.map(write).chain(leases)))
}

/// The rows of [`as_etcds`], plus the settings that a restore keeps: client limits, the quota, and
/// the names of retired machines.
pub(crate) fn as_saved(rows: &Arc<dyn StateRead>) -> Result<Overlay, StorageFault> {
    Ok(Overlay::new(Arc::new(as_etcds(rows)?), schema::kept_settings(rows.as_ref())?))
}

/// One pass over all rows.
struct RowPass {
    rows: Arc<dyn StateRead>,
    /// Index of the table being read.
    table: usize,
    /// The next key to read in it.
    from: Vec<u8>,
    tree: Tree,
    /// Finished buckets, by name.
    buckets: Tree,
    pages: Pages,
}

impl RowPass {
    fn new(rows: Arc<dyn StateRead>) -> Self {
        let pages = Pages { next: PAGES_FIRST, out: BytesMut::new() };
        let tree = Tree::default();
        let buckets = Tree::default();
        Self { rows, table: 0, from: Vec::new(), tree, buckets, pages }
    }

    /// Reads and writes some rows; returns the root's page once everything is written.
    fn step(&mut self) -> Result<Option<u64>, StorageFault> {
        let Some(table) = Table::OF_ETCD.get(self.table) else {
            let buckets = std::mem::take(&mut self.buckets);
            return Ok(Some(buckets.finish_pages(&mut self.pages)));
        };
        if self.read(*table)? {
            let value = std::mem::take(&mut self.tree).finish(&mut self.pages);
            self.buckets.push(1, table.name().as_bytes(), &value, &mut self.pages);
            self.table += 1;
            self.from.clear();
        }
        Ok(None)
    }

    /// Reads the next rows; returns true if the table has no more.
    fn read(&mut self, table: Table) -> Result<bool, StorageFault> {
        let mut bytes = 0;
        let mut next = None;
        let mut invalid_key_bytes = None;
        let tree = &mut self.tree;
        let pages = &mut self.pages;
        self.rows.scan(table, &self.from, &[], &mut |key, value| {
            if bytes >= STEP_BYTES {
                next = Some(key.to_vec());
                return ControlFlow::Break(());
            }
            if !(1..=KEY_BYTES_MAX).contains(&key.len()) {
                invalid_key_bytes = Some(key.len());
                return ControlFlow::Break(());
            }
            bytes += key.len() + value.len();
            tree.push(0, key, value, pages);
            ControlFlow::Continue(())
        })?;
        if let Some(bytes) = invalid_key_bytes {
            return Err(StorageFault::new(format!(
                "a key of {bytes} bytes in {} does not fit into etcd's format",
                table.name()
            )));
        }
        let is_end = next.is_none();
        self.from = next.unwrap_or_default();
        Ok(is_end)
    }
}
