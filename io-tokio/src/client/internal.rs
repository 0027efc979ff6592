//! Parts of the client that only Quorate's own tools use. They may change in any release.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use prost::Message as _;
use quorate_core::error::Refusal;
use quorate_proto::etcdserverpb::QuorateClusterStatus;
use tokio::net::TcpStream;
use tonic::Status;
use tonic::client::Grpc;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;

use super::connector::Connector;
use super::{CallError, CallService, Client, Connection, cluster_page};
use crate::address::{Address, Url};
use crate::status::{parse_cancel_reason, parse_refusal};
use crate::tls;
use crate::transport::{Dialer, Dialing, SocketSource, Sockets, tcp};

/// The metadata of a caller that repeats a call which a member sends away.
pub const REPEATS: &str = crate::status::REPEATS;
/// The metadata of a gateway's health check.
pub const GATEWAY_QUESTION: &str = crate::status::GATEWAY_QUESTION;
/// The metadata of the answer to that check.
pub const GATEWAY_REPORT: &str = crate::status::GATEWAY_REPORT;

/// Names this program in the calls of all its clients. Only the first name counts.
pub fn set_user_agent(name: &'static str) {
    super::USER_AGENT.get_or_init(|| MetadataValue::from_static(name));
}

/// The refusal that a server has answered with, if it is one of etcd's.
pub fn refusal_in(status: &Status) -> Option<Refusal> {
    parse_refusal(status.message())
}

/// The refusal with which a server has canceled a watch, if it is one of etcd's.
pub fn refusal_in_cancel_reason(reason: &str) -> Option<Refusal> {
    parse_cancel_reason(reason)
}

impl CallError {
    /// The refusal that the server has answered with, if it is one of etcd's.
    pub fn refusal(&self) -> Option<Refusal> {
        match self {
            Self::Refused(status) => refusal_in(status),
            Self::Late => None,
        }
    }
}

/// Why the cluster's page has given no status.
#[derive(Debug, thiserror::Error)]
pub enum PageError {
    /// The endpoint takes no connections.
    #[error("{0}")]
    Unreachable(String),
    /// Its certificate is from a secret that this client does not have.
    #[error("{0}")]
    OtherSecret(String),
    /// The handshake or the connection failed.
    #[error("{0}")]
    Broken(String),
    /// The caller has not logged in, or lacks the permission.
    #[error("{}: {}", StatusCode::FORBIDDEN, .0)]
    NeedsLogin(String),
    /// The endpoint is not a client port.
    #[error("{}: {}", StatusCode::FORBIDDEN, .0)]
    WrongPort(String),
    /// It has answered something else.
    #[error("{0}: {1}")]
    Refused(StatusCode, String),
}

impl PageError {
    /// Reads an answer that has no status, but a line of text.
    fn parse(code: StatusCode, line: String) -> Self {
        match code {
            StatusCode::FORBIDDEN if parse_refusal(&line).is_some() => Self::NeedsLogin(line),
            StatusCode::FORBIDDEN if line == cluster_page::ON_METRICS_PORT => Self::WrongPort(line),
            _ => Self::Refused(code, line),
        }
    }
}

impl Client {
    /// Returns this client for each of its endpoints.
    pub fn each(&self) -> Vec<Self> {
        let places = self.endpoints.iter().cloned();
        places.map(|place| Self { endpoints: vec![place], ..self.among(&[]) }).collect()
    }

    /// The fingerprints of its secret file; empty if it has none.
    pub fn secret_fingerprints(&self) -> String {
        self.dialer().secret_fingerprints()
    }

    /// Sends a command to the cluster's page of the first endpoint.
    pub async fn cluster_page(&self, command: &str) -> Result<QuorateClusterStatus, PageError> {
        let url = Url::parse(&self.endpoints[0].url);
        let url = url.map_err(|error| PageError::Unreachable(error.to_string()))?;
        let token = self.token.load_full();
        let token = token.as_deref().map(MetadataValue::as_encoded_bytes);
        let answer = match cluster_page::send(self.dialer(), &url, command, token).await {
            Ok(answer) => answer,
            Err(why) => return Err(self.diagnose(url, why).await),
        };
        if answer.headers().get(CONTENT_TYPE).is_none_or(|kind| kind != cluster_page::PROTOBUF) {
            let text = String::from_utf8_lossy(answer.body());
            let line = text.lines().next().unwrap_or_default();
            return Err(PageError::parse(answer.status(), line.to_owned()));
        }
        let status = QuorateClusterStatus::decode(answer.into_body());
        status.map_err(|error| PageError::Broken(error.to_string()))
    }

    /// Finds out why a request has failed.
    async fn diagnose(&self, url: Url, why: String) -> PageError {
        if tls::blames_other_secret(&why) {
            return PageError::OtherSecret(why);
        }
        let advice = match url.is_secure {
            true => "",
            false => "; if that port has TLS, set --secret-file, or --cacert, --cert and --key",
        };
        match self.dialer().wire(&Url { is_secure: false, ..url }, b"").await {
            Ok(_) => PageError::Broken(format!("{why}{advice}")),
            Err(_) => PageError::Unreachable(why),
        }
    }

    /// The URLs of its valid endpoints.
    pub fn urls(&self) -> Vec<Url> {
        self.endpoints.iter().filter_map(|place| Url::parse(&place.url).ok()).collect()
    }

    /// The dialer with its TLS settings.
    pub fn dialer(&self) -> &Dialer {
        &self.connector.dialer
    }

    /// Replaces the system's sockets for later connections.
    pub fn by(mut self, sockets: Arc<dyn SocketSource>) -> Self {
        self.connector.dialer = self.connector.dialer.by(sockets);
        self
    }

    /// Moves on to the next endpoint, if a call on this connection failed because of its member.
    /// Returns whether the call was not executed, and may succeed on the next connection.
    pub fn handle_failure(&self, connection: &Connection, status: &Status) -> bool {
        self.fail_over(connection.serial, status)
    }
}

impl Connector {
    /// Sends a request over HTTP/1.1, and reads the whole response.
    ///
    /// # Errors
    /// The server cannot be reached, or the response is longer than `bytes_max`.
    pub async fn send(
        &self,
        url: &Url,
        request: Request<Bytes>,
        bytes_max: usize,
    ) -> Result<Response<Bytes>, String> {
        let (head, body) = self.dialer.request(url, request.map(Full::new)).await?.into_parts();
        let body = Limited::new(body, bytes_max).collect().await;
        Ok(Response::from_parts(head, body.map_err(|error| error.to_string())?.to_bytes()))
    }
}

impl Connection {
    /// A stub for the methods of any service.
    pub fn untyped_stub(&self) -> Grpc<CallService> {
        Grpc::new(self.service())
            .max_encoding_message_size(self.request_bytes_max)
            .max_decoding_message_size(self.answer_bytes_max)
    }

    /// The connection without the metadata of calls.
    pub fn channel(&self) -> Channel {
        self.connection.clone()
    }
}

/// Opens a socket of the system.
pub fn open_socket(place: &Address) -> Dialing<'_> {
    Sockets.dial(place)
}

/// Connects to the address of that host which answers first.
pub async fn connect_tcp(host: &str, port: u16) -> std::io::Result<TcpStream> {
    tcp::connect(host, port).await
}

/// Starts each attempt when an earlier one has failed, or has had its head start.
pub async fn first_success<T>(
    attempts: Vec<impl Future<Output = Option<T>>>,
    head_start: Duration,
) -> Option<T> {
    tcp::first_success(attempts, head_start).await
}
