//! Runs members as tasks of madsim's executor, on its time and network.
//!
//! ```text
//!   Cluster --nodes--> member: Replica + State, one task, with the disk model of `world`
//!      ^                 ^ datagrams between members, connections with clients
//!      `--- kill, pause, clog: madsim's Handle and NetSim, or methods of Cluster
//!   Client: the API of `etcd-client`
//! ```
//!
//! It has two uses. Tests of other services get a real cluster inside their madsim simulation:
//! [`Cluster`] and [`Client`]. And Quorate's own members run under a second scheduler, where they
//! must get the same verdicts as in the [`world`](crate::world).
//!
//! Invariants:
//! - madsim and its seed define the order of events, and random numbers of members and disks are
//!   drawn by key: `select!` is always biased, and no code iterates over a hash map;
//! - members exchange only datagrams: a cut link loses them;
//! - the disk of a killed node may lose its unsynced data.
//!
//! Not included: users, membership changes, bytes on the wire.

pub mod client;
mod cluster;
mod host;
mod member;
mod outputs;
mod reads;
#[doc(hidden)]
pub mod trial;
mod wire;

pub use client::Client;
pub use cluster::{Cluster, ClusterSetup};

#[doc(hidden)]
#[allow(deprecated)]
pub use crate::released::Options;
