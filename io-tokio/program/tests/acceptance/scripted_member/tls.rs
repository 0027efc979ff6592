//! The user name from a client certificate, if the member requires certificates.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::sync::Arc;

use http::{Request, Response};
use hyper::body::Incoming;
use hyper::service::Service;
use hyper_util::rt::{TokioExecutor, TokioIo};
use quorate_io_tokio::http::Surface;
use quorate_io_tokio::tls::{Keyring, Pair, Security, Source};
use quorate_io_tokio::transport::{CertifiedName, ConnectionKind, ConnectionPolicy};
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use tonic::body::Body;

use super::fake::{Fake, leading, loopback, serve};
use crate::support::pki::{Authority, CertificateSpec, Issued};

/// Answers with the name of the client.
struct Namer;

impl Service<Request<Incoming>> for Namer {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Ready<Result<Self::Response, Infallible>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let name = request.extensions().get::<CertifiedName>();
        let name = name.map_or("nobody", |name| &*name.0);
        ready(Ok(Response::builder().header("name", name).body(Body::empty()).unwrap()))
    }
}

fn keyring(own: &Issued, authority: &Authority, asks_clients: bool) -> Arc<Keyring> {
    let source = |path| Source::new("file", path);
    let security = Security {
        pair: Some(Pair { cert: source(&own.cert), key: source(&own.key) }),
        trusted_ca: Some(source(&authority.cert())),
        asks_clients,
        ..Security::default()
    };
    Arc::new(Keyring::open("client", security).unwrap())
}

/// The name that a member sees of this client, depending on whether it requires certificates.
async fn name_of(common_name: &str, asks_clients: bool) -> String {
    let dir = TempDir::new().unwrap();
    let authority = Authority::new(dir.path(), "ca");
    let server = authority.issue("server", &CertificateSpec::default());
    let client =
        authority.issue("client", &CertificateSpec { common_name, ..CertificateSpec::default() });
    let keys = keyring(&server, &authority, asks_clients);
    let bound =
        loopback().with_policy(ConnectionPolicy::new(ConnectionKind::Client, false, Some(keys)));
    let address = bound.socket_address().unwrap();
    let _served = serve(bound, Some(Namer), Fake::new(leading()).pages(Surface::Client));
    let config = keyring(&client, &authority, false).fresh().await.client.clone();
    let stream = TcpStream::connect(address).await.unwrap();
    let name = ServerName::try_from("localhost").unwrap();
    let stream = TlsConnector::from(config).connect(name, stream).await.unwrap();
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream))
            .await
            .unwrap();
    tokio::spawn(connection);
    let request = Request::post("https://localhost/").header("content-type", "application/grpc");
    let answer = sender.send_request(request.body(Body::empty()).unwrap()).await.unwrap();
    answer.headers()["name"].to_str().unwrap().to_owned()
}

#[test]
async fn call_carries_name_from_client_certificate() {
    assert_eq!(name_of("alice", true).await, "alice");
    assert_eq!(name_of("", true).await, "");
    // As in etcd, only required certificates identify users; merely trusted ones do not.
    assert_eq!(name_of("alice", false).await, "nobody");
}
