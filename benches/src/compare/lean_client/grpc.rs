//! Unary calls of etcd's API as frames of HTTP/2 (RFC 9113), one at a time.
//!
//! A call has the headers of etcd's Go client. As there, all calls after the first name them by
//! their numbers in the connection's table (RFC 7541). Headers of answers are skipped: a call has
//! succeeded if it got the expected message.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use prost::Message as _;
use quorate_proto::etcdserverpb::{
    PutRequest, PutResponse, RangeRequest, RangeResponse, TxnResponse,
};

use super::{Call, Protocol};
use crate::{Outcome, data};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEAD_BYTES: usize = 9;
const FRAME_BYTES_MAX: usize = 16 << 10;
/// A message begins with a flag for compression, and its length.
const PREFIX_BYTES: usize = 5;
/// The server may send so many bytes on a connection. The client never grants more.
const WINDOW_BYTES: u32 = 2_000_000_000;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;

const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

/// `:method: POST` and `:scheme: http`, from the static table.
const POST_HTTP: [u8; 2] = [0x83, 0x86];
/// Names the newest header in the connection's table. Older ones have the following numbers.
const NEWEST_HEADER: u8 = 0x80 + 62;
/// Precedes a name and a value that enter the table.
const NEW_HEADER: u8 = 0x40;

#[derive(Default)]
pub(super) struct Grpc {
    calls: u32,
    /// The method whose headers are the newest in the table.
    path: &'static str,
    answer: BytesMut,
}

impl Grpc {
    fn encode_headers(&mut self, path: &'static str) -> Vec<u8> {
        let headers = [
            (":path", path),
            (":authority", "localhost"),
            ("content-type", "application/grpc"),
            ("user-agent", "quorate-compare"),
            ("te", "trailers"),
            ("client-api-version", "3.7"),
        ];
        let mut block = POST_HTTP.to_vec();
        if std::mem::replace(&mut self.path, path) == path {
            block.extend((0..headers.len() as u8).rev().map(|age| NEWEST_HEADER + age));
            return block;
        }
        for (name, value) in headers {
            block.push(NEW_HEADER);
            for text in [name, value] {
                block.push(text.len() as u8);
                block.put_slice(text.as_bytes());
            }
        }
        block
    }
}

impl Protocol for Grpc {
    fn greet(&mut self, out: &mut Vec<u8>) {
        out.put_slice(PREFACE);
        put_frame(out, SETTINGS, 0, 0, &[]);
        put_frame(out, WINDOW_UPDATE, 0, 0, &WINDOW_BYTES.to_be_bytes());
    }

    fn ask(&mut self, call: &Call, out: &mut Vec<u8>) {
        let stream = 2 * self.calls + 1;
        self.calls += 1;
        let (path, message) = encode_request(call);
        put_frame(out, HEADERS, END_HEADERS, stream, &self.encode_headers(path));
        let body = [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat();
        let mut parts = body.chunks(FRAME_BYTES_MAX).peekable();
        while let Some(part) = parts.next() {
            put_frame(out, DATA, if parts.peek().is_none() { END_STREAM } else { 0 }, stream, part);
        }
    }

    fn take(
        &mut self,
        call: Option<&Call>,
        input: &mut BytesMut,
        out: &mut Vec<u8>,
    ) -> Outcome<bool> {
        while let Some(mut head) = input.get(..FRAME_HEAD_BYTES) {
            let length = head.get_uint(3) as usize;
            let kind = head.get_u8();
            let flags = head.get_u8();
            if input.len() < FRAME_HEAD_BYTES + length {
                break;
            }
            let frame = input.split_to(FRAME_HEAD_BYTES + length);
            match (kind, call) {
                (SETTINGS, None) => {
                    put_frame(out, SETTINGS, ACK, 0, &[]);
                    return Ok(true);
                }
                (DATA, _) => self.answer.put_slice(&frame[FRAME_HEAD_BYTES..]),
                (HEADERS, Some(call)) if flags & END_STREAM != 0 => {
                    return check_answer(call, self.answer.split().freeze()).map(|()| true);
                }
                (RST_STREAM | GOAWAY, _) => return Err("the server cancelled a call".into()),
                _ => {}
            }
        }
        Ok(false)
    }
}

fn put_frame(out: &mut Vec<u8>, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
    out.put_uint(payload.len() as u64, 3);
    out.put_slice(&[kind, flags]);
    out.put_u32(stream);
    out.put_slice(payload);
}

/// Returns the path of the call's method, and its message.
fn encode_request(call: &Call) -> (&'static str, Vec<u8>) {
    let put = |(key, value)| PutRequest { key, value, ..PutRequest::default() };
    match call {
        Call::Put { pairs, .. } if pairs.len() == 1 => {
            ("/etcdserverpb.KV/Put", put(pairs[0].clone()).encode_to_vec())
        }
        Call::Put { pairs, .. } => {
            ("/etcdserverpb.KV/Txn", data::all_of(pairs.iter().cloned().map(put)).encode_to_vec())
        }
        Call::Get { key, is_fresh, .. } => {
            let get = RangeRequest { key: key.clone(), serializable: !is_fresh, ..<_>::default() };
            ("/etcdserverpb.KV/Range", get.encode_to_vec())
        }
    }
}

fn check_answer(call: &Call, body: Bytes) -> Outcome<()> {
    let message = body.get(PREFIX_BYTES..).ok_or("the server refused a call")?;
    let is_expected = match call {
        Call::Put { pairs, .. } if pairs.len() == 1 => {
            PutResponse::decode(message)?.header.is_some()
        }
        Call::Put { pairs, .. } => TxnResponse::decode(message)?.responses.len() == pairs.len(),
        Call::Get { value_bytes, .. } => {
            RangeResponse::decode(message)?.kvs.iter().map(|kv| kv.value.len()).eq([*value_bytes])
        }
    };
    if is_expected { Ok(()) } else { Err("an answer is incomplete".into()) }
}

#[cfg(test)]
mod tests {
    use quorate_proto::mvccpb::KeyValue;

    use super::*;

    #[test]
    fn only_the_expected_value_answers_a_get() {
        let get = Call::Get { key: "k".into(), is_fresh: true, value_bytes: 2 };
        let take = |value: Option<&'static str>, missing_bytes: usize| {
            let mut frames = Vec::new();
            if let Some(value) = value {
                let kvs = vec![KeyValue { value: value.into(), ..<_>::default() }];
                let message = RangeResponse { kvs, ..<_>::default() }.encode_to_vec();
                put_frame(&mut frames, DATA, 0, 1, &[vec![0; PREFIX_BYTES], message].concat());
            }
            put_frame(&mut frames, HEADERS, END_STREAM, 1, b"status");
            let mut input = frames[..frames.len() - missing_bytes].into();
            Grpc::default().take(Some(&get), &mut input, &mut Vec::new()).ok()
        };
        assert_eq!([take(Some("ab"), 0), take(Some("ab"), 1)], [Some(true), Some(false)]);
        assert_eq!([take(Some("a"), 0), take(None, 0)], [None, None]);
    }
}
