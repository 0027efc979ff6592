//! Raw HTTP: the bytes of a request, and the chunks of its answer.

use std::io::{BufRead as _, BufReader, ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::Duration;

use super::DEADLINE;

/// Time without data that proves that none will come.
pub(crate) const SILENCE: Duration = Duration::from_millis(500);

/// A request and its answer.
pub(crate) struct Exchange {
    stream: BufReader<TcpStream>,
    /// The answer's head in lower case, once it is read.
    pub(crate) head: String,
}

/// The next event of a stream.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Next {
    Chunk(String),
    End,
    Silence,
}

impl Exchange {
    /// Sends a request with these headers, each ending in a line break.
    pub(crate) fn start(server: SocketAddr, request: &str, headers: &str, body: &[u8]) -> Self {
        let length = format!("content-length: {}\r\n", body.len());
        Self::raw(server, &format!("{request} HTTP/1.1\r\nhost: x\r\n{headers}{length}\r\n"), body)
    }

    /// Sends a raw head and body.
    pub(crate) fn raw(server: SocketAddr, head: &str, body: &[u8]) -> Self {
        let mut stream = TcpStream::connect(server).expect("the server listens");
        stream.write_all(head.as_bytes()).expect("the server reads headers");
        // A server may refuse the request before it has read the body.
        let _ = stream.write_all(body);
        Self { stream: BufReader::new(stream), head: String::new() }
    }

    /// The port from which the connection comes.
    pub(crate) fn local_port(&self) -> u16 {
        self.stream.get_ref().local_addr().expect("an open connection").port()
    }

    /// Sends more of the body.
    pub(crate) fn send(&mut self, bytes: &[u8]) {
        self.stream.get_mut().write_all(bytes).expect("the server reads bodies");
    }

    /// Closes the sending side.
    pub(crate) fn finish(&self) {
        self.stream.get_ref().shutdown(Shutdown::Write).expect("an open connection");
    }

    /// Closes the connection.
    pub(crate) fn leave(self) {
        let _ = self.stream.get_ref().shutdown(Shutdown::Both);
    }

    /// Waits until the connection is reset. Nothing else may arrive.
    pub(crate) fn wait_for_reset(&mut self) {
        self.wait_at_most(DEADLINE);
        let read = self.stream.read(&mut [0]).map_err(|error| error.kind());
        assert_eq!(read, Err(ErrorKind::ConnectionReset));
    }

    fn wait_at_most(&self, time: Duration) {
        self.stream.get_ref().set_read_timeout(Some(time)).expect("a time above zero");
    }

    /// The status code of the answer, which must arrive.
    pub(crate) fn status(&mut self) -> u16 {
        self.code(DEADLINE).expect("an answer")
    }

    /// The status code; `None` if there is no answer in time.
    pub(crate) fn code(&mut self, wait_max: Duration) -> Option<u16> {
        self.wait_at_most(wait_max);
        while !self.head.ends_with("\r\n\r\n") {
            match self.stream.read_line(&mut self.head) {
                Ok(0) => panic!("the server hung up: {:?}", self.head),
                Ok(_) => {}
                Err(error) if is_silence(error.kind()) && self.head.is_empty() => return None,
                Err(error) => panic!("{error}: {:?}", self.head),
            }
        }
        self.head.make_ascii_lowercase();
        self.head.get(9..12).and_then(|code| code.parse().ok())
    }

    /// Whether the answer is chunked.
    pub(crate) fn is_chunked(&self) -> bool {
        self.head.contains("\r\ntransfer-encoding: chunked\r\n")
    }

    /// The body of an answer with a content length.
    pub(crate) fn body(&mut self) -> String {
        let (_, rest) = self.head.split_once("\r\ncontent-length: ").expect("a known length");
        let (length, _) = rest.split_once("\r\n").expect("headers end in line breaks");
        self.wait_at_most(DEADLINE);
        self.take(length.parse().expect("a number"))
    }

    fn take(&mut self, length: usize) -> String {
        let mut bytes = vec![0; length];
        self.stream.read_exact(&mut bytes).expect("as much as announced");
        String::from_utf8(bytes).expect("JSON is UTF-8")
    }

    /// The next chunk.
    pub(crate) fn next(&mut self, wait_max: Duration) -> Next {
        self.wait_at_most(wait_max);
        let mut length = String::new();
        match self.stream.read_line(&mut length) {
            Err(error) if is_silence(error.kind()) && length.is_empty() => return Next::Silence,
            read => assert!(read.expect("the server goes on") > 0, "the server hung up"),
        }
        let length = usize::from_str_radix(length.trim_end(), 16).expect("a chunk's length");
        self.wait_at_most(DEADLINE);
        let mut chunk = self.take(length + 2);
        chunk.truncate(length);
        if length == 0 { Next::End } else { Next::Chunk(chunk) }
    }

    /// The next chunk, which must arrive.
    pub(crate) fn chunk(&mut self) -> String {
        match self.next(DEADLINE) {
            Next::Chunk(chunk) => chunk,
            other => panic!("{other:?} instead of a chunk"),
        }
    }
}

fn is_silence(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::WouldBlock | ErrorKind::TimedOut)
}

/// Sends a request. Returns status code and body; `~` marks the end of a stream that stays open.
pub(crate) fn ask(server: SocketAddr, request: &str, headers: &str, body: &[u8]) -> (u16, String) {
    let mut exchange = Exchange::start(server, request, headers, body);
    let code = exchange.status();
    if !exchange.is_chunked() {
        return (code, exchange.body());
    }
    let may_stay_open = request.ends_with("watch") || request.ends_with("observe");
    let mut text = String::new();
    loop {
        match exchange.next(if may_stay_open && !text.is_empty() { SILENCE } else { DEADLINE }) {
            Next::Chunk(chunk) => text.push_str(&chunk),
            Next::End => return (code, text),
            Next::Silence => return (code, text + "~"),
        }
    }
}

/// Status code and body of a page.
pub(crate) fn get(server: SocketAddr, path: &str) -> (u16, String) {
    // In HTTP/1.0, an answer ends with the connection.
    let mut exchange =
        Exchange::raw(server, &format!("GET {path} HTTP/1.0\r\nhost: x\r\n\r\n"), b"");
    let mut text = String::new();
    exchange.stream.read_to_string(&mut text).expect("a page of text");
    let (head, body) = text.split_once("\r\n\r\n").expect("a head");
    (head[9..12].parse().expect("a code"), body.to_owned())
}
