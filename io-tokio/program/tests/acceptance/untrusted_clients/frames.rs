//! Hand-made HTTP/2 frames that no regular client sends.

use std::io::{ErrorKind, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::Duration;

use crate::support::DEADLINE;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

pub(crate) const DATA: u8 = 0;
pub(crate) const HEADERS: u8 = 1;
pub(crate) const RST_STREAM: u8 = 3;
pub(crate) const SETTINGS: u8 = 4;
pub(crate) const PING: u8 = 6;
pub(crate) const CONTINUATION: u8 = 9;

pub(crate) const END_STREAM: u8 = 1;
pub(crate) const END_HEADERS: u8 = 4;

/// Encodes a frame.
pub(crate) fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("a short payload").to_be_bytes();
    let mut bytes = length[1..].to_vec();
    bytes.extend([kind, flags]);
    bytes.extend(stream.to_be_bytes());
    bytes.extend(payload);
    bytes
}

/// The headers of a `KV.Range` call, without a compression table.
pub(crate) fn head_of_a_call() -> Vec<u8> {
    let mut block = vec![0x83, 0x86];
    let mut add = |name: &[u8], value: &[u8]| {
        block.extend(name);
        block.push(u8::try_from(value.len()).expect("a short value"));
        block.extend(value);
    };
    add(&[0x04], b"/etcdserverpb.KV/Range");
    add(&[0x01], b"localhost");
    add(&[0x0f, 0x10], b"application/grpc");
    add(b"\x00\x02te", b"trailers");
    block
}

/// Headers that expand to a thousand times their size through the largest allowed compression
/// table.
pub(crate) fn bomb() -> Vec<u8> {
    let mut block = head_of_a_call();
    // Adds to the table: a name of one letter, and a value of 4,000 bytes (127 + 3,873).
    block.extend(b"\x40\x01x\x7f\xa1\x1e");
    block.extend([b'x'; 4_000]);
    // Refers to the table entry.
    block.extend([0xbe; 12_000]);
    block
}

/// A connection that can send any bytes.
pub(crate) struct Raw(TcpStream);

impl Raw {
    /// Connects, and sends these bytes.
    pub(crate) fn connect(server: SocketAddr, bytes: &[u8]) -> Self {
        let mut raw = Self(TcpStream::connect(server).expect("the server listens"));
        raw.write(bytes);
        raw
    }

    /// An HTTP/2 connection, with this window size for the server's data.
    pub(crate) fn http2(server: SocketAddr, window: u32) -> Self {
        let mut setting = vec![0, 4];
        setting.extend(window.to_be_bytes());
        Self::connect(server, &[PREFACE, &frame(SETTINGS, 0, 0, &setting)].concat())
    }

    /// Sends bytes. Returns false if the server has closed the connection, or accepts no more for a
    /// while.
    pub(crate) fn write(&mut self, bytes: &[u8]) -> bool {
        let wait = Some(Duration::from_secs(2));
        self.0.set_write_timeout(wait).expect("a time above zero");
        self.0.write_all(bytes).is_ok()
    }

    /// Discards received data, so that the server can continue to send.
    pub(crate) fn skim(&mut self) {
        self.discard(Duration::from_millis(1));
    }

    /// Waits until the server has read everything that was sent, or has closed the connection.
    pub(crate) fn finish(mut self) {
        // The server may have closed it already.
        let _ = self.0.shutdown(Shutdown::Write);
        assert!(self.is_closed_by_server(), "the server keeps a connection that has ended");
    }

    /// Waits until the server closes the connection. Returns false after the deadline.
    pub(crate) fn is_closed_by_server(&mut self) -> bool {
        !self.discard(DEADLINE)
    }

    /// Reads until the connection is closed (false), or nothing arrives for this long (true).
    fn discard(&mut self, silence: Duration) -> bool {
        self.0.set_read_timeout(Some(silence)).expect("a time above zero");
        let error = std::io::copy(&mut self.0, &mut std::io::sink()).err();
        error.is_some_and(|it| matches!(it.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut))
    }
}
