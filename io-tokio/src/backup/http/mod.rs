//! HTTP/1.1 to a bucket and to the cloud's metadata service, with our dialer and its TLS.

mod proxy;

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::header::{HOST, PROXY_AUTHORIZATION};
use http::{HeaderValue, Response, Uri};
use http_body_util::BodyExt as _;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpService,
};
use tokio::time::timeout;

use super::envelope::OBJECT_BYTES_MAX;
use crate::address::{Address, Url};
use crate::mutex::Mutex;
use crate::tls::{Keyring, Security, Source};
use crate::transport::{DialTimeouts, Dialer, innermost};
use proxy::{Proxies, Proxy};

const CONNECT_MAX: Duration = Duration::from_secs(5);
/// The time for which a server may be silent, and the slowest upload, in bytes per second.
const SILENCE_MAX: Duration = Duration::from_secs(15);
const RATE_MIN: u64 = 128 << 10;
/// The most connections that are kept for further requests.
pub(super) const CONNECTIONS_MAX: usize = 16;
/// A connection that was idle for longer is not used: a firewall may have forgotten it.
const IDLE_MAX: Duration = Duration::from_secs(15);

/// Looks up an environment variable that is not empty.
pub(super) type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

type Sender = SendRequest<HttpRequestBody>;

/// Makes requests, which must all be repeatable, on one runtime.
#[derive(Clone, Debug)]
pub(super) struct Connector {
    dialer: Dialer,
    proxies: Proxies,
    idle: Arc<Mutex<Vec<IdleConnection>>>,
}

/// A connection between two requests.
#[derive(Debug)]
struct IdleConnection {
    server: Url,
    sender: Sender,
    since: Instant,
}

impl Connector {
    /// Trusts the authorities in `AWS_CA_BUNDLE`, or else the system's.
    pub(super) fn new(variable: Variables<'_>) -> Result<Self, String> {
        let file = variable("AWS_CA_BUNDLE");
        let trusted_ca = file.map(|file| Source::new("backup-url's AWS_CA_BUNDLE", file));
        let keyring = Keyring::open("bucket", Security { trusted_ca, ..Security::default() })?;
        let timeout = DialTimeouts::of_client(CONNECT_MAX, SILENCE_MAX, SILENCE_MAX);
        let dialer = Dialer::new(Arc::new(keyring)).with_timeout(timeout);
        Ok(Self { dialer, proxies: Proxies::new(variable), idle: Arc::default() })
    }

    /// Returns a connector for the cloud's metadata service, which bypasses the HTTP proxy. That
    /// service has no TLS, so a proxy would see the keys, and would get those of its own machine.
    pub(super) fn for_metadata(&self) -> Self {
        let mut other = Self { idle: Arc::default(), ..self.clone() };
        other.proxies.http = None;
        other
    }

    /// Returns the answer. Its body is cut off once it is larger than any object.
    pub(super) async fn exchange(&self, request: HttpRequest) -> Result<Response<Bytes>, String> {
        let server = server_of(request.uri()).ok_or("the address is no HTTP URL")?;
        let proxy = self.proxies.find(&server)?;
        let through = proxy.as_ref().map(|it| format!(" through the proxy {}", it.url));
        let answer = self.ask(&server, proxy.as_ref(), request).await;
        answer
            .map_err(|why| format!("no answer from {server}{}: {why}", through.unwrap_or_default()))
    }

    async fn ask(
        &self,
        server: &Url,
        proxy: Option<&Proxy>,
        mut request: HttpRequest,
    ) -> Result<Response<Bytes>, String> {
        // The signature covers the URL's own spelling.
        let host = request.uri().authority().map(|it| HeaderValue::from_str(it.as_str()));
        request.headers_mut().extend(host.and_then(Result::ok).map(|it| (HOST, it)));
        if let Some(proxy) = proxy.filter(|_| !server.is_secure) {
            let authorization = proxy.authorization.clone();
            request.headers_mut().extend(authorization.map(|it| (PROXY_AUTHORIZATION, it)));
        } else {
            let query = request.uri().query().map(|it| format!("?{it}")).unwrap_or_default();
            let target = Uri::try_from(format!("{}{query}", request.uri().path()));
            *request.uri_mut() = target.map_err(|error| error.to_string())?;
        }
        let upload = Duration::from_secs(request.body().content_length() as u64 / RATE_MIN);
        let silent = |_| "it is silent".to_owned();
        let (answer, sender) = loop {
            let (mut sender, is_reused) = match self.take_idle(server) {
                Some(sender) => (sender, true),
                None => (self.open(server, proxy).await?, false),
            };
            let sent = timeout(SILENCE_MAX + upload, async {
                sender.ready().await?;
                sender.send_request(request.clone()).await
            });
            match sent.await.map_err(silent)? {
                Ok(answer) => break (answer, sender),
                // A server may close an idle connection at any time.
                Err(_) if is_reused => {}
                Err(error) => return Err(innermost(&error)),
            }
        };
        let (head, mut body) = answer.into_parts();
        let mut bytes = Vec::new();
        while let Some(frame) = timeout(SILENCE_MAX, body.frame()).await.map_err(silent)? {
            let frame = frame.map_err(|error| innermost(&error))?;
            bytes.extend_from_slice(&frame.into_data().unwrap_or_default());
            if bytes.len() > OBJECT_BYTES_MAX {
                return Ok(Response::from_parts(head, bytes.into()));
            }
        }
        let mut idle = self.idle.lock();
        if idle.len() < CONNECTIONS_MAX {
            idle.push(IdleConnection { server: server.clone(), sender, since: Instant::now() });
        }
        Ok(Response::from_parts(head, bytes.into()))
    }

    async fn open(&self, server: &Url, proxy: Option<&Proxy>) -> Result<Sender, String> {
        let (dialer, url) = match proxy {
            Some(proxy) if server.is_secure => {
                (self.dialer.clone().by(Arc::new(proxy.clone())), server)
            }
            Some(proxy) => (self.dialer.clone(), &proxy.url),
            None => (self.dialer.clone(), server),
        };
        let wire = dialer.wire(url, b"http/1.1").await.map_err(|error| error.to_string())?;
        let begun = http1::handshake(TokioIo::new(wire)).await;
        let (sender, connection) = begun.map_err(|error| innermost(&error))?;
        // The connection's errors reach the sender. The task ends when the sender is dropped.
        tokio::spawn(connection);
        Ok(sender)
    }

    fn take_idle(&self, server: &Url) -> Option<Sender> {
        let mut idle = self.idle.lock();
        idle.retain(|it| it.since.elapsed() < IDLE_MAX && !it.sender.is_closed());
        let newest = idle.iter().rposition(|it| it.server == *server)?;
        Some(idle.remove(newest).sender)
    }
}

fn server_of(uri: &Uri) -> Option<Url> {
    let (is_secure, usual_port) = match uri.scheme_str()? {
        "http" => (false, 80),
        "https" => (true, 443),
        _ => return None,
    };
    let host = uri.host()?.trim_matches(['[', ']']).to_owned();
    Some(Url {
        is_secure,
        place: Address::Port { host, port: uri.port_u16().unwrap_or(usual_port) },
    })
}

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Connector {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        // The library retries errors of the kind `Connect`.
        let failed = |why| HttpError::new(HttpErrorKind::Connect, io::Error::other(why));
        Ok(self.exchange(request).await.map_err(failed)?.map(Into::into))
    }
}
