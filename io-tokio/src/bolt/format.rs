//! Encodes and decodes pages.
//!
//! | Structure | Layout, little endian |
//! |---|---|
//! | page | id 8, flags 2, count 2, overflow 4; then elements; then keys and values |
//! | element of a branch | distance to its key 4, key's length 4, page 8 |
//! | element of a leaf | flags 4 (1: a bucket), distance to its key 4, lengths 4 + 4 |
//! | bucket's value | page of its root 8, sequence 8; page 0: the page follows inline |
//! | meta | magic 4, version 4, page size 4, flags 4, root 16, freelist 8, pages 8, txid 8, FNV 8 |

use bytes::{Buf, BufMut, Bytes};

/// Size of the pages that are written.
pub(super) const PAGE_BYTES: usize = 4096;
/// Length of a page header.
pub(super) const HEADER_BYTES: usize = 16;
/// Length of an element without key and value.
pub(super) const ELEMENT_BYTES: usize = 16;
/// Length of a bucket's value before an inline page.
pub(super) const BUCKET_BYTES: usize = 16;
/// Length of the used part of a meta page.
pub(super) const META_BYTES: usize = HEADER_BYTES + 64;
/// bbolt's limit for the length of keys.
pub(super) const KEY_BYTES_MAX: usize = 32_768;

const BRANCH: u16 = 1;
const LEAF: u16 = 2;
const META: u16 = 4;
const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;
/// Marks that there is no list of free pages.
const NO_FREELIST: u64 = u64::MAX;
/// Range of page sizes in bbolt.
pub(super) const PAGE_SIZES: std::ops::RangeInclusive<u64> = 512..=1 << 16;

/// The type of a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PageKind {
    /// Keys and page numbers of children.
    Branch,
    /// Rows.
    Leaf,
}

impl PageKind {
    pub(super) const fn flags(self) -> u16 {
        match self {
            Self::Branch => BRANCH,
            Self::Leaf => LEAF,
        }
    }
}

/// The header of a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PageHeader {
    pub(super) id: u64,
    pub(super) flags: u16,
    pub(super) count: u16,
    pub(super) overflow: u32,
}

impl PageHeader {
    pub(super) fn encode(self, out: &mut impl BufMut) {
        out.put_u64_le(self.id);
        out.put_u16_le(self.flags);
        out.put_u16_le(self.count);
        out.put_u32_le(self.overflow);
    }

    /// Decodes a header; `None` if there are too few bytes.
    pub(super) fn parse(mut bytes: &[u8]) -> Option<Self> {
        if bytes.len() < HEADER_BYTES {
            return None;
        }
        Some(Self {
            id: bytes.get_u64_le(),
            flags: bytes.get_u16_le(),
            count: bytes.get_u16_le(),
            overflow: bytes.get_u32_le(),
        })
    }
}

/// A decoded page, whose elements are all within it.
#[derive(Clone, Debug)]
pub(super) struct Page {
    pub(super) kind: PageKind,
    elements: Vec<Element>,
    bytes: Bytes,
}

/// The positions of a key and its value; elements of a branch have a page number instead of a
/// value.
#[derive(Clone, Copy, Debug)]
struct Element {
    /// The flags in a leaf, the child's page in a branch.
    tag: u64,
    key: (usize, usize),
    value: (usize, usize),
}

impl Page {
    /// Decodes a page with its overflow; an inline page has ID 0.
    pub(super) fn parse(id: u64, bytes: Bytes) -> Result<Self, &'static str> {
        let header = PageHeader::parse(&bytes).ok_or("the page is truncated")?;
        if header.id != id {
            return Err("the page has the number of another page");
        }
        let kind = match header.flags {
            BRANCH => PageKind::Branch,
            LEAF => PageKind::Leaf,
            _ => return Err("the page is neither a branch nor a leaf"),
        };
        let elements = (0..usize::from(header.count))
            .map(|at| Element::parse(kind, &bytes, HEADER_BYTES + at * ELEMENT_BYTES))
            .collect::<Option<Vec<_>>>()
            .ok_or("an element goes past the end of the page")?;
        Ok(Self { kind, elements, bytes })
    }

    pub(super) fn len(&self) -> usize {
        self.elements.len()
    }

    pub(super) fn key(&self, at: usize) -> &[u8] {
        let (from, until) = self.elements[at].key;
        &self.bytes[from..until]
    }

    pub(super) fn value(&self, at: usize) -> Bytes {
        let (from, until) = self.elements[at].value;
        self.bytes.slice(from..until)
    }

    /// The child page of a branch's element.
    pub(super) fn child(&self, at: usize) -> u64 {
        self.elements[at].tag
    }

    /// Whether a leaf's element is a bucket.
    pub(super) fn is_bucket(&self, at: usize) -> bool {
        self.elements[at].tag & 1 != 0
    }

    /// The index of the first element whose key is not less than `key`.
    pub(super) fn seek(&self, key: &[u8]) -> usize {
        self.elements.partition_point(|element| &self.bytes[element.key.0..element.key.1] < key)
    }
}

