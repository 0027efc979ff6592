//! A client that sends HTTP/2 frames to a port: through the filters of the transport, into the
//! HTTP/2 library.
//!
//! Records become valid requests, in any encoding, cut into frames and reads of any size. Each must
//! arrive with its path, headers and body. After a record of raw bytes nothing is expected to
//! arrive, but nothing may panic or loop.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::uri::Authority;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use quorate_io_tokio::metrics::Traffic;
use quorate_io_tokio::server::{HttpResponder, Port};
use quorate_io_tokio::transport::listen::{self, Http2, NoGrpc};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::watch;

use crate::records::{self, Record};

/// The preface, and empty settings.
const HELLO: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// Size of the dynamic table by default.
const TABLE_BYTES_MAX: usize = 4_096;
/// Longer values and bodies are cut, to stay within the server's limits.
const VALUE_BYTES_MAX: usize = 2_000;
const FRAME_BYTES_MAX: usize = 16_000;
/// Time for which the server may work. The clock only advances when all tasks wait.
const WORK_MAX: Duration = Duration::from_secs(3);

/// The kind of a record. The first byte of most bodies chooses among forms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Sends a request with this authority. Two bytes come first: its form, and that of the frames.
    Request,
    /// A header of the next request: the rest of the body is its value.
    Header,
    /// Data for one of the requests, in up to four small frames.
    Data,
    /// Changes the size of the dynamic table with the next request.
    TableSize,
    /// The sizes of the server's reads, in turn; the last record counts.
    Reads,
    /// Bytes that are sent as they are.
    Raw,
}

impl Kind {
    /// All kinds. A record's number is taken modulo their number.
    pub const ALL: [Self; 6] =
        [Self::Request, Self::Header, Self::Data, Self::TableSize, Self::Reads, Self::Raw];
}

/// A request as a service must see it.
#[derive(Debug, Default, PartialEq, Eq)]
struct Seen {
    authority: String,
    headers: Vec<Vec<u8>>,
    body: Vec<u8>,
}

/// Requests by their paths.
type Requests = BTreeMap<String, Seen>;

/// Runs an input.
pub fn run(input: &[u8]) {
    let mut client = Client { sent: HELLO.to_vec(), ..Client::default() };
    client.table.bytes_max = TABLE_BYTES_MAX;
    records::read(input).iter().for_each(|record| client.take(record));
    for number in 0..client.requests.len() {
        client.frame(0, 1, number, &[]);
    }
    let reads = Reads { bytes: client.sent.into(), sizes: client.reads.into() };
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build().expect("a runtime");
    let seen = runtime.block_on(serve(reads));
    if !client.has_raw {
        let paths = (0..).map(|number| format!("/{number}"));
        assert_eq!(seen, paths.zip(client.requests).collect());
    }
}

async fn serve(reads: Reads) -> Requests {
    let seen = Arc::<Mutex<Requests>>::default();
    let port = Arc::new(Port {
        grpc: None::<NoGrpc>,
        gateway: None,
        etcd: None,
        console: None,
        access: None,
        pages: Some(Collector(Arc::clone(&seen))),
        http2: Http2 { keepalive_min_time: Some(WORK_MAX), ..Http2::with_streams(100) },
        traffic: Traffic::default(),
    });
    let (_stop, stopped) = watch::channel(false);
    let serving = listen::serve(tokio::io::join(reads, tokio::io::sink()), port, stopped);
    // Without an error, the connection stays open.
    let _ = tokio::time::timeout(WORK_MAX, serving).await;
    std::mem::take(&mut seen.lock().unwrap_or_else(PoisonError::into_inner))
}

/// Notes the requests that arrive.
struct Collector(Arc<Mutex<Requests>>);

impl HttpResponder for Collector {
    async fn answer(&self, request: Request<Incoming>) -> Response<Full<Bytes>> {
        let (head, body) = request.into_parts();
        if let Ok(body) = body.collect().await {
            let seen = Seen {
                authority: head.uri.authority().map(ToString::to_string).unwrap_or_default(),
                headers: head.headers.values().map(|value| value.as_bytes().to_vec()).collect(),
                body: body.to_bytes().into(),
            };
            let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            all.insert(head.uri.path().to_owned(), seen);
        }
        Response::default()
    }
}

/// Returns its bytes in reads of these sizes, and then waits for ever.
struct Reads {
    bytes: Bytes,
    sizes: VecDeque<u8>,
}

