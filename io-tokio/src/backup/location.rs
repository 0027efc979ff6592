//! The URL of a backup, and the store that it names.
//!
//! ```text
//!   file:///var/backups/quorate
//!   s3://BUCKET/PREFIX?endpoint=https://s3.example.test&region=eu-1&credentials=machine
//! ```

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Setting};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ObjectStore, RetryConfig};

use super::http::Connector;
use crate::secrets::hide_in_url;

const FORMS: &str = "write file:///DIRECTORY or s3://BUCKET/PREFIX";
/// The variables with which a cloud tells a program how to get its role.
const ROLE_VARIABLES: [(&str, Setting); 7] = [
    ("AWS_WEB_IDENTITY_TOKEN_FILE", Setting::WebIdentityTokenFile),
    ("AWS_ROLE_ARN", Setting::RoleArn),
    ("AWS_ENDPOINT_URL_STS", Setting::StsEndpoint),
    ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", Setting::ContainerCredentialsRelativeUri),
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", Setting::ContainerCredentialsFullUri),
    ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", Setting::ContainerAuthorizationTokenFile),
    ("AWS_EC2_METADATA_SERVICE_ENDPOINT", Setting::MetadataEndpoint),
];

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
    prefix: Path,
    endpoint: Option<String>,
    region: Option<String>,
    /// Whether credentials come from the cloud's metadata service.
    uses_machine_role: bool,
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

    /// Returns the store, and the backup's folder in it. Makes no connection.
    pub(super) fn open(&self) -> Result<(Arc<dyn ObjectStore>, Path), String> {
        match self {
            Self::Folder(folder) => {
                let prefix = Path::from_absolute_path(folder).map_err(|it| it.to_string())?;
                Ok((Arc::new(LocalFileSystem::new().with_fsync(true)), prefix))
            }
            Self::S3(s3) => {
                let variable = |name: &str| std::env::var(name).ok().filter(|it| !it.is_empty());
                let store = s3.builder(&variable)?.build().map_err(|it| it.to_string())?;
                Ok((Arc::new(store), s3.prefix.clone()))
            }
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
                _ => {
                    return Err(
                        "its options are endpoint=URL, region=NAME and credentials=machine".into(),
                    );
                }
            }
        }
        Ok(this)
    }

    /// Without keys, the library would ask the metadata service by itself.
    fn builder(
        &self,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<AmazonS3Builder, String> {
        let first = |names: [&str; 2]| names.into_iter().find_map(variable);
        let mut settings = Vec::new();
        if self.uses_machine_role {
            settings.extend(ROLE_VARIABLES.map(|(name, setting)| (setting, variable(name))));
        } else {
            let keys = variable("AWS_ACCESS_KEY_ID").zip(variable("AWS_SECRET_ACCESS_KEY"));
            let (id, secret) = keys.ok_or(
                "it has no credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or add \
                 ?credentials=machine to the URL to use this machine's role in the cloud",
            )?;
            settings.push((Setting::AccessKeyId, Some(id)));
            settings.push((Setting::SecretAccessKey, Some(secret)));
            settings.push((Setting::Token, variable("AWS_SESSION_TOKEN")));
        }
        let endpoint = self.endpoint.clone().or(first(["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]));
        if endpoint.as_deref().is_some_and(|it| !Connector::accepts(it)) {
            return Err("its endpoint must be http://HOST:PORT or https://HOST:PORT".into());
        }
        settings.push((Setting::Endpoint, endpoint));
        let region = self.region.clone().or(first(["AWS_REGION", "AWS_DEFAULT_REGION"]));
        settings.push((Setting::Region, region));
        // The backup's machine does the waiting.
        let retry = RetryConfig {
            max_retries: 2,
            retry_timeout: Duration::from_secs(10),
            ..RetryConfig::default()
        };
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(&self.bucket)
            .with_http_connector(Connector::trusting(variable("AWS_CA_BUNDLE"))?)
            .with_retry(retry);
        let given = settings.into_iter().filter_map(|(setting, value)| Some((setting, value?)));
        for (setting, value) in given {
            // The library panics at values that no header can carry.
            if value.trim().contains(char::is_control) {
                return Err(format!("its setting {} has a control character", setting.as_ref()));
            }
            builder = builder.with_config(setting, value.trim());
        }
        Ok(builder)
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
        ] {
            let error = Location::parse(url).unwrap_err();
            assert!(error.contains(advice) && !error.contains("hunter2"), "{url}: {error}");
        }
        for url in ["s3://b/p/q", "S3://b/p/q/", " s3://b/p/q?region=r&endpoint=http://h:1 "] {
            assert_eq!(Location::parse(url).unwrap().to_string(), "s3://b/p/q");
        }
    }

    #[test]
    fn no_client_exists_without_keys_or_the_wanted_role() {
        let with = |url, names: &[&str]| {
            let variable = |name: &str| names.contains(&name).then(|| "x".to_owned());
            S3::parse(url).unwrap().builder(&variable).map(drop)
        };
        for names in [&[][..], &["AWS_ACCESS_KEY_ID"], &["AWS_ROLE_ARN", "AWS_SECRET_ACCESS_KEY"]] {
            assert!(with("b", names).unwrap_err().contains("?credentials=machine"));
        }
        assert_eq!(with("b", &["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"]), Ok(()));
        assert_eq!(with("b?credentials=machine", &[]), Ok(()));
        assert!(with("b?credentials=machine&endpoint=h:1", &[]).unwrap_err().contains("http://"));
    }
}
