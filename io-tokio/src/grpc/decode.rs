//! Decodes requests from clients, within limits.
//!
//! ```text
//! bytes ── few, or few parts ───────────────────────────────────> decoded here
//!   │ └─── many parts ── is the client authenticated? ── yes ───> decoded outside serving threads
//!   └───── too many parts ─> refused                   └─ no ──> refused
//! ```
//!
//! The memory for a decoded message depends on its number of *parts* (such as the operations of a
//! transaction, or URLs), not on its size: an empty part takes two bytes. So the parts are counted
//! first. Large keys and values cost nothing to decode.
//!
//! Invariants
//! - A message with too many parts is not decoded at all.
//! - A message that waits to be decoded counts against the memory limit for incomplete messages.

use bytes::Bytes;
use prost::Message;
use quorate_core::error::Refusal;
use quorate_core::txn::check_encoded_txn;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::wire::Fields;
use tonic::{Request, Status};

use super::{Credentials, Limits, ServiceContext};
use crate::status::status;

/// Messages up to this size are not counted, since they cannot have many parts.
const UNCOUNTED_BYTES: usize = 4 << 10;
/// Most parts decoded on a serving thread, which takes a tenth of a millisecond.
const PARTS_HERE_MAX: usize = 1_024;
/// Most URLs of a member.
const URLS_MAX: usize = 1_024;

/// A request whose parts are counted before it is decoded.
pub(super) trait CountedRequest: Message + Default + Send + 'static {
    /// Returns the number of its parts, or refuses too many; most requests have none.
    fn count_parts(_: &[u8], _: &Limits) -> Result<usize, Refusal> {
        Ok(0)
    }
}

impl CountedRequest for pb::RangeRequest {}
impl CountedRequest for pb::PutRequest {}
impl CountedRequest for pb::DeleteRangeRequest {}

impl CountedRequest for pb::TxnRequest {
    fn count_parts(message: &[u8], limits: &Limits) -> Result<usize, Refusal> {
        check_encoded_txn(message, limits.txn_ops_max)
    }
}

impl CountedRequest for pb::MemberAddRequest {
    fn count_parts(message: &[u8], _: &Limits) -> Result<usize, Refusal> {
        count_urls(message)
    }
}

impl CountedRequest for pb::MemberUpdateRequest {
    fn count_parts(message: &[u8], _: &Limits) -> Result<usize, Refusal> {
        count_urls(message)
    }
}

/// Counts the URLs, the only fields of these messages that have a length.
fn count_urls(message: &[u8]) -> Result<usize, Refusal> {
    let count = Fields(message).take(URLS_MAX + 1).count();
    if count > URLS_MAX { Err(Refusal::MemberBadUrls) } else { Ok(count) }
}

impl ServiceContext {
    /// Decodes the request in a message.
    pub(super) async fn decode<Q: CountedRequest>(
        &self,
        call: Request<Bytes>,
    ) -> Result<Request<Q>, Status> {
        let bytes = call.get_ref().len();
        let parts = match bytes <= UNCOUNTED_BYTES {
            true => 0,
            false => Q::count_parts(call.get_ref(), &self.limits).map_err(status)?,
        };
        let (metadata, extensions, message) = call.into_parts();
        let decoded = if parts <= PARTS_HERE_MAX {
            Q::decode(message)
        } else {
            let mut arrival = self.partial_messages.arrival();
            arrival.hold(bytes);
            let credentials = Credentials::by(&metadata, &extensions);
            arrival.or_refused(Box::pin(self.decode_in_background(&credentials, message))).await??
        };
        // The status is the one of tonic's own decoder.
        let message = decoded.map_err(|error| Status::internal(error.to_string()))?;
        Ok(Request::from_parts(metadata, extensions, message))
    }

    /// Decodes a message with many parts, if the caller is authenticated.
    async fn decode_in_background<Q: CountedRequest>(
        &self,
        credentials: &Credentials,
        message: Bytes,
    ) -> Result<Result<Q, prost::DecodeError>, Status> {
        self.check_name(credentials).await?;
        let _turn = self.heavy.turn().await?;
        self.heavy.run(move || Q::decode(message)).await
    }

    /// Checks that the caller is authenticated, if authentication is enabled.
    pub(super) async fn check_name(&self, credentials: &Credentials) -> Result<(), Status> {
        let who = self.identify(credentials).await.map_err(status)?;
        self.core.with_facts(|facts| facts.auth.auth_store.check_somebody(&who)).map_err(status)
    }
}
