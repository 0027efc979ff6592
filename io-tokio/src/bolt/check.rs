//! Checks the consistency of all pages in a file.

use bytes::Bytes;
use quorate_core::error::StorageFault;

use super::format::{Page, PageKind, Root};
use super::read::{BoltFile, LEVELS_MAX};

/// The range of keys in a page: `from` is included, `until` is not.
#[derive(Clone, Copy)]
struct Bounds<'a> {
    from: &'a [u8],
    until: Option<&'a [u8]>,
}

const EVERY_KEY: Bounds<'_> = Bounds { from: &[], until: None };

/// Returns all buckets by name, and reads only the pages that list them.
#[cfg(feature = "internal")]
pub(super) fn list_buckets(file: &BoltFile) -> Result<Vec<(Bytes, Root)>, StorageFault> {
    Check { file, used: UsedPages::new(file.meta.pages) }.buckets()
}

/// Reads every page in use, and returns all buckets by name. Each page must be complete, of the
/// expected type and referenced once, with its keys in order and within the range of its parent. As
/// in bbolt's own check, pages without references count as free, since the list of free pages is
/// not stored.
pub(super) fn check(file: &BoltFile) -> Result<Vec<(Bytes, Root)>, StorageFault> {
    let mut check = Check { file, used: UsedPages::new(file.meta.pages) };
    if let Some(freelist) = file.meta.freelist {
        check.take(freelist)?;
    }
    let buckets = check.buckets()?;
    for (_, root) in &buckets {
        match root {
            Root::Inline(page) => {
                let sound = check_keys(page, EVERY_KEY).and_then(|()| check_rows(page));
                sound.map_err(|why| file.unsound_page(file.meta.root, why))?;
            }
            Root::Page(page) => {
                check.subtree(*page, LEVELS_MAX, EVERY_KEY, &mut check_rows)?;
            }
        }
    }
    Ok(buckets)
}

/// Called for each leaf page.
type LeafVisitor<'a> = dyn FnMut(&Page) -> Result<(), &'static str> + 'a;

struct Check<'a> {
    file: &'a BoltFile,
    used: UsedPages,
}

impl Check<'_> {
    fn buckets(&mut self) -> Result<Vec<(Bytes, Root)>, StorageFault> {
        let mut buckets = Vec::new();
        self.subtree(self.file.meta.root, LEVELS_MAX, EVERY_KEY, &mut |page| {
            for at in 0..page.len() {
                if !page.is_bucket(at) {
                    return Err("a row is outside all buckets");
                }
                let name = Bytes::copy_from_slice(page.key(at));
                buckets.push((name, Root::parse(&page.value(at))?));
            }
            Ok(())
        })?;
        Ok(buckets)
    }

    fn subtree(
        &mut self,
        id: u64,
        levels: usize,
        bounds: Bounds<'_>,
        visit: &mut LeafVisitor<'_>,
    ) -> Result<(), StorageFault> {
        self.take(id)?;
        let page = self.file.page(id, levels)?;
        let unsound = |why| self.file.unsound_page(id, why);
        check_keys(&page, bounds).map_err(unsound)?;
        if page.kind == PageKind::Leaf {
            return visit(&page).map_err(unsound);
        }
        if page.len() == 0 {
            return Err(unsound("the branch page has no children"));
        }
        for at in 0..page.len() {
            let next = at + 1;
            let until = if next < page.len() { Some(page.key(next)) } else { bounds.until };
            let below = Bounds { from: page.key(at), until };
            self.subtree(page.child(at), levels - 1, below, visit)?;
        }
        Ok(())
    }

    /// Marks a page and its overflow as used.
    fn take(&mut self, id: u64) -> Result<(), StorageFault> {
        let overflow = self.file.page_header(id)?.overflow;
        for page in id..=id + u64::from(overflow) {
            if !self.used.insert(page) {
                return Err(self.file.unsound_page(page, "the page is referenced twice"));
            }
        }
        Ok(())
    }
}

fn check_keys(page: &Page, bounds: Bounds<'_>) -> Result<(), &'static str> {
    for at in 0..page.len() {
        if at > 0 && page.key(at - 1) >= page.key(at) {
            return Err("its keys are out of order");
        }
    }
    let Some(last) = page.len().checked_sub(1) else { return Ok(()) };
    let is_within =
        bounds.from <= page.key(0) && bounds.until.is_none_or(|until| page.key(last) < until);
    if is_within { Ok(()) } else { Err("its keys are outside the range of the parent page") }
}

fn check_rows(leaf: &Page) -> Result<(), &'static str> {
    match (0..leaf.len()).any(|at| leaf.is_bucket(at)) {
        true => Err("a bucket contains a bucket, which etcd never writes"),
        false => Ok(()),
    }
}

/// A bit for each page that is used.
struct UsedPages(Vec<u64>);

impl UsedPages {
    fn new(pages: u64) -> Self {
        Self(vec![0; (pages / 64 + 1) as usize])
    }

    /// Returns false if the page was marked already.
    fn insert(&mut self, page: u64) -> bool {
        let word = (page / 64) as usize;
        let bit = 1 << (page % 64);
        let is_new = self.0[word] & bit == 0;
        self.0[word] |= bit;
        is_new
    }
}
