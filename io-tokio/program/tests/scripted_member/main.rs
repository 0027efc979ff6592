//! Tests the servers in front of a scripted member, on loopback.
#![allow(clippy::unwrap_used, reason = "in tests an unwrap is an assertion")]

mod certificate_users;
mod fake;
mod gateway;
mod listener;
mod locks_and_elections;
mod peers;
mod program;
mod server;
mod services;
mod tls;

#[path = "../acceptance/support/pki.rs"]
#[allow(dead_code, reason = "acceptance tests use the rest")]
mod pki;
#[path = "../acceptance/support/wire.rs"]
#[allow(dead_code, reason = "acceptance tests use the rest")]
mod wire;
