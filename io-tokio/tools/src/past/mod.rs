//! The past of keys: what `history` and `undo` of `quorate ctl` and of `quorate backup` share.

mod selection;
mod undo;
mod version;

pub(crate) use selection::{COMPACTED, ReadError, Selection, SelectionArgs, differences};
pub(crate) use undo::{UndoFlags, undo};
pub(crate) use version::{Version, difference, is_json};
