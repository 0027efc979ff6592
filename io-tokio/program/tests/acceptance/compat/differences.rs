//! Intended differences from etcd: exactly those that `docs/differences.md` lists for this test.

use prost::encoding::decode_varint;
use quorate_core::limits::TXN_DEPTH_MAX;
use tonic::Code;

use super::call::{Answer, Call, Method, Refused, Reply};

/// An intended difference, with its heading in the list.
pub(crate) struct Difference {
    pub(crate) name: &'static str,
    /// Whether the answers to the call, etcd's first, differ in exactly this way.
    pub(crate) explains: fn(&Call, &Answer, &Answer) -> bool,
}

/// All intended differences.
pub(crate) const DIFFERENCES: &[Difference] = &[
    Difference { name: NO_MESSAGE, explains: is_no_message },
    Difference { name: "Fields with the wrong wire type", explains: is_of_another_type },
    Difference { name: "Transactions nested more than 48 deep", explains: is_too_deep },
    Difference { name: LATE_PROGRESS, explains: |_, _, _| false },
    Difference { name: "The newest hash after a compaction to 0", explains: is_stale_hash },
];

/// Protobuf tags of a transaction's success branch, and of a nested transaction.
const SUCCESS: u8 = 0x12;
const TXN: u8 = 0x22;

const NO_MESSAGE: &str = "Error text for undecodable requests";
/// Visible on streams only, not in answers.
pub(crate) const LATE_PROGRESS: &str = "Progress requests while a watch lags";

/// The intended difference that explains these answers, if any.
pub(crate) fn explain(call: &Call, etcd: &Answer, ours: &Answer) -> Option<&'static str> {
    let known = DIFFERENCES.iter().find(|known| (known.explains)(call, etcd, ours));
    known.map(|known| known.name)
}

/// The intended difference that explains these ends of streams, if any. Each end includes the
/// number of answers.
pub(crate) fn explain_end(
    etcd: &(usize, Refused),
    ours: &(usize, Refused),
) -> Option<&'static str> {
    (etcd.0 == ours.0 && is_no_message_to(&etcd.1, &ours.1)).then_some(NO_MESSAGE)
}

fn is_no_message(_: &Call, etcd: &Answer, ours: &Answer) -> bool {
    matches!((etcd, ours), (Err(etcd), Err(ours)) if is_no_message_to(etcd, ours))
}

fn is_no_message_to(etcd: &Refused, ours: &Refused) -> bool {
    const WORDS: [&str; 2] =
        ["grpc: error unmarshalling request: ", "grpc: failed to unmarshal the received message: "];
    let is_told = WORDS.iter().any(|words| etcd.1.starts_with(words));
    is_told && etcd.0 == Code::Internal && ours.0 == Code::Internal
}

fn is_of_another_type(call: &Call, etcd: &Answer, ours: &Answer) -> bool {
    let is_seen = matches!(ours, Err((Code::Internal, text)) if text.contains("invalid wire type"));
    call.is_read() && is_seen && etcd != ours
}

fn is_stale_hash(_: &Call, etcd: &Answer, ours: &Answer) -> bool {
    let (Ok(Reply::HashKv(etcd)), Ok(Reply::HashKv(ours))) = (etcd, ours) else { return false };
    let is_newest = ours.header.is_some_and(|header| header.revision == ours.hash_revision);
    etcd.header == ours.header && etcd.hash_revision == 0 && is_newest
}

fn is_too_deep(call: &Call, _: &Answer, ours: &Answer) -> bool {
    const WORDS: [&str; 2] = ["recursion limit", "too many operations in txn request"];
    let is_told = |text: &String| WORDS.iter().any(|words| text.contains(words));
    let is_deep = call.method == Method::Txn && depth(&call.body) > TXN_DEPTH_MAX;
    is_deep && matches!(ours, Err((_, text)) if is_told(text))
}

/// Nesting depth of transactions with one operation in one branch each, decoded by hand.
fn depth(mut body: &[u8]) -> usize {
    let mut depth = 0;
    while let [SUCCESS, rest @ ..] = body {
        let Some((op, _)) = part(rest) else { break };
        let [TXN, rest @ ..] = op else { break };
        let Some((nested, _)) = part(rest) else { break };
        depth += 1;
        body = nested;
    }
    depth
}

/// A length-delimited field's contents, and the bytes after it.
fn part(mut bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let length = decode_varint(&mut bytes).ok()?;
    bytes.split_at_checked(usize::try_from(length).ok()?)
}
