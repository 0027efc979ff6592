//! HTTP pages: health, version, metrics, members.
//!
//! | path | client port | metrics port | peer port |
//! |---|---|---|---|
//! | `/health` | yes | yes | |
//! | `/livez`, `/readyz`, `/livez/<check>`, `/readyz/<check>` | yes | yes | |
//! | `/metrics` | yes | yes | |
//! | `/debug/vars`, `/debug/pprof/...`, `/debug/cluster-flags` | yes | | |
//! | `/version` | yes | | yes |
//! | `/members`, `/vitals` | | | yes |
//! | `/quorate/cluster` | yes | | yes |
//!
//! Invariants
//! - Bodies and status codes are etcd's, byte by byte, since probes compare them.
//! - A page only reads state, or makes one linearizable read; it changes nothing but counters.
//! - The pages of a machine without a leader, in `machine`, are the exception to both.
//!
//! Deliberately absent: `/debug/requests` and `/debug/events`, which are Go's. The JSON gateway is
//! in `gateway/`.
//!
//! See etcd v3.7.1 `server/etcdserver/api/etcdhttp/`

#[doc(hidden)]
pub use crate::released::http::*;

mod access;
pub(crate) mod checks;
mod clean_path;
mod cluster_flags;
mod debug;
mod hosts;
mod machine;
mod member_status;
mod pages;
mod profile;
mod vars;

pub use access::{Access, Listed};
pub use checks::{Check, Health};
pub(crate) use clean_path::redirection;
pub use cluster_flags::ClusterFlags;
pub use hosts::Hosts;
pub(crate) use hosts::{authority_of, host_of};
pub(crate) use machine::{MachinePages, Progress};
pub(crate) use member_status::member_status;
pub(crate) use pages::MEMBER_STATUS;
pub use pages::{Pages, Surface};
