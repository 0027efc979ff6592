//! Calls in ZooKeeper's encoding, Jute: big-endian numbers, and texts with a length before them.
//!
//! ```text
//!   request   length(4) number(4) operation(4) arguments
//!   answer    length(4) number(4) transaction(8) error(4) result
//! ```
//!
//! A fresh get is a `sync` and a read. A session keeps their order, so both leave at once.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

use super::{Call, Protocol};
use crate::Outcome;

const LENGTH_BYTES: usize = 4;
/// The longest timeout that a server grants by default.
const SESSION_MS: i32 = 40_000;
const ANY_VERSION: i32 = -1;
const ALL_PERMISSIONS: i32 = 31;
const PERSISTENT: i32 = 0;

const CREATE: i32 = 1;
const GET_DATA: i32 = 4;
const SET_DATA: i32 = 5;
const SYNC: i32 = 9;
const MULTI: i32 = 14;
/// Ends the operations of a transaction. In an answer, it replaces all of them after a failure.
const NO_OPERATION: i32 = -1;

#[derive(Default)]
pub(super) struct Jute {
    /// The number of the last request.
    number: i32,
}

impl Jute {
    fn request(&mut self, out: &mut Vec<u8>, operation: i32, arguments: impl Fn(&mut Vec<u8>)) {
        self.number += 1;
        let mut request = [self.number, operation].map(i32::to_be_bytes).concat();
        arguments(&mut request);
        put_text(out, &request);
    }
}

impl Protocol for Jute {
    fn greet(&mut self, out: &mut Vec<u8>) {
        // Version and last transaction, then the timeout, then session and password.
        let mut request = vec![0; 4 + 8];
        request.put_i32(SESSION_MS);
        request.put_i64(0);
        put_text(&mut request, &[0; 16]);
        put_text(out, &request);
    }

    fn ask(&mut self, call: &Call, out: &mut Vec<u8>) {
        match call {
            Call::Put { pairs, are_new } => {
                let operation = if *are_new { CREATE } else { SET_DATA };
                if let [pair] = &pairs[..] {
                    return self.request(out, operation, |out| put_write(out, operation, pair));
                }
                self.request(out, MULTI, |out| {
                    for pair in pairs {
                        put_part_head(out, operation);
                        put_write(out, operation, pair);
                    }
                    put_part_head(out, NO_OPERATION);
                });
            }
            Call::Get { key, is_fresh, .. } => {
                if *is_fresh {
                    self.request(out, SYNC, |out| put_text(out, key));
                }
                self.request(out, GET_DATA, |out| {
                    put_text(out, key);
                    // No watch.
                    out.put_u8(0);
                });
            }
        }
    }

    fn take(
        &mut self,
        call: Option<&Call>,
        input: &mut BytesMut,
        _: &mut Vec<u8>,
    ) -> Outcome<bool> {
        while let Ok(length) = (&input[..]).try_get_u32()
            && input.len() >= LENGTH_BYTES + length as usize
        {
            input.advance(LENGTH_BYTES);
            let mut answer = input.split_to(length as usize);
            let Some(call) = call else { return Ok(true) };
            let number = answer.try_get_i32()?;
            let _transaction = answer.try_get_i64()?;
            let error = answer.try_get_i32()?;
            if error != 0 {
                return Err(format!("ZooKeeper refused a call with error {error}").into());
            }
            if number != self.number {
                continue;
            }
            let first = answer.try_get_i32()?;
            let is_expected = match call {
                Call::Put { pairs, .. } => pairs.len() == 1 || first != NO_OPERATION,
                Call::Get { value_bytes, .. } => first as usize == *value_bytes,
            };
            return if is_expected { Ok(true) } else { Err("an answer is incomplete".into()) };
        }
        Ok(false)
    }
}

fn put_text(out: &mut Vec<u8>, text: &[u8]) {
    out.put_u32(text.len() as u32);
    out.put_slice(text);
}

/// Encodes a part's operation, whether it ends the transaction, and an error that is not used.
fn put_part_head(out: &mut Vec<u8>, operation: i32) {
    out.put_i32(operation);
    out.put_u8((operation == NO_OPERATION).into());
    out.put_i32(-1);
}

fn put_write(out: &mut Vec<u8>, operation: i32, (key, value): &(Bytes, Bytes)) {
    put_text(out, key);
    put_text(out, value);
    if operation == SET_DATA {
        return out.put_i32(ANY_VERSION);
    }
    // An access list with one entry.
    out.put_i32(1);
    out.put_i32(ALL_PERMISSIONS);
    put_text(out, b"world");
    put_text(out, b"anyone");
    out.put_i32(PERSISTENT);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_calls_are_not_counted_as_answered() {
        let get = Call::Get { key: "/k".into(), is_fresh: true, value_bytes: 2 };
        let txn = Call::Put { pairs: vec![("/k".into(), "v".into()); 2], are_new: false };
        let take = |call: &Call, number: i32, error: i32, first: i32| {
            let mut jute = Jute::default();
            let mut input = Vec::new();
            jute.ask(call, &mut Vec::new());
            put_text(&mut input, &[number, 0, 0, error, first].map(i32::to_be_bytes).concat());
            jute.take(Some(call), &mut input[..].into(), &mut Vec::new()).ok()
        };
        assert_eq!([take(&get, 1, 0, 2), take(&get, 2, 0, 2)], [Some(false), Some(true)]);
        assert_eq!([take(&get, 2, -101, 2), take(&get, 2, 0, 1)], [None, None]);
        assert_eq!(
            [take(&txn, 1, 0, SET_DATA), take(&txn, 1, 0, NO_OPERATION)],
            [Some(true), None]
        );
    }
}
