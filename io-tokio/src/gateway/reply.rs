//! Builds HTTP responses from gRPC responses and errors.

use std::convert::Infallible;
use std::future::Future;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::header::{
    CONTENT_TYPE, HeaderName, HeaderValue, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS,
};
use http::{HeaderMap, Response, StatusCode};
use http_body::Frame;
use http_body_util::{BodyStream, Full, StreamBody};
use serde_json::Value;
use tonic::body::Body;
use tonic::{Code, Status};

use super::call::{Answers, EarlyFailure};

const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// Responds with one message, or with a line for each until the client leaves.
pub(super) async fn answer(
    mut answers: Answers,
    gone: impl Future<Output = ()> + Send + 'static,
) -> Result<Response<Body>, Status> {
    let head = with_metadata_prefix(&answers.head);
    let body = if answers.is_stream {
        let frame = |line| Ok::<_, Infallible>(Frame::data(line));
        Body::new(StreamBody::new(answers.into_lines().take_until(gone).map(frame)))
    } else {
        let held = answers.held.take();
        let body = Body::new(Full::new(answers.into_message().await?));
        match held {
            Some(held) => held.send(body),
            None => body,
        }
    };
    let mut answer = Response::new(body);
    *answer.headers_mut() = head;
    answer.headers_mut().insert(CONTENT_TYPE, JSON);
    Ok(answer)
}

/// Adds the prefix for gRPC metadata to the services' headers.
fn with_metadata_prefix(headers: &HeaderMap) -> HeaderMap {
    let metadata = |(name, value): (&HeaderName, &HeaderValue)| {
        let name = format!("grpc-metadata-{name}");
        Some((HeaderName::from_bytes(name.as_bytes()).ok()?, value.clone()))
    };
    headers.iter().filter_map(metadata).collect()
}

/// Builds the response to a call that failed before its first message.
pub(super) fn refused(refused: &EarlyFailure) -> Response<Body> {
    let EarlyFailure { status, is_stream: true } = refused else { return refusal(&refused.status) };
    let line = stream::iter([Ok::<_, Infallible>(Frame::data(error_line(status)))]);
    let mut answer = Response::new(Body::new(StreamBody::new(line)));
    *answer.status_mut() = http_code(status.code());
    answer.headers_mut().insert(CONTENT_TYPE, JSON);
    answer
}

/// Builds the response to a request that is refused.
pub(crate) fn refusal(status: &Status) -> Response<Body> {
    let mut answer = Response::new(Body::new(Full::new(error(status))));
    *answer.status_mut() = http_code(status.code());
    answer.headers_mut().insert(CONTENT_TYPE, JSON);
    if status.code() == Code::Unauthenticated
        && let Ok(words) = HeaderValue::from_str(status.message())
    {
        answer.headers_mut().insert(WWW_AUTHENTICATE, words);
    }
    answer
}

/// Refuses a client whose certificate has a common name, since only tokens count here.
pub(super) fn misnamed() -> Response<Body> {
    let words = "CommonName of client sending a request against gateway will be ignored and not \
                 used as expected\n";
    let mut answer = Response::new(Body::new(Full::new(Bytes::from_static(words.as_bytes()))));
    *answer.status_mut() = StatusCode::BAD_REQUEST;
    let headers = answer.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    answer
}

/// The whole response to a failed call as JSON.
pub(super) fn error_text(refused: &EarlyFailure) -> Bytes {
    if refused.is_stream { error_line(&refused.status) } else { error(&refused.status) }
}

/// An error as JSON.
fn error(status: &Status) -> Bytes {
    object(status).into()
}

/// An error as the last line of a stream.
pub(super) fn error_line(status: &Status) -> Bytes {
    format!("{{\"error\":{}}}\n", object(status)).into()
}

fn object(status: &Status) -> String {
    let code = i32::from(status.code());
    match status.message() {
        "" => format!(r#"{{"code":{code}}}"#),
        text => format!(r#"{{"code":{code},"message":{}}}"#, Value::from(text)),
    }
}

fn http_code(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        // This code, 499, is nginx's, and has no constant.
        Code::Cancelled => StatusCode::from_u16(499).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
            StatusCode::BAD_REQUEST
        }
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
    }
}

/// Sends a body, and then breaks the connection instead of ending the response. Clients such as
/// Patroni try another member only after a broken connection, and a person still sees the error.
pub(super) fn broken_off(body: Body) -> Body {
    let end = stream::once(async {
        // The pause lets the connection flush the body before it breaks.
        tokio::time::sleep(Duration::from_millis(1)).await;
        Err(Status::unavailable("this member's disk is nearly full"))
    });
    Body::new(StreamBody::new(BodyStream::new(body).chain(end)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_map_to_http_statuses_and_text_is_escaped() {
        let codes = (1..=16).map(|code| http_code(Code::from_i32(code)).as_u16());
        let expected =
            [499, 500, 400, 504, 404, 409, 403, 429, 400, 409, 400, 501, 500, 503, 500, 401];
        assert!(codes.eq(expected));
        let status = Status::internal("\"a\\\n\u{1}<\u{e9}");
        assert_eq!(error(&status), r#"{"code":13,"message":"\"a\\\n\u0001<é"}"#);
        assert_eq!(error(&Status::unknown("")), r#"{"code":2}"#);
        let line = error_line(&Status::unavailable("etcdserver: no leader"));
        assert_eq!(line, "{\"error\":{\"code\":14,\"message\":\"etcdserver: no leader\"}}\n");
        let refused = refusal(&Status::unauthenticated("etcdserver: invalid auth token"));
        assert_eq!(refused.headers()[WWW_AUTHENTICATE], "etcdserver: invalid auth token");
    }
}
