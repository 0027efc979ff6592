//! Checks on transactions before they are decoded.
//!
//! An empty operation is two bytes on the wire and a hundred times as many in memory. So
//! operations, comparisons and nesting depth are checked on the encoded message, without any
//! allocation.

use quorate_proto::wire::Fields;

use crate::error::Refusal;
use crate::limits::{TXN_DEPTH_MAX, TXN_LEVELS_OPS_MAX};

/// Fields of `TxnRequest`.
const COMPARE: u32 = 1;
const SUCCESS: u32 = 2;
const FAILURE: u32 = 3;
/// A field of `RequestOp`: a nested transaction.
const REQUEST_TXN: u32 = 4;

/// Checks the number of operations and comparisons in an encoded `TxnRequest`, as
/// [`check_txn`](super::check_txn) does after decoding, and limits their sum over all levels.
/// Returns that sum. An invalid message is checked up to its first error.
pub fn check_encoded_txn(message: &[u8], ops_max: usize) -> Result<usize, Refusal> {
    let mut count = OperationCounter { found: 0, max: ops_max.saturating_mul(TXN_LEVELS_OPS_MAX) };
    count.check_level(&EncodedTxn::Outermost(message), ops_max, TXN_DEPTH_MAX)?;
    Ok(count.found)
}

/// Visits a field's number and its bytes.
type FieldVisitor<'a> = dyn FnMut(u32, &[u8]) -> Result<(), Refusal> + 'a;

/// Counts operations and comparisons of all levels.
struct OperationCounter {
    found: usize,
    max: usize,
}

impl OperationCounter {
    fn check_level(
        &mut self,
        level: &EncodedTxn<'_>,
        ops_max: usize,
        depth_max: usize,
    ) -> Result<(), Refusal> {
        let mut sizes = [0; 3];
        level.visit(&mut |number, _| {
            let size = match number {
                COMPARE => &mut sizes[0],
                SUCCESS => &mut sizes[1],
                FAILURE => &mut sizes[2],
                _ => return Ok(()),
            };
            *size += 1;
            self.found += 1;
            let is_too_much = *size > ops_max || self.found > self.max;
            if is_too_much { Err(Refusal::TooManyOps) } else { Ok(()) }
        })?;
        let ops_left = ops_max - sizes.into_iter().max().unwrap_or(0);
        level.visit(&mut |number, op| {
            let is_op = matches!(number, SUCCESS | FAILURE);
            if !is_op || Fields(op).all(|(number, _)| number != REQUEST_TXN) {
                return Ok(());
            }
            let depth_left = depth_max.checked_sub(1).ok_or(Refusal::TooManyOps)?;
            self.check_level(&EncodedTxn::Nested(op), ops_left, depth_left)
        })
    }
}

