//! Requests in flight, from admission to answer.
//!
//! ```text
//!   Request --admit--> id --Propose--> (the log) --applied--> found by id --> Respond
//!                       `-- 7 s pass -------------------------------------> Timeout
//!
//!   Read --> waiting --one Barrier for all--> asked --index--> reached --applied--> ReadReady
//!                          ^--- 500 ms without an answer: asked again, fresh context ---'
//! ```
//!
//! A *barrier* is Raft's ReadIndex request, which is *reached* when the leader has answered it. A
//! *token* identifies a client's call.
//!
//! - [`admit`]: the checks on a request before anything is proposed for it.
//! - [`pending`]: proposals of this member, by id, until they are applied or time out.
//! - [`read_queue`]: linearizable reads. All waiting reads share the next barrier.
//! - [`leader_queries`]: queries only the leader can answer, forwarded to it for a client.
//!
//! Invariants: every admitted token gets exactly one answer or refusal; ids rise; no collection
//! grows beyond its constant in [`crate::limits`].
//!
//! Deliberately absent: the effect of requests. That is `apply/`.
//!
//! See etcd v3.7.1 `server/etcdserver/v3_server.go`, `server/etcdserver/api/v3rpc/key.go`

pub(crate) mod admit;
pub(crate) mod leader_queries;
pub(crate) mod pending;
pub(crate) mod read_queue;
