//! Limits the memory for the metadata of calls.
//!
//! A call may have much metadata, and a connection thousands of open calls. The services read only
//! a few headers, so when a call has more than [`KEPT_BYTES_MAX`], all others are dropped as soon
//! as it arrives.

use http::{HeaderMap, HeaderName, HeaderValue, Request};

/// Metadata up to this size is kept whole.
const KEPT_BYTES_MAX: usize = 16 << 10;
/// Estimated memory for a header in addition to its value, roughly as HTTP/2 counts it.
const HEADER_BYTES: usize = 48;

/// Headers that the services, or members behind a proxy, read; gRPC's own are kept as well.
const USED_HEADERS: [&str; 11] = [
    "authorization",
    "client-api-version",
    "content-type",
    "grpcgateway-accept",
    "hasleader",
    crate::status::REPEATS,
    "te",
    "token",
    "traceparent",
    "tracestate",
    "user-agent",
];

/// Drops unused headers if the metadata exceeds `KEPT_BYTES_MAX`; returns false if the rest is
/// still too large.
pub(super) fn trim<B>(request: &mut Request<B>) -> bool {
    if bytes(request.headers()) <= KEPT_BYTES_MAX {
        return true;
    }
    let read = |(name, _): &(&HeaderName, &HeaderValue)| {
        USED_HEADERS.contains(&name.as_str()) || name.as_str().starts_with("grpc-")
    };
    let headers = request.headers().iter().filter(read);
    // A new map is needed: an emptied one keeps its memory.
    let kept: HeaderMap = headers.map(|(name, value)| (name.clone(), value.clone())).collect();
    *request.headers_mut() = kept;
    bytes(request.headers()) <= KEPT_BYTES_MAX
}

fn bytes(headers: &HeaderMap) -> usize {
    headers.len() * HEADER_BYTES + headers.values().map(HeaderValue::len).sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(headers: &[(&str, usize)]) -> Request<()> {
        let mut call = Request::new(());
        for (name, length) in headers {
            let value = HeaderValue::from_bytes(&vec![b'x'; *length]).unwrap();
            call.headers_mut().append(HeaderName::from_bytes(name.as_bytes()).unwrap(), value);
        }
        call
    }

    #[test]
    fn only_large_headers_lose_their_unused_fields() {
        let mut small = call(&[("token", 40), ("x-mine", 8_000)]);
        assert!(trim(&mut small));
        assert_eq!(small.headers().len(), 2);
        let mut large = call(&[("token", 40), ("x-mine", 200_000), ("grpc-timeout", 2)]);
        assert!(trim(&mut large));
        assert_eq!(large.headers().keys().collect::<Vec<_>>(), ["token", "grpc-timeout"]);
        let many = vec![("x-mine", 1); 1_000];
        let mut many = call(&many);
        assert!(trim(&mut many) && many.headers().is_empty());
    }

    #[test]
    fn oversized_token_is_refused() {
        assert!(!trim(&mut call(&[("token", 200_000)])));
        let many = vec![("grpc-timeout", 1); 1_000];
        assert!(!trim(&mut call(&many)));
    }
}
