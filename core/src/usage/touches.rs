//! The keys of one call. Most calls name only one, and need no allocation for it.

use alloc::vec::Vec;
use core::ops::{Deref, DerefMut};
use core::slice;

use super::Touch;

/// A list of touches.
#[derive(Clone, Debug)]
pub enum Touches {
    /// That of a plain call.
    One(Touch),
    /// Those of a transaction, or none.
    Any(Vec<Touch>),
}

impl Default for Touches {
    fn default() -> Self {
        Self::Any(Vec::new())
    }
}

impl Deref for Touches {
    type Target = [Touch];

    fn deref(&self) -> &[Touch] {
        match self {
            Self::One(touch) => slice::from_ref(touch),
            Self::Any(touches) => touches,
        }
    }
}

impl DerefMut for Touches {
    fn deref_mut(&mut self) -> &mut [Touch] {
        match self {
            Self::One(touch) => slice::from_mut(touch),
            Self::Any(touches) => touches,
        }
    }
}