impl Element {
    fn parse(kind: PageKind, page: &[u8], at: usize) -> Option<Self> {
        let mut bytes = page.get(at..at + ELEMENT_BYTES)?;
        let (tag, distance, key, value) = match kind {
            PageKind::Branch => {
                let distance = bytes.get_u32_le();
                let key = bytes.get_u32_le();
                (bytes.get_u64_le(), distance, key, 0)
            }
            PageKind::Leaf => {
                let flags = bytes.get_u32_le();
                let distance = bytes.get_u32_le();
                (flags.into(), distance, bytes.get_u32_le(), bytes.get_u32_le())
            }
        };
        let key_from = at.checked_add(distance as usize)?;
        let value_from = key_from.checked_add(key as usize)?;
        let value_until = value_from.checked_add(value as usize)?;
        (value_until <= page.len()).then_some(Self {
            tag,
            key: (key_from, value_from),
            value: (value_from, value_until),
        })
    }
}

/// The root of a bucket, from its value.
#[derive(Clone, Debug)]
pub(super) enum Root {
    /// The root is this page.
    Page(u64),
    /// The bucket has one page, inline.
    Inline(Page),
}

impl Root {
    pub(super) fn parse(value: &Bytes) -> Result<Self, &'static str> {
        if value.len() < BUCKET_BYTES {
            return Err("a bucket is truncated");
        }
        match value.slice(..8).get_u64_le() {
            0 => match Page::parse(0, value.slice(BUCKET_BYTES..))? {
                page if page.kind == PageKind::Leaf => Ok(Self::Inline(page)),
                _ => Err("an inline bucket is not a leaf page"),
            },
            page => Ok(Self::Page(page)),
        }
    }

    /// Encodes a bucket's value.
    pub(super) fn encode(page: u64, inline: &[u8]) -> Vec<u8> {
        let mut value = Vec::with_capacity(BUCKET_BYTES + inline.len());
        value.put_u64_le(page);
        value.put_u64_le(0);
        value.put_slice(inline);
        value
    }
}

/// The content of a meta page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Meta {
    pub(super) page_bytes: u64,
    /// Page of the root bucket.
    pub(super) root: u64,
    /// Page of the list of free pages, if stored.
    pub(super) freelist: Option<u64>,
    /// Number of pages in the database.
    pub(super) pages: u64,
    pub(super) txid: u64,
}

impl Meta {
    /// Encodes a meta page.
    pub(super) fn encode(&self, id: u64) -> Vec<u8> {
        let mut page = Vec::with_capacity(PAGE_BYTES);
        PageHeader { id, flags: META, count: 0, overflow: 0 }.encode(&mut page);
        page.put_u32_le(MAGIC);
        page.put_u32_le(VERSION);
        page.put_u32_le(PAGE_BYTES as u32);
        page.put_u32_le(0);
        for number in [self.root, 0, self.freelist.unwrap_or(NO_FREELIST), self.pages, self.txid] {
            page.put_u64_le(number);
        }
        page.put_u64_le(fnv1a(&page[HEADER_BYTES..]));
        page.resize(PAGE_BYTES, 0);
        page
    }

    /// Decodes a meta page; `None` if it is not valid.
    pub(super) fn parse(page: &[u8]) -> Option<Self> {
        let header = PageHeader::parse(page)?;
        let mut bytes = page.get(HEADER_BYTES..META_BYTES)?;
        let checksum = fnv1a(&bytes[..56]);
        if header.flags != META || bytes.get_u32_le() != MAGIC || bytes.get_u32_le() != VERSION {
            return None;
        }
        let page_bytes = u64::from(bytes.get_u32_le());
        let _flags = bytes.get_u32_le();
        let root = bytes.get_u64_le();
        let _sequence = bytes.get_u64_le();
        let freelist = Some(bytes.get_u64_le()).filter(|page| *page != NO_FREELIST);
        let pages = bytes.get_u64_le();
        let txid = bytes.get_u64_le();
        let is_sound = PAGE_SIZES.contains(&page_bytes) && page_bytes.is_power_of_two();
        (is_sound && bytes.get_u64_le() == checksum).then_some(Self {
            page_bytes,
            root,
            freelist,
            pages,
            txid,
        })
    }
}

fn fnv1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}
