//! The URL of a backup.
//!
//! ```text
//!   file:///var/backups/quorate
//!   s3://BUCKET/PREFIX?endpoint=https://s3.example.test&region=eu-1&credentials=machine
//! ```

use std::fmt;
use std::path::PathBuf;

use object_store::path::Path;

use super::http::Variables;
use crate::secrets::hide_in_url;

const FORMS: &str = "write file:///DIRECTORY or s3://BUCKET/PREFIX";
const OPTIONS: &str = "its options are endpoint=URL, region=NAME, credentials=machine, \
    addressing=virtual, sse=AES256, sse=aws:kms, sse=aws:kms:dsse and sse-kms-key-id=ID";

/// The place of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// A folder, by its absolute path.
    Folder(PathBuf),
    /// A bucket with the protocol of S3.
    S3(S3),
}

/// The parts of an `s3://` URL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct S3 {
    bucket: String,
    pub(super) prefix: Path,
    endpoint: Option<String>,
    region: Option<String>,
    /// Whether credentials come from the cloud's metadata service.
    pub(super) uses_machine_role: bool,
    /// Whether the bucket's name is a part of the host, not of the path.
    is_virtual_host: bool,
    /// The kind of server-side encryption, and its key.
    pub(super) sse: Option<String>,
    pub(super) sse_key: Option<String>,
}

impl Location {
    /// Parses a URL. The error says how to correct it.
    pub fn parse(url: &str) -> Result<Self, String> {
        let wrong = |why: &str| format!("cannot use the backup URL {}: {why}", hide_in_url(url));
        let (scheme, rest) = url.trim().split_once("://").unwrap_or_default();
        match scheme.to_ascii_lowercase().as_str() {
            "file" if rest.starts_with('/') => Ok(Self::Folder(rest.into())),
            "file" => Err(wrong("the path must be absolute, as in file:///var/backups/quorate")),
            "s3" => S3::parse(rest).map(Self::S3).map_err(|why| wrong(&why)),
            _ => Err(wrong(FORMS)),
        }
    }
}

impl S3 {
    fn parse(text: &str) -> Result<Self, String> {
        let (path, options) = text.split_once('?').unwrap_or((text, ""));
        let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
        let is_allowed = |it: char| it.is_ascii_alphanumeric() || "-._".contains(it);
        if bucket.is_empty() || !bucket.chars().all(is_allowed) {
            return Err("write s3://BUCKET/PREFIX, and a server as ?endpoint=URL after it".into());
        }
        let prefix = Path::parse(prefix).map_err(|error| error.to_string())?;
        let mut this = Self { bucket: bucket.into(), prefix, ..Self::default() };
        for option in options.split('&').filter(|it| !it.is_empty()) {
            match option.split_once('=') {
                Some(("endpoint", url)) => this.endpoint = Some(url.into()),
                Some(("region", region)) => this.region = Some(region.into()),
                Some(("credentials", "machine")) => this.uses_machine_role = true,
                Some(("addressing", style @ ("virtual" | "path"))) => {
                    this.is_virtual_host = style == "virtual";
                }
                Some(("sse", kind @ ("AES256" | "aws:kms" | "aws:kms:dsse"))) => {
                    this.sse = Some(kind.into());
                }
                Some(("sse-kms-key-id", id)) => this.sse_key = Some(id.into()),
                _ => return Err(OPTIONS.into()),
            }
        }
        if this.sse_key.is_some() && this.sse.get_or_insert("aws:kms".into()) == "AES256" {
            return Err("sse-kms-key-id needs sse=aws:kms".into());
        }
        Ok(this)
    }

    /// Returns the bucket's URL, without a slash at its end, and its region.
    pub(super) fn address(&self, variable: Variables<'_>) -> Result<(String, String), String> {
        let first = |names: [&str; 2]| names.into_iter().find_map(variable);
        let region = self.region.clone().or(first(["AWS_REGION", "AWS_DEFAULT_REGION"]));
        let region = region.unwrap_or_else(|| "us-east-1".into());
        let endpoint = self.endpoint.clone().or(first(["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]));
        let endpoint = endpoint.unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com"));
        // Signatures cover the URL as this parser writes it, which omits a default port.
        let mut url = url::Url::parse(&endpoint)
            .ok()
            .filter(|it| ["http", "https"].contains(&it.scheme()) && !it.authority().contains('@'))
            .ok_or("its endpoint must be http://HOST:PORT or https://HOST:PORT")?;
        if self.is_virtual_host {
            let host = url.domain().map(|domain| format!("{}.{domain}", self.bucket));
            let named = host.and_then(|host| url.set_host(Some(&host)).ok());
            named.ok_or("addressing=virtual needs an endpoint with a name, not an IP address")?;
        } else {
            url.set_path(&format!("{}/{}", url.path().trim_end_matches('/'), self.bucket));
        }
        Ok((url[..url::Position::AfterPath].trim_end_matches('/').into(), region))
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Folder(folder) => write!(f, "file://{}", folder.display()),
            Self::S3(S3 { bucket, prefix, .. }) => write!(f, "s3://{bucket}/{prefix}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_urls_say_what_to_write() {
        for (url, advice) in [
            ("/var/backups", FORMS),
            ("https://s3.example.test/b", FORMS),
            ("file://backups", "must be absolute"),
            ("s3://", "s3://BUCKET/PREFIX"),
            ("s3://localhost:9000/b", "?endpoint=URL"),
            ("s3://id:hunter2@b/p", "s3://id:xxxxx@b/p"),
            ("s3://b/p?credentials=yes", "credentials=machine"),
            ("s3://b/p?sse=yes", "sse=AES256"),
            ("s3://b/p?sse=AES256&sse-kms-key-id=k", "needs sse=aws:kms"),
        ] {
            let error = Location::parse(url).unwrap_err();
            assert!(error.contains(advice) && !error.contains("hunter2"), "{url}: {error}");
        }
        for url in ["s3://b/p/q", "S3://b/p/q/", " s3://b/p/q?region=r&endpoint=http://h:1 "] {
            assert_eq!(Location::parse(url).unwrap().to_string(), "s3://b/p/q");
        }
    }

    #[test]
    fn bucket_is_named_in_the_path_or_in_the_host() {
        let address = |url| S3::parse(url).unwrap().address(&|_| None).map(|it| it.0);
        for (url, expected) in [
            ("b/p", "https://s3.us-east-1.amazonaws.com/b"),
            ("b?addressing=virtual&region=r", "https://b.s3.r.amazonaws.com"),
            ("b?endpoint=https://S3.test:443/base/", "https://s3.test/base/b"),
            ("b?endpoint=http://s3.test:9000&addressing=virtual", "http://b.s3.test:9000"),
        ] {
            assert_eq!(address(url).unwrap(), expected);
        }
        for url in ["b?endpoint=h:1", "b?endpoint=http://h:99999", "b?endpoint=http://u:p@h"] {
            assert!(address(url).unwrap_err().contains("http://"));
        }
        assert!(address("b?endpoint=http://[::1]&addressing=virtual").is_err());
    }
}
