//! Redirects paths such as `//health` or `/v3/./kv/range` to the path that they mean.
//!
//! Clients send them if their endpoint ends in a slash. They follow with the same method and body.
//!
//! See Go's `net/http/server.go` (ServeMux), which does this on all of etcd's HTTP listeners

use bytes::Bytes;
use http::header::{HeaderValue, LOCATION};
use http::{Request, Response, StatusCode};
use http_body_util::Full;

use super::pages::Page;

/// The redirection to the clean path; `None` if the path is clean.
pub(crate) fn redirection<B>(request: &Request<B>) -> Option<Page> {
    let path = request.uri().path();
    // `*` and the empty path of CONNECT do not begin with a slash, and are not redirected.
    let mut target = cleaned(path.strip_prefix('/')?);
    if target == path {
        return None;
    }
    if let Some(query) = request.uri().query() {
        target = target + "?" + query;
    }
    let mut page = Response::new(Full::new(Bytes::new()));
    *page.status_mut() = StatusCode::TEMPORARY_REDIRECT;
    page.headers_mut().insert(LOCATION, HeaderValue::from_bytes(target.as_bytes()).ok()?);
    Some(page)
}

/// Removes empty segments and `.`, and applies `..`; a slash at the end stays.
fn cleaned(path: &str) -> String {
    let mut kept = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => {
                kept.pop();
            }
            _ => kept.push(segment),
        }
    }
    let end = if path.ends_with('/') && !kept.is_empty() { "/" } else { "" };
    format!("/{}{end}", kept.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(uri: &str) -> Option<String> {
        let page = redirection(&Request::builder().uri(uri).body(()).unwrap())?;
        Some(page.headers()[LOCATION].to_str().unwrap().to_owned())
    }

    #[test]
    fn clean_paths_stay() {
        for path in ["/", "/health", "/health/", "/a.b/..c", "/a%2F%2Fb", "*"] {
            assert_eq!(target(path), None, "{path}");
        }
    }

    #[test]
    fn other_paths_lead_to_clean_ones_of_this_server() {
        for (path, expected) in [
            ("//", "/"),
            ("//health?serializable=true", "/health?serializable=true"),
            ("/./v3//kv/x/../range", "/v3/kv/range"),
            ("/../../health//", "/health/"),
            ("//evil.example/", "/evil.example/"),
        ] {
            assert_eq!(target(path).as_deref(), Some(expected), "{path}");
        }
    }
}
