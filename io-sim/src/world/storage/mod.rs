//! The disks of the members, and the content of their stores.

#[doc(hidden)]
pub mod disk;
#[doc(hidden)]
pub mod table;
