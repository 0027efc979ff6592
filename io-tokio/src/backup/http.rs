//! Lets `object_store` make its requests with our dialer, so that it needs no second HTTP client.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use http::Uri;
use http_body_util::BodyExt as _;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use tokio::time::timeout;

use super::envelope::OBJECT_BYTES_MAX;
use crate::cli::{Address, Url};
use crate::tls::{Keyring, Security, Source};
use crate::transport::{DialTimeouts, Dialer};

const CONNECT_MAX: Duration = Duration::from_secs(5);
/// The time for which a server may be silent, and the slowest upload, in bytes per second.
const SILENCE_MAX: Duration = Duration::from_secs(15);
const RATE_MIN: u64 = 128 << 10;

/// Makes each request on a connection of its own: there is about one a second.
#[derive(Clone, Debug)]
pub(super) struct Connector(Dialer);

impl Connector {
    /// Trusts the authorities in this file, or else the system's.
    pub(super) fn trusting(file: Option<String>) -> Result<Self, String> {
        let trusted_ca = file.map(|file| Source::new("backup-url's AWS_CA_BUNDLE", file));
        let keyring = Keyring::open("bucket", Security { trusted_ca, ..Security::default() })?;
        let timeout = DialTimeouts::of_client(CONNECT_MAX, SILENCE_MAX, SILENCE_MAX);
        Ok(Self(Dialer::new(Arc::new(keyring)).with_timeout(timeout)))
    }

    pub(super) fn accepts(endpoint: &str) -> bool {
        endpoint.trim().parse().ok().as_ref().and_then(server_of).is_some()
    }

    async fn exchange(&self, mut request: HttpRequest) -> Result<HttpResponse, String> {
        let server = server_of(request.uri()).ok_or("the address is no HTTP URL")?;
        let path = request.uri().path_and_query().cloned();
        *request.uri_mut() = path.map(Uri::from).unwrap_or_default();
        let upload = Duration::from_secs(request.body().content_length() as u64 / RATE_MIN);
        let silent = |_| format!("{server} does not answer");
        let answer = timeout(SILENCE_MAX + upload, self.0.request(&server, request)).await;
        let (head, mut body) = answer.map_err(silent)??.into_parts();
        let mut bytes = Vec::new();
        while let Some(frame) = timeout(SILENCE_MAX, body.frame()).await.map_err(silent)? {
            let frame = frame.map_err(|error| error.to_string())?;
            bytes.extend_from_slice(&frame.into_data().unwrap_or_default());
            if bytes.len() > OBJECT_BYTES_MAX {
                return Err("the answer is larger than any object".into());
            }
        }
        Ok(HttpResponse::from_parts(head, bytes.into()))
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
        // All our requests may be repeated.
        let failed = |why| HttpError::new(HttpErrorKind::Connect, io::Error::other(why));
        self.exchange(request).await.map_err(failed)
    }
}
