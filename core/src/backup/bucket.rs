//! The interface to the storage that holds a backup. Calls block, so only [jobs](super::Job) and
//! tools make them.
//!
//! A bucket has a folder for each *timeline*, that is, each history of the cluster. The folder
//! holds immutable *objects* with the data, and *heartbeats*, which a leader overwrites to confirm
//! how far the backup is complete.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

use super::heartbeat::{HEARTBEATS, HeartbeatName};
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

/// The part of a bucket that is listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Folder {
    /// Everything.
    All,
    /// The objects and heartbeats of a timeline.
    Timeline(Timeline),
    /// Only its heartbeats.
    Heartbeats(Timeline),
}

/// An item of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Listed<'a> {
    /// A segment, or a part of a base.
    Object(Object),
    /// A heartbeat, and when it was last stored, by the bucket's clock.
    Heartbeat(HeartbeatName, u64),
    /// A path that no member writes.
    Foreign(&'a str),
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

/// Read access to a bucket, a folder, or the segments that wait for upload on a member's disk.
pub trait BucketRead {
    /// Reads objects, exactly as they were put. It may read ahead.
    fn get(&self, names: Vec<Name>) -> Bodies;

    /// Reads one object.
    fn get_one(&self, name: &Name) -> Result<Bytes, Fault> {
        self.get(alloc::vec![*name]).next().expect("each name has a result")
    }
}

/// Full access. The provided methods are those of a bucket that keeps no heartbeats.
pub trait Bucket: BucketRead {
    /// Lists the objects of a timeline, or of all, in any order.
    fn list(&self, timeline: Option<Timeline>) -> Result<Vec<Object>, Fault>;

    /// Stores an object, whole or not at all. Returns the space that it takes.
    fn put(&self, name: &Name, body: &[u8]) -> Result<u64, Fault>;

    /// Deletes objects. Those that are gone already are no fault.
    fn delete(&self, names: &[Name]) -> Result<(), Fault>;

    /// Lists a folder item by item, in any order.
    fn visit(&self, folder: Folder, visit: &mut dyn FnMut(Listed<'_>)) -> Result<(), Fault> {
        let objects = self.list(folder.timeline())?.into_iter().map(Listed::Object);
        objects.filter(|listed| folder.has(listed)).for_each(visit);
        Ok(())
    }

    /// Lists the timelines that have a folder.
    fn timelines(&self) -> Result<Vec<Timeline>, Fault> {
        let all: BTreeSet<Timeline> =
            self.list(None)?.iter().map(|object| object.name.timeline).collect();
        Ok(all.into_iter().collect())
    }

    /// Reads a heartbeat. `None` if it is missing, is damaged, or was written with another key.
    fn get_heartbeat(&self, _name: &HeartbeatName) -> Result<Option<Bytes>, Fault> {
        Ok(None)
    }

    /// Stores or replaces a heartbeat, whole or not at all.
    fn put_heartbeat(&self, _name: &HeartbeatName, _body: &[u8]) -> Result<(), Fault> {
        Err(Fault::Unavailable("the bucket keeps no heartbeats".into()))
    }

    /// Deletes heartbeats.
    fn delete_heartbeats(&self, _names: &[HeartbeatName]) -> Result<(), Fault> {
        Ok(())
    }
}

impl Folder {
    /// Its timeline, if it has only one.
    pub const fn timeline(self) -> Option<Timeline> {
        match self {
            Self::All => None,
            Self::Timeline(timeline) | Self::Heartbeats(timeline) => Some(timeline),
        }
    }

    /// Its path below the backup's URL, unless it is everything.
    pub fn path(self) -> Option<String> {
        match self {
            Self::Heartbeats(timeline) => Some(alloc::format!("{timeline}/{HEARTBEATS}")),
            _ => self.timeline().map(|timeline| timeline.to_string()),
        }
    }

    /// Whether an item is in it.
    pub fn has(self, listed: &Listed<'_>) -> bool {
        match (self, listed) {
            (Self::All, _) => true,
            (Self::Timeline(timeline), Listed::Object(object)) => object.name.timeline == timeline,
            (_, Listed::Heartbeat(name, _)) => self.timeline() == Some(name.timeline),
            _ => false,
        }
    }
}

impl<'a> Listed<'a> {
    /// Reads a path below the backup's URL.
    pub fn parse(path: &'a str, bytes: u64, stored_ms: u64) -> Self {
        let object = Name::parse(path).map(|name| Self::Object(Object { name, bytes, stored_ms }));
        let heartbeat = || HeartbeatName::parse(path).map(|name| Self::Heartbeat(name, stored_ms));
        object.or_else(heartbeat).unwrap_or(Self::Foreign(path))
    }
}

impl Fault {
    /// The damaged object, if the fault is about one.
    pub const fn object(&self) -> Option<&Name> {
        match self {
            Self::Damaged(name, _) => Some(name),
            Self::Unavailable(_) => None,
        }
    }

    /// Whether it says that this object is damaged.
    pub fn is_about(&self, object: &Name) -> bool {
        self.object() == Some(object)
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
