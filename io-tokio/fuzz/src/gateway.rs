//! A client of the JSON gateway: any path, any body in any pieces, and any answer of the member.
//!
//! One input is one HTTP exchange with the production gateway and services, in front of a member
//! that answers from the input. The response must be HTTP with JSON, and must arrive in time; only
//! streams and calls that wait for other clients may be silent.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use http::{HeaderName, HeaderValue, Request as HttpRequest, Response as HttpResponse, header};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use quorate_io_tokio::gateway::Gateway;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio::runtime::Runtime;

use crate::records::{self, Record};
use crate::script::{Script, Scripted};

/// Timeout for an expected answer.
const ANSWER_MAX: Duration = Duration::from_secs(10);
/// Time for which a client listens if it may receive nothing.
const SILENCE: Duration = Duration::from_millis(3);
/// Maximum size of a message to the services.
const MESSAGE_BYTES_MAX: usize = 8_192;
/// Number of bytes of an answer that are checked; the client then disconnects from a stream.
const ANSWER_BYTES_MAX: usize = 1 << 20;
/// Number of exchanges after which the member is replaced.
const EXCHANGES_MAX: usize = 100_000;

/// The kind of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The path; the last record counts.
    Path,
    /// A part of the body.
    Body,
    /// A message with which the member answers.
    Answer,
    /// A refusal with which the member answers, by number.
    Refusal,
    /// A header: name, colon, value.
    Header,
    /// Data for a websocket, which the exchange then becomes.
    Socket,
}

impl Kind {
    /// All kinds. A record's number is taken modulo their number.
    pub const ALL: [Self; 6] =
        [Self::Path, Self::Body, Self::Answer, Self::Refusal, Self::Header, Self::Socket];
}

/// Headers of a websocket request.
const UPGRADE: [(HeaderName, &str); 4] = [
    (header::CONNECTION, "Upgrade"),
    (header::UPGRADE, "websocket"),
    (header::SEC_WEBSOCKET_VERSION, "13"),
    (header::SEC_WEBSOCKET_KEY, "dGhlIHNhbXBsZSBub25jZQ=="),
];

/// The running member, used for many exchanges.
struct Served {
    runtime: Runtime,
    gateway: Gateway,
    script: Arc<Mutex<Script>>,
    _scripted: Scripted,
    exchanges: usize,
}

thread_local! {
    static SERVED: std::cell::RefCell<Option<Served>> = const { std::cell::RefCell::new(None) };
}

/// Runs an input.
pub fn run(input: &[u8]) {
    SERVED.with_borrow_mut(|kept| {
        let mut served = kept.take().unwrap_or_else(Served::start);
        served.exchange(&records::read(input));
        *kept = Some(served).filter(|served| served.exchanges < EXCHANGES_MAX);
    });
}

impl Served {
    fn start() -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        let runtime = runtime.expect("a runtime");
        let script = Arc::new(Mutex::new(Script::default()));
        let scripted = Scripted::start(Arc::clone(&script));
        let gateway = Gateway::new(scripted.services(MESSAGE_BYTES_MAX), MESSAGE_BYTES_MAX);
        Self { runtime, gateway, script, _scripted: scripted, exchanges: 0 }
    }

    fn script(&self) -> MutexGuard<'_, Script> {
        self.script.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn exchange(&mut self, records: &[Record]) {
        self.exchanges += 1;
        let Some(plan) = Plan::parse(records) else { return };
        *self.script() = Script { answers: plan.answers.clone() };
        let gateway = self.gateway.clone();
        self.runtime.block_on(async move {
            let (ours, theirs) = duplex(64 << 10);
            let serving = serve(gateway, theirs);
            tokio::select! {
                biased;
                () = talk(plan, ours) => {}
                () = serving => {}
            }
            // Lets background tasks run, such as a lock call that deletes its key.
            tokio::task::yield_now().await;
        });
    }
}

async fn serve(gateway: Gateway, io: DuplexStream) {
    let service = service_fn(move |request: HttpRequest<Incoming>| {
        let gateway = gateway.clone();
        async move { Ok::<_, Infallible>(gateway.answer(request).await) }
    });
    let serving = hyper::server::conn::http1::Builder::new();
    let serving = serving.serve_connection(TokioIo::new(io), service).with_upgrades();
    // The client checks the result.
    let _ = serving.await;
    std::future::pending().await
}

/// An exchange.
struct Plan {
    request: HttpRequest<()>,
    pieces: Vec<Bytes>,
    answers: VecDeque<Result<Bytes, usize>>,
    socket: Option<Bytes>,
}

