//! A call that encodes its request once and discards the answer undecoded, so that benchmarks of
//! large messages measure the server and not the client.

use std::future::poll_fn;

use bytes::Bytes;
use http::{HeaderMap, Request};
use http_body::Body as _;
use http_body_util::Full;
use prost::Message;
use tonic::body::Body;
use tower_service::Service as _;

use crate::bench::{Connection, Outcome};

/// The prefix of a gRPC message: a flag for compression, and the length.
const PREFIX_BYTES: usize = 5;

/// A prepared request.
#[derive(Clone, Debug)]
pub struct Unread {
    path: &'static str,
    framed: Bytes,
}

impl Unread {
    /// Prepares a request to a method, whose path is `/package.Service/Method`.
    pub fn new(path: &'static str, message: &impl Message) -> Self {
        let message = message.encode_to_vec();
        let mut framed = Vec::with_capacity(PREFIX_BYTES + message.len());
        framed.push(0);
        framed.extend((message.len() as u32).to_be_bytes());
        framed.extend(message);
        Self { path, framed: framed.into() }
    }

    /// Sends the request; returns the size of the answer in bytes.
    ///
    /// # Errors
    /// The connection is closed, or the server refuses the request.
    pub async fn call(&self, connection: &Connection) -> Outcome<u64> {
        let request = Request::post(self.path)
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(Body::new(Full::new(self.framed.clone())))
            .map_err(|error| error.to_string())?;
        let mut service = connection.service();
        let to_text = |error: Box<dyn std::error::Error + Send + Sync>| error.to_string();
        poll_fn(|cx| service.poll_ready(cx)).await.map_err(to_text)?;
        let answer = service.call(request).await.map_err(to_text)?;
        // A refusal has its status in the headers, not in trailers.
        let mut status = code(answer.headers());
        let mut body = Box::pin(answer.into_body());
        let mut bytes = 0;
        while let Some(frame) = poll_fn(|cx| body.as_mut().poll_frame(cx)).await {
            let frame = frame.map_err(|error| error.to_string())?;
            bytes += frame.data_ref().map_or(0, |data| data.len() as u64);
            if let Some(trailers) = frame.trailers_ref() {
                status = code(trailers);
            }
        }
        match status {
            Some(0) => Ok(bytes),
            Some(code) => Err(format!("refused with code {code}")),
            None => Err("an answer ended without a status".to_owned()),
        }
    }
}

fn code(headers: &HeaderMap) -> Option<i32> {
    headers.get("grpc-status")?.to_str().ok()?.parse().ok()
}