/// The message that contains a transaction's fields.
enum EncodedTxn<'a> {
    Outermost(&'a [u8]),
    /// A `RequestOp`. Its field `request_txn` may occur several times, and protobuf decoding merges
    /// the occurrences into one transaction.
    Nested(&'a [u8]),
}

impl EncodedTxn<'_> {
    /// Visits all length-delimited fields, until a visit fails.
    fn visit(&self, visit: &mut FieldVisitor<'_>) -> Result<(), Refusal> {
        match self {
            Self::Outermost(txn) => {
                Fields(txn).try_for_each(|(number, field)| visit(number, field))
            }
            Self::Nested(op) => {
                let parts = Fields(op).filter(|(number, _)| *number == REQUEST_TXN);
                parts.flat_map(|(_, txn)| Fields(txn)).try_for_each(|(n, field)| visit(n, field))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use prost::Message as _;
    use quorate_proto::etcdserverpb as pb;
    use quorate_proto::etcdserverpb::request_op::Request;

    use super::*;
    use crate::txn::check_txn;

    fn op(request: Request) -> pb::RequestOp {
        pb::RequestOp { request: Some(request) }
    }

    fn get(number: usize) -> pb::RequestOp {
        let key = alloc::format!("k{number}").into();
        op(Request::RequestRange(pb::RangeRequest { key, ..Default::default() }))
    }

    fn txn(success: Vec<pb::RequestOp>) -> pb::TxnRequest {
        pb::TxnRequest { success, ..Default::default() }
    }

    fn nested(inner: pb::TxnRequest) -> pb::RequestOp {
        op(Request::RequestTxn(inner))
    }

    /// Nests this many transactions, the innermost with one range.
    fn chain(depth: usize) -> pb::TxnRequest {
        (0..depth).fold(txn([get(0)].into()), |inner, _| txn([nested(inner)].into()))
    }

    #[test]
    fn encoded_check_agrees_with_decoded_check() {
        let gets = |count| (0..count).map(get).collect::<Vec<_>>();
        let compare = pb::Compare { key: "k".into(), ..Default::default() };
        let compares = |count| pb::TxnRequest {
            compare: core::iter::repeat_n(compare.clone(), count).collect(),
            ..Default::default()
        };
        let beside = |mut ops: Vec<pb::RequestOp>, inner| {
            ops.push(nested(inner));
            pb::TxnRequest { failure: ops, ..Default::default() }
        };
        let all = [
            txn(gets(8)),
            txn(gets(9)),
            compares(8),
            compares(9),
            beside(gets(3), txn(gets(4))),
            beside(gets(3), txn(gets(5))),
            beside(gets(3), compares(5)),
            chain(7),
            chain(8),
        ];
        let checked = all.iter().map(|txn| check_encoded_txn(&txn.encode_to_vec(), 8).map(drop));
        assert!(checked.eq(all.iter().map(|txn| check_txn(txn, 8))));
        assert_eq!(check_encoded_txn(&all[4].encode_to_vec(), 8), Ok(8));
        let deep = |depth| check_encoded_txn(&chain(depth).encode_to_vec(), 1_000).map(drop);
        assert_eq!(deep(TXN_DEPTH_MAX), Ok(()));
        assert_eq!(deep(TXN_DEPTH_MAX + 1), Err(Refusal::TooManyOps));
    }

    /// Every level may be within its limit while all levels together have a million operations.
    #[test]
    fn all_levels_together_are_bounded() {
        let wide = |inner: &pb::TxnRequest, count| {
            txn(core::iter::repeat_n(nested(inner.clone()), count).collect())
        };
        let two = wide(&txn((0..4).map(get).collect()), 4);
        assert_eq!(check_encoded_txn(&two.encode_to_vec(), 8), Ok(20));
        let many = (0..6).fold(txn([get(0), get(1)].into()), |inner, _| wide(&inner, 3));
        assert_eq!(check_txn(&many, 20), Ok(()));
        assert_eq!(check_encoded_txn(&many.encode_to_vec(), 20), Err(Refusal::TooManyOps));
    }

    /// A nested transaction may come in several parts, which decoding merges.
    #[test]
    fn parts_of_one_message_count_together() {
        let part = nested(txn((0..3).map(get).collect())).encode_to_vec();
        let in_parts = |count: usize| {
            let op = part.repeat(count);
            let length = u8::try_from(op.len()).unwrap();
            [&[u8::try_from(SUCCESS << 3 | 2).unwrap(), length], &op[..]].concat()
        };
        for count in [1, 2, 3] {
            let message = in_parts(count);
            let decoded = pb::TxnRequest::decode(&message[..]).unwrap();
            assert_eq!(check_encoded_txn(&message, 8).map(drop), check_txn(&decoded, 8), "{count}");
        }
        assert_eq!(check_encoded_txn(&in_parts(3), 8), Err(Refusal::TooManyOps));
    }

    #[test]
    fn undecodable_txn_is_left_to_the_decoder() {
        for message in [&b"\x12\xff"[..], b"\x12\x7f\x00", b"\x0b", b"\xff\xff\xff\xff\xff\xff"] {
            assert!(pb::TxnRequest::decode(message).is_err());
            assert!(check_encoded_txn(message, 8).is_ok());
        }
        let many = [&[0x12, 0].repeat(900_000)[..], b"\xff"].concat();
        assert_eq!(check_encoded_txn(&many, 128), Err(Refusal::TooManyOps));
    }
}