impl Plan {
    /// The exchange that the records define; `None` if it is not valid HTTP.
    fn parse(records: &[Record]) -> Option<Self> {
        let mut path = &b"/v3/kv/range"[..];
        let mut headers = Vec::new();
        let mut pieces = Vec::new();
        let mut answers = VecDeque::new();
        let mut socket = None;
        for Record { kind, body } in records {
            match Kind::ALL[usize::from(*kind) % Kind::ALL.len()] {
                Kind::Path => path = body,
                Kind::Body => pieces.push(Bytes::copy_from_slice(body)),
                Kind::Answer => answers.push_back(Ok(Bytes::copy_from_slice(body))),
                Kind::Refusal => {
                    answers.push_back(Err(usize::from(*body.first().unwrap_or(&0))));
                }
                Kind::Header => headers.push(body),
                Kind::Socket => socket = Some(Bytes::copy_from_slice(body)),
            }
        }
        let method = if socket.is_some() { "GET" } else { "POST" };
        let mut request = HttpRequest::builder().method(method).uri(path).body(()).ok()?;
        if !request.uri().path().starts_with('/') || !Gateway::owns(request.uri().path()) {
            return None;
        }
        for line in headers {
            let at = line.iter().position(|byte| *byte == b':')?;
            let name = HeaderName::from_bytes(&line[..at]).ok()?;
            let value = HeaderValue::from_bytes(&line[at + 1..]).ok()?;
            // hyper sets the length and the framing.
            if ![header::CONTENT_LENGTH, header::TRANSFER_ENCODING].contains(&name) {
                request.headers_mut().append(name, value);
            }
        }
        if socket.is_some() {
            let add = |(name, value)| (name, HeaderValue::from_static(value));
            request.headers_mut().extend(UPGRADE.map(add).map(|(name, value)| (Some(name), value)));
        }
        Some(Self { request, pieces, answers, socket })
    }

    /// Whether the answer may take long, or never end.
    fn may_be_silent(&self) -> bool {
        let waits = ["watch", "election/observe", "election/campaign", "lock/lock"];
        let path = self.request.uri().path();
        self.socket.is_some() || waits.iter().any(|end| path.ends_with(end))
    }
}

/// The client's side of the exchange.
async fn talk(plan: Plan, io: DuplexStream) {
    let may_be_silent = plan.may_be_silent();
    let asking = ask(plan, io);
    let timeout = if may_be_silent { SILENCE } else { ANSWER_MAX };
    let answered = tokio::time::timeout(timeout, asking).await;
    assert!(may_be_silent || answered.is_ok(), "no answer");
}

async fn ask(plan: Plan, io: DuplexStream) {
    let Plan { request, pieces, socket, .. } = plan;
    let frames = pieces.into_iter().map(|piece| Ok::<_, Infallible>(Frame::data(piece)));
    let request = request.map(|()| StreamBody::new(stream::iter(frames)));
    let made = hyper::client::conn::http1::handshake(TokioIo::new(io)).await;
    let (mut sender, connection) = made.expect("a connection in memory");
    let exchange = async {
        // The headers may close the connection, and so may the server.
        let Ok(answer) = sender.send_request(request).await else { return };
        match socket {
            Some(bytes) if answer.status() == 101 => talk_on(answer, &bytes).await,
            _ => check_answer(answer).await,
        }
    };
    let connection = async {
        let _ = connection.with_upgrades().await;
        std::future::pending().await
    };
    tokio::select! {
        biased;
        () = exchange => {}
        () = connection => {}
    }
}

/// Checks that the answer is one JSON value, or one per line.
async fn check_answer(answer: HttpResponse<Incoming>) {
    let mut body = answer.into_body();
    let mut text = Vec::new();
    while text.len() < ANSWER_BYTES_MAX
        && let Some(frame) = body.frame().await
    {
        let Ok(frame) = frame else { return };
        let Ok(data) = frame.into_data() else { continue };
        text.extend_from_slice(&data);
        if data.ends_with(b"\n") {
            check_json(&std::mem::take(&mut text));
        }
    }
    check_json(&text);
}

fn check_json(text: &[u8]) {
    for line in text.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
        let value = serde_json::from_slice::<serde_json::Value>(line);
        assert!(value.is_ok(), "no JSON: {}", String::from_utf8_lossy(line));
    }
}

/// Sends data on a websocket, and listens.
async fn talk_on(answer: HttpResponse<Incoming>, bytes: &[u8]) {
    let Ok(upgraded) = hyper::upgrade::on(answer).await else { return };
    let mut io = TokioIo::new(upgraded);
    let mut heard = [0; 4_096];
    if io.write_all(bytes).await.is_err() {
        return;
    }
    while io.read(&mut heard).await.is_ok_and(|count| count > 0) {}
}
