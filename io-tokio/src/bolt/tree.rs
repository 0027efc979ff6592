//! Builds a tree from rows in order, and writes each page when it is full.
//!
//! bbolt relies on these invariants when it changes a tree, although its own check omits some:
//! - A branch has at least two children, so that a page that shrinks has a sibling to merge with.
//! - A branch names each child by the child's first key.
//! - All leaves are at the same depth, and only the root of an empty bucket has no rows.

use bytes::{BufMut, BytesMut};

use super::format::{ELEMENT_BYTES, HEADER_BYTES, PAGE_BYTES, PageHeader, PageKind, Root};

/// Largest bucket that is stored inline in the root.
const INLINE_BYTES_MAX: usize = PAGE_BYTES / 4;
/// Fewest children of a branch, even if their keys are long.
const CHILDREN_MIN: usize = 2;

/// Output of finished pages.
#[derive(Debug)]
pub(super) struct Pages {
    /// Number of the next page.
    pub(super) next: u64,
    pub(super) out: BytesMut,
}

/// A page being filled.
#[derive(Debug, Default)]
struct PageBuilder {
    elements: Vec<ElementHeader>,
    /// Keys and values.
    data: Vec<u8>,
}

#[derive(Debug)]
struct ElementHeader {
    /// The flags in a leaf, the child's page in a branch.
    tag: u64,
    key_bytes: usize,
    value_bytes: usize,
}

impl PageBuilder {
    fn push(&mut self, tag: u64, key: &[u8], value: &[u8]) {
        self.elements.push(ElementHeader { tag, key_bytes: key.len(), value_bytes: value.len() });
        self.data.extend_from_slice(key);
        self.data.extend_from_slice(value);
    }

    /// Removes the last child of a branch; returns its page and its key.
    fn pop_child(&mut self) -> (u64, Vec<u8>) {
        let head = self.elements.pop().expect("a full branch has children");
        (head.tag, self.data.split_off(self.data.len() - head.key_bytes))
    }

    fn bytes(&self) -> usize {
        HEADER_BYTES + self.elements.len() * ELEMENT_BYTES + self.data.len()
    }

    fn fits(&self, key: &[u8], value: &[u8]) -> bool {
        self.bytes() + ELEMENT_BYTES + key.len() + value.len() <= PAGE_BYTES
    }

    fn first_key(&self) -> Vec<u8> {
        let bytes = self.elements.first().map_or(0, |head| head.key_bytes);
        self.data[..bytes].to_vec()
    }

    fn encode(&self, id: u64, kind: PageKind, overflow: u32, out: &mut impl BufMut) {
        let count = self.elements.len() as u16;
        PageHeader { id, flags: kind.flags(), count, overflow }.encode(out);
        let mut distance = self.elements.len() * ELEMENT_BYTES;
        for head in &self.elements {
            let key = head.key_bytes as u32;
            let value = head.value_bytes as u32;
            match kind {
                PageKind::Branch => {
                    out.put_u32_le(distance as u32);
                    out.put_u32_le(key);
                    out.put_u64_le(head.tag);
                }
                PageKind::Leaf => {
                    out.put_u32_le(head.tag as u32);
                    out.put_u32_le(distance as u32);
                    out.put_u32_le(key);
                    out.put_u32_le(value);
                }
            }
            distance = distance + head.key_bytes + head.value_bytes - ELEMENT_BYTES;
        }
        out.put_slice(&self.data);
    }

    fn clear(&mut self) {
        self.elements.clear();
        self.data.clear();
    }
}

impl Pages {
    /// Writes a page with its overflow; returns its number.
    fn put(&mut self, draft: &PageBuilder, kind: PageKind) -> u64 {
        let id = self.next;
        let start = self.out.len();
        let pages = draft.bytes().div_ceil(PAGE_BYTES);
        draft.encode(id, kind, (pages - 1) as u32, &mut self.out);
        self.out.resize(start + pages * PAGE_BYTES, 0);
        self.next += pages as u64;
        id
    }
}

/// A bucket being written: the current page of each level, starting with the leaves.
#[derive(Debug)]
pub(super) struct Tree {
    levels: Vec<PageBuilder>,
}

impl Default for Tree {
    fn default() -> Self {
        Self { levels: vec![PageBuilder::default()] }
    }
}

impl Tree {
    #[cfg(test)]
    pub(super) fn bytes_held(&self) -> usize {
        self.levels.iter().map(|draft| draft.data.capacity() + draft.elements.capacity() * 24).sum()
    }

    /// Adds the next row; keys must be in ascending order. `flags` is 1 for a bucket.
    pub(super) fn push(&mut self, flags: u64, key: &[u8], value: &[u8], pages: &mut Pages) {
        if !self.levels[0].elements.is_empty() && !self.levels[0].fits(key, value) {
            self.close(0, pages);
        }
        self.levels[0].push(flags, key, value);
    }

    /// Writes the page of a level, and adds it to the level above.
    fn close(&mut self, level: usize, pages: &mut Pages) {
        let (key, id) = self.put(level, pages);
        if self.levels.len() == level + 1 {
            self.levels.push(PageBuilder::default());
        }
        let above = &mut self.levels[level + 1];
        if above.elements.len() > CHILDREN_MIN && !above.fits(&key, &[]) {
            // The new child may be the last one. Its neighbour moves to the next branch with it, so
            // that the new branch has at least two children.
            let (neighbour, its_key) = above.pop_child();
            self.close(level + 1, pages);
            self.levels[level + 1].push(neighbour, &its_key, &[]);
        }
        self.levels[level + 1].push(id, &key, &[]);
    }

    fn put(&mut self, level: usize, pages: &mut Pages) -> (Vec<u8>, u64) {
        let kind = if level == 0 { PageKind::Leaf } else { PageKind::Branch };
        let draft = &mut self.levels[level];
        let written = (draft.first_key(), pages.put(draft, kind));
        draft.clear();
        written
    }

    /// Writes the remaining pages; returns the bucket's value in the root.
    pub(super) fn finish(self, pages: &mut Pages) -> Vec<u8> {
        if let [leaf] = &self.levels[..]
            && leaf.bytes() <= INLINE_BYTES_MAX
        {
            let mut inline = Vec::with_capacity(leaf.bytes());
            leaf.encode(0, PageKind::Leaf, 0, &mut inline);
            return Root::encode(0, &inline);
        }
        let root = self.finish_pages(pages);
        Root::encode(root, &[])
    }

    /// Writes the remaining pages even if the bucket is small; returns the root's page number.
    pub(super) fn finish_pages(mut self, pages: &mut Pages) -> u64 {
        let mut level = 0;
        // A written page is always followed by a new one on its level. So only the leaf of an empty
        // bucket can be empty here.
        while level + 1 < self.levels.len() {
            self.close(level, pages);
            level += 1;
        }
        self.put(level, pages).1
    }
}
