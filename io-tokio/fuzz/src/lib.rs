//! Fuzz targets: hostile input, and the invariants that must hold for any input.
//!
//! ```text
//!   libFuzzer (bin/) --bytes--> client    calls of every kind, through requests, txn, apply, watch
//!        |                      gateway   paths, bodies and answers of the JSON gateway
//!        |                      frames    HTTP/2 frames, through the filters of the transport
//!        |                      backup    names and objects of a bucket, through a restore
//!        |                      dns       registered keys and DNS packets, through the answers
//!        |                      envelopes bytes of another member, through the reader of frames
//!        v                      peer      messages, snapshots and questions of a faulty member
//!   corpus/  --replayed by tests/corpus.rs, without libFuzzer--^
//! ```
//!
//! A target is a function of bytes that panics if an invariant is violated. `docs/fuzzing.md`
//! describes how to run them.

pub mod backup;
pub mod client;
pub mod corpus;
pub mod dns;
pub mod envelopes;
pub mod frames;
pub mod gateway;
pub mod member;
pub mod peer;
mod procedures;
pub mod records;
mod script;
pub mod seeds;
