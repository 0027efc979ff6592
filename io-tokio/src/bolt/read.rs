//! Reads a bbolt file as a snapshot.

use std::fs::{File, TryLockError};
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_core::error::StorageFault;
use quorate_core::storage::{StateRead, Table};
use sha2::{Digest, Sha256};

use super::check::check;
use super::format::{HEADER_BYTES, META_BYTES, Meta, PAGE_SIZES, Page, PageHeader, PageKind, Root};
use super::{HASH_BYTES, SECTOR_BYTES};
use crate::io_fault::fault;

/// Deepest tree possible, since each level at least doubles the number of pages.
pub(super) const LEVELS_MAX: usize = 64;
/// Interval for trying to lock a file.
const LOCK_POLL: Duration = Duration::from_millis(50);
/// Block size for hashing.
const BLOCK_BYTES: usize = 1 << 20;

/// A database in a file, with or without the checksum of a snapshot.
pub struct BoltFile {
    pub(super) file: File,
    path: PathBuf,
    pub(super) meta: Meta,
    /// Size of the database.
    bytes: u64,
    has_hash: bool,
    /// All buckets, by name.
    pub(super) buckets: Vec<(Bytes, Root)>,
}

impl BoltFile {
    /// Opens a file that no process writes to. If it is locked, waits for `timeout`, or forever if
    /// that is zero. Reads every page once to check the file (see `check.rs`).
    pub fn open(path: &Path, timeout: Duration) -> Result<Self, StorageFault> {
        let file = File::open(path).map_err(|e| fault("cannot open", path, &e))?;
        lock(&file, path, timeout)?;
        let mut this = Self::without_buckets(file, path)?;
        this.buckets = check(&this)?;
        Ok(this)
    }

    /// Opens the file of a running etcd, to read a few small buckets. etcd soon reuses their pages,
    /// so read at once, and reopen the file after an error.
    #[cfg(feature = "internal")]
    pub fn open_in_use(path: &Path) -> Result<Self, StorageFault> {
        let file = File::open(path).map_err(|e| fault("cannot open", path, &e))?;
        let mut this = Self::without_buckets(file, path)?;
        this.buckets = super::check::list_buckets(&this)?;
        Ok(this)
    }

    fn without_buckets(file: File, path: &Path) -> Result<Self, StorageFault> {
        let length = file.metadata().map_err(|e| fault("cannot read", path, &e))?.len();
        let has_hash = length % SECTOR_BYTES == HASH_BYTES as u64;
        let bytes = if has_hash { length - HASH_BYTES as u64 } else { length };
        let meta = find_meta(&file, bytes).map_err(|e| fault("cannot read", path, &e))?;
        let path = path.to_path_buf();
        let Some(meta) = meta else {
            return Err(unsound(&path, "neither of its two meta pages is valid"));
        };
        let end = meta.pages.checked_mul(meta.page_bytes);
        if end.is_none_or(|end| end > bytes) {
            return Err(unsound(&path, "it is truncated"));
        }
        Ok(Self { file, path, meta, bytes, has_hash, buckets: Vec::new() })
    }

    /// Whether a snapshot's checksum follows the database, as its length tells.
    pub fn has_hash(&self) -> bool {
        self.has_hash
    }

    /// Size of the database.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Size of the database up to its last page.
    pub fn bytes_paged(&self) -> u64 {
        self.meta.pages * self.meta.page_bytes
    }

    /// Compares the database with the checksum that follows it.
    pub fn verify_hash(&self) -> Result<(), StorageFault> {
        let failed = |e| fault("cannot read", &self.path, &e);
        let mut hash = Sha256::new();
        let mut block = vec![0; BLOCK_BYTES];
        let mut at = 0;
        while at < self.bytes {
            let some = (self.bytes - at).min(BLOCK_BYTES as u64) as usize;
            self.file.read_exact_at(&mut block[..some], at).map_err(failed)?;
            hash.update(&block[..some]);
            at += some as u64;
        }
        let mut expected = [0; HASH_BYTES];
        self.file.read_exact_at(&mut expected, self.bytes).map_err(failed)?;
        let found = hash.finalize();
        if found[..] == expected {
            return Ok(());
        }
        Err(StorageFault::new(format!(
            "expected sha256 {}, got {}: {} is damaged; use another copy, or take another snapshot",
            hex(&expected),
            hex(&found),
            self.path.display()
        )))
    }

    /// The names of all buckets.
    pub fn bucket_names(&self) -> impl Iterator<Item = &Bytes> {
        self.buckets.iter().map(|(name, _)| name)
    }

