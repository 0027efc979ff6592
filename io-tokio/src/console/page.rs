//! Builds the console's page from its files, and sets the browser's security headers.

use std::io::Read as _;
use std::sync::LazyLock;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use flate2::Compression;
use flate2::read::GzEncoder;
use http::header::{
    ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, HeaderMap,
    HeaderName, HeaderValue, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS, X_FRAME_OPTIONS,
};
use http::{Response, StatusCode};
use sha2::{Digest as _, Sha256};
use tonic::body::Body;

const FRAME: &str = include_str!("page.html");
const STYLE: &str = include_str!("page.css");
/// The files share one scope. The last one starts the page.
const SOURCE: &str = concat!(
    "\"use strict\";\n(() => {\n",
    include_str!("script/dom.js"),
    include_str!("script/api.js"),
    include_str!("script/format.js"),
    include_str!("script/url.js"),
    include_str!("script/overview.js"),
    include_str!("script/plot.js"),
    include_str!("script/charts.js"),
    include_str!("script/limits.js"),
    include_str!("script/usage.js"),
    include_str!("script/space.js"),
    include_str!("script/clients.js"),
    include_str!("script/key_detail.js"),
    include_str!("script/key_tree.js"),
    include_str!("script/services.js"),
    include_str!("script/leases.js"),
    include_str!("script/watches.js"),
    include_str!("script/main.js"),
    "})();\n"
);
/// Placeholders in the page for the style and the script.
const STYLE_PLACE: &str = "/* style */";
const SCRIPT_PLACE: &str = "/* script */";

/// The source without indentation, and without the comments that fill a line. No string in it may
/// span lines.
static SCRIPT: LazyLock<String> = LazyLock::new(|| {
    let is_comment = |line: &str| {
        let is_whole = line.find("*/").is_some_and(|at| at + 2 == line.trim_end().len());
        line.starts_with("//") || (line.starts_with("/**") && is_whole)
    };
    SOURCE.split_inclusive('\n').map(str::trim_start).filter(|line| !is_comment(line)).collect()
});

static PAGE: LazyLock<Bytes> = LazyLock::new(|| {
    FRAME.replace(STYLE_PLACE, STYLE).replace(SCRIPT_PLACE, &SCRIPT).into_bytes().into()
});

static COMPRESSED: LazyLock<Bytes> = LazyLock::new(|| {
    let mut encoder = GzEncoder::new(&PAGE[..], Compression::default());
    let mut bytes = Vec::new();
    encoder.read_to_end(&mut bytes).expect("reading from memory cannot fail");
    bytes.into()
});

/// The page loads nothing from elsewhere, runs only its own script, known by its hash, and lets
/// even that create no markup from text.
static POLICY: LazyLock<HeaderValue> = LazyLock::new(|| {
    let hash = |text: &str| BASE64_STANDARD.encode(Sha256::digest(text.as_bytes()));
    let policy = format!(
        "default-src 'none'; script-src 'sha256-{}'; style-src 'sha256-{}'; connect-src 'self'; \
         img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'; trusted-types 'none'",
        hash(&SCRIPT),
        hash(STYLE)
    );
    HeaderValue::try_from(policy).expect("hashes in base64 are a header's value")
});

/// Responds with the page.
pub(super) fn answer(headers: &HeaderMap) -> Response<Body> {
    let kind = HeaderValue::from_static("text/html; charset=utf-8");
    let accepted = headers.get(ACCEPT_ENCODING).and_then(|it| it.to_str().ok());
    if !accepted.is_some_and(|all| all.split(',').any(|it| it.trim() == "gzip")) {
        return super::typed(StatusCode::OK, kind, PAGE.clone());
    }
    let mut answer = super::typed(StatusCode::OK, kind, COMPRESSED.clone());
    answer.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    answer
}

/// Adds the security headers, which all responses of the console have.
pub(super) fn secure(headers: &mut HeaderMap) {
    headers.insert(CONTENT_SECURITY_POLICY, POLICY.clone());
    for (name, value) in [
        (CACHE_CONTROL, "no-store"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (X_FRAME_OPTIONS, "DENY"),
        (REFERRER_POLICY, "no-referrer"),
        (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
        (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Largest size of the page, and of what a browser downloads for it.
    const BYTES_MAX: usize = 100_000;
    const SENT_BYTES_MAX: usize = 30_000;

    #[test]
    fn the_page_is_whole_and_small() {
        let page = std::str::from_utf8(&PAGE).unwrap();
        assert!(page.len() < BYTES_MAX, "{} bytes", page.len());
        assert!(COMPRESSED.len() < SENT_BYTES_MAX, "{} bytes", COMPRESSED.len());
        assert!(page.contains(&format!("<style>{STYLE}</style>")));
        assert!(page.contains(&format!("<script>{}</script>", *SCRIPT)));
        assert_eq!((page.matches("<script").count(), page.matches("<style").count()), (1, 1));
    }

    /// The policy would block these without a visible error.
    #[test]
    fn the_page_has_nothing_that_its_policy_refuses() {
        for refused in ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "eval("] {
            assert!(!SCRIPT.contains(refused), "{refused}");
        }
        for refused in [" style=", " onclick", "src=", "href=\"http", "url("] {
            assert!(!FRAME.contains(refused) && !STYLE.contains(refused), "{refused}");
        }
    }
}