impl AsyncRead for Reads {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.bytes.is_empty() {
            return Poll::Pending;
        }
        let size = self.sizes.pop_front();
        self.sizes.extend(size);
        let size = size.map_or(usize::MAX, |size| usize::from(size) + 1);
        let size = size.min(self.bytes.len()).min(buffer.remaining());
        buffer.put_slice(&self.bytes.split_to(size));
        Poll::Ready(Ok(()))
    }
}

/// Turns records into bytes, and knows what they mean.
#[derive(Default)]
struct Client {
    sent: Vec<u8>,
    table: Table,
    /// Forms and values of the next request's headers.
    headers: Vec<(u8, Vec<u8>)>,
    table_size: Option<usize>,
    requests: Vec<Seen>,
    reads: Vec<u8>,
    has_raw: bool,
}

impl Client {
    fn take(&mut self, Record { kind, body }: &Record) {
        let Some((&form, rest)) = body.split_first() else { return };
        let rest = &rest[..rest.len().min(VALUE_BYTES_MAX)];
        match Kind::ALL[usize::from(*kind) % Kind::ALL.len()] {
            Kind::Request => {
                let (framing, authority) = rest.split_first().unwrap_or((&0, &[]));
                self.request(form, *framing, authority);
            }
            // More would be trimmed by the server.
            Kind::Header if self.headers.len() == 7 => {}
            Kind::Header => {
                let value =
                    rest.iter().map(|byte| if *byte < 0x80 { byte % 94 + 33 } else { *byte });
                self.headers.push((form, value.collect()));
            }
            Kind::Data => {
                let Some(number) = usize::from(form).checked_rem(self.requests.len()) else {
                    return;
                };
                self.requests[number].body.extend(rest);
                for piece in rest.chunks(rest.len().div_ceil(4).max(1)) {
                    self.frame(0, 0, number, piece);
                }
            }
            Kind::TableSize => self.table_size = Some(TABLE_BYTES_MAX >> (form % 16)),
            Kind::Reads => self.reads.clone_from(body),
            Kind::Raw => {
                self.has_raw = true;
                self.sent.extend(body);
            }
        }
    }

    fn request(&mut self, form: u8, framing: u8, authority: &[u8]) {
        let number = self.requests.len();
        let mut block = Vec::new();
        if let Some(size) = self.table_size.take() {
            encode_number(&mut block, 0x20, 5, size);
            self.table.bytes_max = size;
            self.table.evict();
        }
        // POST and `http`.
        block.extend([0x83, 0x86]);
        self.table.encode(&mut block, form >> 4, ":path", format!("/{number}").as_bytes());
        self.table.encode(&mut block, form, ":authority", authority);
        let headers = std::mem::take(&mut self.headers);
        for (form, value) in &headers {
            self.table.encode(&mut block, *form, "x-note", value);
        }
        let authority = Authority::try_from(authority).map(|valid| valid.to_string());
        self.requests.push(Seen {
            authority: authority.unwrap_or_else(|_| "authority.invalid".to_owned()),
            headers: headers.into_iter().map(|(_, value)| value).collect(),
            body: Vec::new(),
        });
        let size = match framing >> 2 {
            0 => FRAME_BYTES_MAX,
            size => usize::from(size),
        };
        let pieces: Vec<&[u8]> = block.chunks(size).collect();
        let end = |place: usize| if place + 1 == pieces.len() { 0x04 } else { 0 };
        let mut flags = end(0);
        let mut first = pieces[0].to_vec();
        if framing & 1 != 0 {
            flags |= 0x20;
            first = [&[0; 5], &first[..]].concat();
        }
        if framing & 2 != 0 {
            flags |= 0x08;
            first = [&[3], &first[..], &[0; 3]].concat();
        }
        self.frame(1, flags, number, &first);
        for (place, piece) in pieces.iter().enumerate().skip(1) {
            self.frame(9, end(place), number, piece);
        }
    }

    /// Sends a frame on the stream of the request with this number.
    fn frame(&mut self, kind: u8, flags: u8, number: usize, payload: &[u8]) {
        self.sent.extend(&(payload.len() as u32).to_be_bytes()[1..]);
        self.sent.extend([kind, flags]);
        self.sent.extend((number as u32 * 2 + 1).to_be_bytes());
        self.sent.extend(payload);
    }
}

