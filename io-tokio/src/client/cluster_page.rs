//! Requests to the page by which a machine without a leader is asked, and recovered.
//!
//! ```text
//! POST /quorate/cluster                200, with a QuorateClusterStatus in protobuf
//! quorate-command: status              or a refusal, with its reason as text
//! ```
//!
//! The page uses HTTP/1.1, because gRPC's connections wait until the member serves.

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full, Limited};

use crate::address::Url;
use crate::transport::Dialer;

pub(crate) const PATH: &str = "/quorate/cluster";
/// The header that says what to do. CORS does not let a web page send it.
pub(crate) const COMMAND: &str = "quorate-command";
pub(crate) const PROTOBUF: &str = "application/x-protobuf";
/// The refusal of a metrics port. Tools of every release recognise it by this text.
pub(crate) const ON_METRICS_PORT: &str = "this is a metrics port; name a client port";
const ANSWER_BYTES_MAX: usize = 1 << 20;

/// Sends a command. The error says why there is no answer.
pub(crate) async fn send(
    dialer: &Dialer,
    url: &Url,
    command: &str,
    token: Option<&[u8]>,
) -> Result<Response<Bytes>, String> {
    let mut request = Request::post(PATH).header(COMMAND, command);
    if let Some(token) = token {
        request = request.header("token", token);
    }
    let request = request.body(Full::<Bytes>::default()).map_err(|error| error.to_string())?;
    let (head, body) = dialer.request(url, request).await?.into_parts();
    let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await;
    Ok(Response::from_parts(head, body.map_err(|error| error.to_string())?.to_bytes()))
}
