//! A bucket `b` on loopback that refuses what a test wants. It is also a proxy in front of itself.
//! Its lists have short pages, and it cannot delete several objects at once.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex};

use quorate_test_support::tls::server_builder;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned};

use crate::support::pki::Issued;

const PAGE_KEYS: usize = 3;

/// Gets the head of a request, and may return a status and S3's code.
type Refusal = Box<dyn FnMut(&str) -> Option<(u16, &'static str)> + Send>;

#[derive(Debug)]
pub(super) struct Request {
    pub(super) head: String,
    /// Whether its connection has had a request before.
    pub(super) is_reused: bool,
}

#[derive(Default)]
struct State {
    /// Content and time, by key.
    objects: BTreeMap<String, (Vec<u8>, String)>,
    requests: Vec<Request>,
    refusal: Option<Refusal>,
    tls: Option<Arc<ServerConfig>>,
}

pub(super) struct MockS3 {
    pub(super) addr: SocketAddr,
    state: Arc<Mutex<State>>,
}

impl MockS3 {
    pub(super) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let this = Self { addr: listener.local_addr().unwrap(), state: Arc::default() };
        let state = Arc::clone(&this.state);
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let state = Arc::clone(&state);
                std::thread::spawn(move || {
                    let Ok(Some(tls)) = serve(&mut stream, &state) else { return };
                    let tls = ServerConnection::new(tls).unwrap();
                    let _ = serve(StreamOwned::new(tls, stream), &state);
                });
            }
        });
        this
    }

    pub(super) fn url(&self, options: &str) -> String {
        format!("s3://b/p?endpoint=http://{}{options}", self.addr)
    }

    pub(super) fn refuse(
        &self,
        refusal: impl FnMut(&str) -> Option<(u16, &'static str)> + Send + 'static,
    ) {
        self.state.lock().unwrap().refusal = Some(Box::new(refusal));
    }

    pub(super) fn end_tunnels_with(&self, issued: &Issued) {
        let chain = vec![CertificateDer::from_pem_file(&issued.cert).unwrap()];
        let key = PrivateKeyDer::from_pem_file(&issued.key).unwrap();
        let tls = server_builder().with_no_client_auth().with_single_cert(chain, key);
        self.state.lock().unwrap().tls = Some(Arc::new(tls.unwrap()));
    }

    pub(super) fn insert(&self, key: &str) {
        self.insert_with(key, "");
    }

    pub(super) fn insert_with(&self, key: &str, body: &str) {
        self.state.lock().unwrap().put(key, body.into());
    }

    pub(super) fn take_requests(&self) -> Vec<Request> {
        std::mem::take(&mut self.state.lock().unwrap().requests)
    }
}

/// Answers requests until the connection ends, or becomes a tunnel.
fn serve(stream: impl Read + Write, state: &Mutex<State>) -> io::Result<Option<Arc<ServerConfig>>> {
    let mut stream = BufReader::new(stream);
    let mut is_reused = false;
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if stream.read_line(&mut head)? == 0 {
                return Ok(None);
            }
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(0, |it| it.parse().unwrap())];
        stream.read_exact(&mut body)?;
        let mut state = state.lock().unwrap();
        state.requests.push(Request { head: head.clone(), is_reused });
        if head.starts_with("CONNECT ") {
            stream.get_mut().write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
            return Ok(state.tls.clone());
        }
        let (status, body) = state.answer(&head, body);
        drop(state);
        let head =
            format!("HTTP/1.1 {status} \r\nETag: x\r\nContent-Length: {}\r\n\r\n", body.len());
        stream.get_mut().write_all(&[head.as_bytes(), &body].concat())?;
        is_reused = true;
    }
}

impl State {
    fn put(&mut self, key: &str, body: Vec<u8>) {
        let now = OffsetDateTime::now_utc().format(&Rfc3339).unwrap();
        self.objects.insert(key.into(), (body, now));
    }

    fn answer(&mut self, head: &str, body: Vec<u8>) -> (u16, Vec<u8>) {
        if let Some((status, code)) = self.refusal.as_mut().and_then(|refusal| refusal(head)) {
            return (status, format!("<Error><Code>{code}</Code></Error>").into());
        }
        let words: Vec<&str> = head.split(' ').collect();
        let uri: http::Uri = words[1].parse().unwrap();
        let key = uri.path().trim_start_matches("/b").trim_start_matches('/');
        match words[0] {
            "GET" if key.is_empty() => return (200, self.list(uri.query().unwrap()).into()),
            "GET" => return self.objects.get(key).map_or((404, body), |it| (200, it.0.clone())),
            "PUT" => self.put(key, body),
            "DELETE" => drop(self.objects.remove(key)),
            _ => return (501, b"<Error><Code>NotImplemented</Code></Error>".into()),
        }
        (200, Vec::new())
    }

    /// A token is the last key of the page before, in hexadecimal digits.
    fn list(&self, query: &str) -> String {
        let value = |name| query.split('&').find_map(|it| it.strip_prefix(name)).unwrap_or("");
        let hex = |key: &str| key.bytes().fold(String::new(), |all, it| format!("{all}{it:02x}"));
        let prefix = value("prefix=").replace("%2F", "/");
        let after = value("continuation-token=");
        let keys =
            self.objects.iter().filter(|(it, _)| it.starts_with(&prefix) && *hex(it) > *after);
        let mut page = String::new();
        for (count, (key, (body, time))) in (1..=PAGE_KEYS).zip(keys) {
            let rest = format!("<Size>{}</Size><LastModified>{time}</LastModified>", body.len());
            page += &format!("<Contents><Key>{key}</Key>{rest}</Contents>");
            if count == PAGE_KEYS {
                page += &format!("<NextContinuationToken>{}</NextContinuationToken>", hex(key));
            }
        }
        format!("<ListBucketResult>{page}</ListBucketResult>")
    }
}