/// The client's dynamic table of HPACK, the newest entry first.
#[derive(Default)]
struct Table {
    entries: VecDeque<(&'static str, Vec<u8>)>,
    bytes_max: usize,
}

impl Table {
    /// Appends a field. The bits of `form`, from the lowest: add it to the table; use Huffman code;
    /// look it up in the static table; look it up in the dynamic table first.
    fn encode(&mut self, block: &mut Vec<u8>, form: u8, name: &'static str, value: &[u8]) {
        let [adds, is_huffman, uses_static, uses_dynamic] = [1, 2, 4, 8].map(|bit| form & bit != 0);
        let dynamic = (62..).zip(&self.entries).filter(|_| uses_dynamic);
        let dynamic = dynamic.map(|(index, (name, value))| (index, *name, &value[..]));
        let fixed = [(1, ":authority", &b""[..]), (4, ":path", &b"/"[..])];
        let known = dynamic.chain(fixed.into_iter().filter(|_| uses_static));
        let named: Vec<_> = known.filter(|entry| entry.1 == name).collect();
        if let Some((index, ..)) = named.iter().find(|entry| entry.2 == value) {
            return encode_number(block, 0x80, 7, *index);
        }
        let index = named.get(value.len() % named.len().max(1)).map_or(0, |entry| entry.0);
        match adds {
            true => encode_number(block, 0x40, 6, index),
            false => encode_number(block, if is_huffman { 0x10 } else { 0 }, 4, index),
        }
        for plain in (index == 0).then_some(name.as_bytes()).into_iter().chain([value]) {
            let mut bytes = Vec::new();
            match is_huffman {
                true => httlib_huffman::encode(plain, &mut bytes).expect("all bytes have codes"),
                false => bytes.extend(plain),
            }
            encode_number(block, u8::from(is_huffman) << 7, 7, bytes.len());
            block.extend(bytes);
        }
        if adds {
            self.entries.push_front((name, value.to_vec()));
            self.evict();
        }
    }

    fn evict(&mut self) {
        let mut bytes = 0;
        self.entries.retain(|(name, value)| {
            bytes += 32 + name.len() + value.len();
            bytes <= self.bytes_max
        });
    }
}

/// Appends an integer that begins in the low `bits` of a byte with these flags.
fn encode_number(block: &mut Vec<u8>, flags: u8, bits: u32, number: usize) {
    let max = (1 << bits) - 1;
    block.push(flags | number.min(max) as u8);
    if let Some(rest) = number.checked_sub(max) {
        prost::encoding::encode_varint(rest as u64, block);
    }
}

/// Inputs to begin with: each form of fields and frames, and some malformed frames.
pub(crate) fn seeds() -> Vec<Vec<Record>> {
    let record =
        |kind: Kind, first: &[u8], rest: &[u8]| Record::new(kind as u8, [first, rest].concat());
    let authorities: [&[u8]; 5] = [b"[::1]:2379", b"#a=[b:1;c:2]", b"", b"%2F\xff", b"a:1,b:2"];
    let valid = (0..16).map(|form: u8| {
        let mut records = vec![record(Kind::Reads, &[form * 16, 255], b"")];
        for (authority, number) in authorities.iter().chain(&authorities).zip(0_u8..) {
            let own = if number < 5 { form } else { form | 8 };
            let framing = number * 5 + form % 4;
            records.push(record(Kind::Header, &[own], &[number % 3; 9]));
            records.push(record(Kind::Request, &[own * 17, framing], authority));
            records.push(record(Kind::Data, &[form], b"some data"));
            records.extend((number == 7).then(|| record(Kind::TableSize, &[form], b"")));
        }
        records
    });
    let raw: [&[u8]; 4] = [
        &b"\0\0\x08\x06\0\0\0\0\0whatever".repeat(5),
        b"\0\0\x01\x01\0\0\0\0\x03\x83\0\0\x01\0\0\0\0\0\x01x",
        b"\0\0\x03\x01\x0c\0\0\0\x03\x09\x83\x86",
        b"\0\0\x04\x01\x04\0\0\0\x03\x83\x86\xbe\xbe",
    ];
    let first = record(Kind::Request, &[0x55, 0], b"/a");
    valid.chain(raw.map(|bytes| vec![first.clone(), record(Kind::Raw, bytes, b"")])).collect()
}
