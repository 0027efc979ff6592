//! Access to the objects of a backup. Calls block: only [jobs](super::Job) and tools make them.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

use super::name::{Name, Timeline};

/// An object in a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Object {
    /// Its name.
    pub name: Name,
    /// The space that it takes.
    pub bytes: u64,
    /// When it was stored, by the bucket's clock, in milliseconds since 1970.
    pub stored_ms: u64,
}

/// The reason why a call failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The call may succeed later. A write may have taken effect.
    Unavailable(String),
    /// This object is missing, or is not as it was written.
    Damaged(Name, String),
}

/// The bodies of several objects, in the order of their names.
pub type Bodies = Box<dyn Iterator<Item = Result<Bytes, Fault>> + Send>;

/// Read access to a bucket, a folder, or a member's backlog.
pub trait BucketRead {
    /// Reads objects, exactly as they were put. It may read ahead.
    fn get(&self, names: Vec<Name>) -> Bodies;

    /// Reads one object.
    fn get_one(&self, name: &Name) -> Result<Bytes, Fault> {
        self.get(alloc::vec![*name]).next().expect("each name has a result")
    }
}

/// Full access.
pub trait Bucket: BucketRead {
    /// Lists the objects of a timeline, or of all, in any order.
    fn list(&self, timeline: Option<Timeline>) -> Result<Vec<Object>, Fault>;

    /// Stores an object, whole or not at all. Returns the space that it takes.
    fn put(&self, name: &Name, body: &[u8]) -> Result<u64, Fault>;

    /// Deletes objects. Those that are gone already are no fault.
    fn delete(&self, names: &[Name]) -> Result<(), Fault>;
}

impl Fault {
    /// Whether it says that this object is damaged.
    pub fn is_about(&self, object: &Name) -> bool {
        matches!(self, Self::Damaged(name, _) if name == object)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unavailable(why) => f.write_str(why),
            Self::Damaged(name, why) => write!(f, "{name} cannot be used: {why}"),
        }
    }
}