    /// Visits the rows of a bucket in order, starting at `from`.
    pub fn scan_bucket(
        &self,
        name: &[u8],
        from: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageFault> {
        let Some((_, root)) = self.buckets.iter().find(|(bucket, _)| bucket == name) else {
            return Ok(());
        };
        let _ = match root {
            Root::Inline(page) => visit_rows(page, from, visit),
            Root::Page(page) => self.subtree(*page, LEVELS_MAX, from, visit)?,
        };
        Ok(())
    }

    /// Visits the rows below a page, starting at `from`.
    fn subtree(
        &self,
        id: u64,
        levels: usize,
        from: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, StorageFault> {
        let page = self.page(id, levels)?;
        if page.kind == PageKind::Leaf {
            return Ok(visit_rows(&page, from, visit));
        }
        let first = page.seek(from);
        let is_exact = first < page.len() && page.key(first) == from;
        let first = if is_exact { first } else { first.saturating_sub(1) };
        for at in first..page.len() {
            if self.subtree(page.child(at), levels - 1, from, visit)?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Reads a page with its overflow; fails if no `levels` are left, which means that the tree is
    /// too deep.
    pub(super) fn page(&self, id: u64, levels: usize) -> Result<Page, StorageFault> {
        if levels == 0 {
            return Err(self.unsound_page(id, "the tree is too deep"));
        }
        let header = self.page_header(id)?;
        let bytes = (u64::from(header.overflow) + 1) * self.meta.page_bytes;
        let mut page = vec![0; bytes as usize];
        let read = self.file.read_exact_at(&mut page, id * self.meta.page_bytes);
        read.map_err(|e| fault("cannot read", &self.path, &e))?;
        Page::parse(id, page.into()).map_err(|why| self.unsound_page(id, why))
    }

    /// Reads a page header; fails if the page is not within the file.
    pub(super) fn page_header(&self, id: u64) -> Result<PageHeader, StorageFault> {
        if id < 2 || id >= self.meta.pages {
            return Err(self.unsound_page(id, "the page number is out of range"));
        }
        let mut header = [0; HEADER_BYTES];
        let read = self.file.read_exact_at(&mut header, id * self.meta.page_bytes);
        read.map_err(|e| fault("cannot read", &self.path, &e))?;
        let header = PageHeader::parse(&header);
        let header = header.ok_or_else(|| self.unsound_page(id, "the page is truncated"))?;
        if u64::from(header.overflow) >= self.meta.pages - id {
            return Err(self.unsound_page(id, "its overflow goes past the end of the file"));
        }
        Ok(header)
    }

    pub(super) fn unsound_page(&self, id: u64, why: &str) -> StorageFault {
        unsound(&self.path, &format!("page {id}: {why}"))
    }
}

impl StateRead for BoltFile {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, StorageFault> {
        let mut found = None;
        self.scan_bucket(table.name().as_bytes(), key, &mut |at, value| {
            found = (at == key).then(|| value.clone());
            ControlFlow::Break(())
        })?;
        Ok(found)
    }

    fn scan(
        &self,
        table: Table,
        from: &[u8],
        until: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageFault> {
        self.scan_bucket(table.name().as_bytes(), from, &mut |key, value| {
            if !until.is_empty() && key >= until {
                return ControlFlow::Break(());
            }
            visit(key, value)
        })
    }
}

fn visit_rows(
    page: &Page,
    from: &[u8],
    visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
) -> ControlFlow<()> {
    (page.seek(from)..page.len()).try_for_each(|at| visit(page.key(at), &page.value(at)))
}

/// Returns the newer of the valid meta pages. The second one follows the first; if the first is
/// damaged, all page sizes are tried.
fn find_meta(file: &File, bytes: u64) -> io::Result<Option<Meta>> {
    let read = |at: u64| {
        let mut page = [0; META_BYTES];
        if at.checked_add(META_BYTES as u64).is_none_or(|end| end > bytes) {
            return Ok(None);
        }
        file.read_exact_at(&mut page, at)?;
        Ok::<_, io::Error>(Meta::parse(&page))
    };
    let first = read(0)?;
    let mut newest = first;
    let mut size = *PAGE_SIZES.start();
    while PAGE_SIZES.contains(&size) {
        let second = read(size)?.filter(|meta| meta.page_bytes == size);
        let is_newer = |meta: &Meta| newest.is_none_or(|newest| newest.txid < meta.txid);
        if first.is_none_or(|first| first.page_bytes == size) {
            newest = second.filter(is_newer).or(newest);
        }
        size *= 2;
    }
    Ok(newest)
}

fn lock(file: &File, path: &Path, timeout: Duration) -> Result<(), StorageFault> {
    let start = Instant::now();
    loop {
        match file.try_lock_shared() {
            Ok(()) => return Ok(()),
            Err(TryLockError::Error(e)) => return Err(fault("cannot lock", path, &e)),
            Err(TryLockError::WouldBlock) => {}
        }
        if !timeout.is_zero() && start.elapsed() >= timeout {
            return Err(StorageFault::new(format!(
                "{} is in use by another process; stop the server that runs on it first",
                path.display()
            )));
        }
        std::thread::sleep(LOCK_POLL);
    }
}

pub(super) fn unsound(path: &Path, why: &str) -> StorageFault {
    StorageFault::new(format!(
        "{} is not a valid bbolt file: {why}; use another copy, or take another snapshot",
        path.display()
    ))
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
