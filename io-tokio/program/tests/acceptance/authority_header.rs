//! Calls with any `:authority` are served, however it is encoded; refused ones are logged.

use std::io::{Read, Write};

use crate::support::http2::{
    CONTINUATION, DATA, END_HEADERS, END_STREAM, Frames, HEADERS, RST_STREAM, SETTINGS, connect,
};
use crate::support::secured::Pki;
use crate::support::{Cluster, require_quorate};

const AUTHORITIES: [&[u8]; 9] = [
    b"localhost:2379",
    b"127.0.0.1:2379,127.0.0.1:2381",
    b"run%2Fstore.sock",
    b"#initially=[http://127.0.0.1:2379;http://127.0.0.1:2381]",
    b"http://127.0.0.1:2379",
    b"/run/a b.sock",
    b"::1:2379",
    b"caf\xc3\xa9\xff",
    b"",
];
/// POST, `http`, and the path of `KV.Range`.
const BEGIN: &[u8] = b"\x83\x86\x04\x16/etcdserverpb.KV/Range";
const CONTENT_TYPE: &[u8] = b"\x0f\x10\x10application/grpc";

/// An HTTP/2 connection on which header blocks are sent as they are given.
struct Connection<T> {
    frames: Frames<T>,
    stream: u32,
}

impl<T: Read + Write> Connection<T> {
    fn new(io: T) -> Self {
        let mut frames = Frames::new(io);
        // etcd looks at the first call only after its settings were acknowledged.
        while frames.receive().unwrap().0 != SETTINGS {}
        frames.send(SETTINGS, 1, 0, b"");
        Self { frames, stream: 0 }
    }

    fn send(&mut self, kind: u8, flags: u8, payload: &[u8]) {
        self.frames.send(kind, flags, self.stream, payload);
    }

    /// Whether a range with these fields is answered. The block is cut into pieces of this size.
    fn is_served(&mut self, fields: &[&[u8]], size: usize) -> bool {
        self.stream = (self.stream + 1) | 1;
        let block = [BEGIN, &fields.concat()].concat();
        let pieces: Vec<&[u8]> = block.chunks(size).collect();
        for (place, piece) in pieces.iter().enumerate() {
            let end = if place + 1 == pieces.len() { END_HEADERS } else { 0 };
            match place {
                // With padding and a priority.
                0 => {
                    self.send(HEADERS, end | 0x28, &[b"\x02\0\0\0\0\x10", *piece, b"\0\0"].concat())
                }
                _ => self.send(CONTINUATION, end, piece),
            }
        }
        self.send(DATA, END_STREAM, b"\0\0\0\0\x03\x0a\x01k");
        loop {
            match self.frames.receive().unwrap() {
                (DATA, stream, _) if stream == self.stream => return true,
                (RST_STREAM, stream, _) if stream == self.stream => return false,
                _ => {}
            }
        }
    }

    fn assert_all_served(&mut self) {
        for (authority, is_huffman, size) in AUTHORITIES
            .into_iter()
            .flat_map(|it| [(it, false, 999), (it, true, 999), (it, false, 1), (it, true, 30)])
        {
            let name = text(b":authority", is_huffman);
            let value = text(authority, is_huffman);
            let calls: [&[&[u8]]; 7] = [
                &[b"\x01", &value, CONTENT_TYPE],
                &[b"\x10", &name, &value, CONTENT_TYPE],
                // The table gets the content type, and then the authority.
                &[b"\x01\x01h\x5f\x10application/grpc"],
                &[b"\x40", &name, &value, b"\xbf"],
                &[b"\xbe\xbf"],
                // Only the name is taken from the table.
                &[b"\x7e", &value, b"\xc0"],
                &[b"\x7e\x01h\xc1"],
            ];
            for (number, fields) in calls.into_iter().enumerate() {
                let shown = authority.escape_ascii();
                assert!(self.is_served(fields, size), "{shown} {is_huffman} {size} {number}");
            }
        }
        assert!(self.is_served(&[b"\x81", CONTENT_TYPE], 999), "the static table's empty one");
    }
}

fn text(plain: &[u8], is_huffman: bool) -> Vec<u8> {
    let mut bytes = Vec::new();
    match is_huffman {
        true => httlib_huffman::encode(plain, &mut bytes).unwrap(),
        false => bytes.extend(plain),
    }
    bytes.insert(0, u8::from(is_huffman) << 7 | u8::try_from(bytes.len()).unwrap());
    bytes
}

#[test]
fn any_authority_is_served_in_every_encoding() {
    let cluster = Cluster::start(1);
    Connection::new(connect(cluster.members[0].client)).assert_all_served();
    assert!(!cluster.members[0].log().contains("refused a request"));
}

#[test]
fn any_authority_is_served_with_tls() {
    require_quorate();
    let pki = Pki::new();
    let cluster = Cluster::start_with(1, &pki.options());
    Connection::new(pki.secure(connect(cluster.members[0].client))).assert_all_served();
}

#[test]
fn refused_streams_are_logged_once() {
    require_quorate();
    let cluster = Cluster::start(1);
    let member = &cluster.members[0];
    let mut connection = Connection::new(connect(member.client));
    for _ in 0..3 {
        assert!(!connection.is_served(&[b"\x01\x01a\x01\x01b", CONTENT_TYPE], 999));
    }
    member.api().put("k", Vec::new()).unwrap();
    member.wait_for_log("reset with PROTOCOL_ERROR");
    assert_eq!(member.log().matches("reset with PROTOCOL_ERROR").count(), 1);
    assert!(member.log().contains(&connection.frames.0.local_addr().unwrap().to_string()));
}
