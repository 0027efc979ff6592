//! Restricts HTTP requests by origin (CORS) and by host name.
//!
//! ```text
//! no TLS: Host: evil.example ──> not in --host-whitelist ──> 421
//! Origin: https://app.example:443 ──> in --cors ──> Access-Control-Allow-Origin: the same
//! OPTIONS ──> 200 for every path: preflight requests of browsers
//! ```
//!
//! See etcd v3.7.1 `server/embed/serve.go` (accessController)

use std::collections::BTreeSet;
use std::fmt;

use bytes::Bytes;
use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    HeaderMap, HeaderValue, ORIGIN,
};
use http::{Method, Request, Response, StatusCode};
use http_body_util::Full;
use tracing::warn;

use super::hosts::host_of;
use super::pages::{Page, error_page};
use crate::transport::IsSecure;

/// A list of names, or all names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Listed {
    /// Every name.
    #[default]
    All,
    /// Only these names.
    These(BTreeSet<String>),
}

impl Listed {
    /// Parses names separated by commas; `*` or an empty list means all.
    pub fn parse(words: &str) -> Self {
        let names = words.split(',').map(str::trim).filter(|name| !name.is_empty());
        let names: BTreeSet<String> = names.map(str::to_owned).collect();
        match names.is_empty() || names.contains("*") {
            true => Self::All,
            false => Self::These(names),
        }
    }

    /// Whether the name is allowed.
    pub fn has(&self, name: &str) -> bool {
        match self {
            Self::All => true,
            Self::These(names) => names.contains(name),
        }
    }

    /// The names in the list; none if all are allowed.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        match self {
            Self::All => None,
            Self::These(names) => Some(names.iter()),
        }
        .into_iter()
        .flatten()
    }
}

impl fmt::Display for Listed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::All => f.write_str("*"),
            Self::These(names) => {
                let names: Vec<&str> = names.iter().map(String::as_str).collect();
                f.write_str(&names.join(","))
            }
        }
    }
}

/// The settings for HTTP requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Access {
    /// Origins whose pages may read responses.
    pub origins: Listed,
    /// Host names by which this server may be reached without TLS.
    pub hosts: Listed,
}

/// The CORS headers for the response to an accepted request.
pub struct Grant(Option<HeaderValue>);

impl Access {
    /// Checks a request. The error is the response to a refused request, or to a CORS preflight
    /// request.
    pub fn judge<B>(&self, request: &Request<B>) -> Result<Grant, Box<Page>> {
        let is_secure = request.extensions().get::<IsSecure>().is_some();
        let host = host_of(request);
        if !is_secure && !self.hosts.has(host) {
            warn!(host, "rejecting HTTP request to prevent DNS rebinding attacks");
            return Err(Box::new(error_page(StatusCode::MISDIRECTED_REQUEST, &misdirected(host))));
        }
        let grant = Grant(self.granted(request.headers()));
        if request.method() == Method::OPTIONS {
            let mut page = Response::new(Full::new(Bytes::new()));
            grant.note(page.headers_mut());
            return Err(Box::new(page));
        }
        Ok(grant)
    }

    /// The value of the header that names the origin allowed to read the response.
    fn granted(&self, headers: &HeaderMap) -> Option<HeaderValue> {
        if self.origins == Listed::All {
            return Some(HeaderValue::from_static("*"));
        }
        let origin = headers.get(ORIGIN)?;
        self.origins.has(origin.to_str().ok()?).then(|| origin.clone())
    }
}

impl Grant {
    /// Adds the headers.
    pub fn note(self, headers: &mut HeaderMap) {
        let Some(origin) = self.0 else { return };
        let methods = HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE");
        headers.append(ACCESS_CONTROL_ALLOW_METHODS, methods);
        headers.append(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        let allowed = HeaderValue::from_static("accept, content-type, authorization");
        headers.append(ACCESS_CONTROL_ALLOW_HEADERS, allowed);
    }
}

fn misdirected(host: &str) -> String {
    format!(
        "{host:?} is not in --host-whitelist: use a name that is, use TLS, or add this name. The \
         check protects browsers from DNS rebinding (CVE-2018-5702)."
    )
}

#[cfg(test)]
mod tests {
    use http::header::HOST;

    use super::*;

    fn access(origins: &str, hosts: &str) -> Access {
        Access { origins: Listed::parse(origins), hosts: Listed::parse(hosts) }
    }

    fn request(method: &str, headers: &[(&str, &str)]) -> Request<()> {
        let mut request = Request::builder().method(method).uri("/version");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.body(()).unwrap()
    }

    fn granted(access: &Access, origin: &str) -> Option<HeaderValue> {
        let mut headers = HeaderMap::new();
        access.judge(&request("GET", &[("origin", origin)])).ok().unwrap().note(&mut headers);
        headers.get(ACCESS_CONTROL_ALLOW_ORIGIN).cloned()
    }

    #[test]
    fn origins_are_granted_by_name_or_all() {
        let all = HeaderValue::from_static("*");
        for words in ["*", "", "http://a:1,*"] {
            assert_eq!(granted(&access(words, "*"), "http://b:2"), Some(all.clone()), "{words}");
        }
        let some = access("http://a:1,https://b:2", "*");
        assert_eq!(granted(&some, "https://b:2").unwrap(), "https://b:2");
        for origin in ["https://a:1", "http://a:1/", "http://c", "null"] {
            assert_eq!(granted(&some, origin), None, "{origin}");
        }
    }

    #[test]
    fn host_whitelist_applies_only_without_tls() {
        let access = access("*", "a.example,10.0.0.1");
        let code = |request| access.judge(&request).err().map(|page| page.status().as_u16());
        assert_eq!(code(request("GET", &[(HOST.as_str(), "a.example:2379")])), None);
        assert_eq!(code(request("GET", &[(HOST.as_str(), "10.0.0.1")])), None);
        for host in ["b.example", "localhost:2379", "A.example"] {
            assert_eq!(code(request("GET", &[(HOST.as_str(), host)])), Some(421), "{host}");
        }
        let mut secure = request("GET", &[(HOST.as_str(), "b.example")]);
        secure.extensions_mut().insert(IsSecure);
        assert_eq!(code(secure), None);
    }

    #[test]
    fn cors_preflight_is_answered_at_once() {
        let access = access("http://a:1", "*");
        let page = access.judge(&request("OPTIONS", &[("origin", "http://a:1")])).err().unwrap();
        assert_eq!(page.status(), 200);
        assert_eq!(page.headers()[ACCESS_CONTROL_ALLOW_ORIGIN], "http://a:1");
        let page = access.judge(&request("OPTIONS", &[("origin", "http://b:1")])).err().unwrap();
        assert_eq!((page.status().as_u16(), page.headers().len()), (200, 0));
    }
}
