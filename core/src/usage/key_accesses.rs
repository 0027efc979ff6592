//! The keys of one call. Most calls name only one, and need no allocation for it.

use alloc::vec::Vec;
use core::ops::{Deref, DerefMut};
use core::slice;

use super::KeyAccess;

/// A list of key accesses.
#[derive(Clone, Debug)]
pub enum KeyAccesses {
    /// The single access of a call that is no transaction.
    One(KeyAccess),
    /// The accesses of a transaction; empty for a call without keys.
    Any(Vec<KeyAccess>),
}

impl Default for KeyAccesses {
    fn default() -> Self {
        Self::Any(Vec::new())
    }
}

impl Deref for KeyAccesses {
    type Target = [KeyAccess];

    fn deref(&self) -> &[KeyAccess] {
        match self {
            Self::One(key_access) => slice::from_ref(key_access),
            Self::Any(key_accesses) => key_accesses,
        }
    }
}

impl DerefMut for KeyAccesses {
    fn deref_mut(&mut self) -> &mut [KeyAccess] {
        match self {
            Self::One(key_access) => slice::from_mut(key_access),
            Self::Any(key_accesses) => key_accesses,
        }
    }
}
