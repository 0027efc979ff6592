//! Writes the text of a gRPC error as etcd does.
//!
//! tonic escapes spaces and several other printable characters. gRPC does not ask for that, and
//! some clients compare the text without decoding it.

use http::{HeaderMap, HeaderValue};
use tonic::Status;

/// Removes the needless escapes from the error text in these headers or trailers.
pub(super) fn unescape(headers: &mut HeaderMap) {
    let Some(value) = headers.get_mut(Status::GRPC_MESSAGE) else { return };
    let mut plain = Vec::new();
    let mut rest = value.as_bytes();
    while let [first, after @ ..] = rest {
        // HTTP/2 allows no space at either end of a value.
        let is_at_an_end = plain.is_empty() || rest.len() == 3;
        let byte = printable_escape(rest).filter(|byte| *byte != b' ' || !is_at_an_end);
        plain.push(byte.unwrap_or(*first));
        rest = if byte.is_some() { &rest[3..] } else { after };
    }
    if let Ok(plain) = HeaderValue::from_bytes(&plain) {
        *value = plain;
    }
}

/// If `text` begins with the `%XX` escape of a character that needs no escape, returns that
/// character.
fn printable_escape(text: &[u8]) -> Option<u8> {
    let digits = str::from_utf8(text.strip_prefix(b"%")?.get(..2)?).ok()?;
    u8::from_str_radix(digits, 16).ok().filter(|byte| (b' '..=b'~').contains(byte) && *byte != b'%')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_needs_an_escape_keeps_it() {
        for (text, sent) in [
            ("etcdserver: no leader", "etcdserver: no leader"),
            (" \"a\" {b}? é\n%20 ", "%20\"a\" {b}? %C3%A9%0A%2520%20"),
        ] {
            let mut headers = HeaderMap::new();
            Status::unknown(text).add_header(&mut headers).unwrap();
            unescape(&mut headers);
            assert_eq!(headers[Status::GRPC_MESSAGE], sent);
            assert_eq!(Status::from_header_map(&headers).unwrap().message(), text);
        }
    }
}
