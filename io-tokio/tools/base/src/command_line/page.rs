//! Pages that tools serve over HTTP.

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderValue};
use http::{Response, StatusCode};
use http_body_util::Full;
use quorate_io_tokio::metrics::Traffic;
use quorate_io_tokio::server::Port;
use quorate_io_tokio::transport::listen::{Http2, NoGrpc};

pub(crate) const TEXT: &str = "text/plain; version=0.0.4";
pub(crate) const JSON: &str = "application/json";

pub(crate) fn page(
    status: StatusCode,
    kind: &'static str,
    text: impl Into<Bytes>,
) -> Response<Full<Bytes>> {
    let mut page = Response::new(Full::new(text.into()));
    *page.status_mut() = status;
    page.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    page
}

/// A port that has only pages.
pub(crate) fn port<P>(pages: P, http2: Http2, traffic: Traffic) -> Port<NoGrpc, P> {
    let pages = Some(pages);
    Port {
        grpc: None,
        gateway: None,
        etcd: None,
        console: None,
        access: None,
        pages,
        http2,
        traffic,
    }
}
