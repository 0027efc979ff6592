//! Tests the servers in front of a scripted member, on loopback.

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
