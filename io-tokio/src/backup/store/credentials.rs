//! The keys that sign requests to S3.
//!
//! | Source, by precedence | Renewed |
//! |---|---|
//! | the machine's role, if the URL asks for it | before they expire |
//! | variables | never |
//! | a file in AWS's format for shared credentials | it is read for each request |

use std::fs::File;
use std::io::{self, Read as _};
use std::sync::Arc;
use std::time::Duration;

use http::Uri;
use object_store::RetryConfig;
use object_store::aws::{
    AmazonS3Builder, AmazonS3ConfigKey as Setting, AwsCredential, AwsCredentialProvider,
};

use crate::backup::http::{Connector, Variables};
use crate::mutex::Mutex;

const FILE_BYTES_MAX: u64 = 1 << 20;
const NO_CREDENTIALS: &str = "it has no credentials; set AWS_ACCESS_KEY_ID and \
    AWS_SECRET_ACCESS_KEY, or AWS_SHARED_CREDENTIALS_FILE, or add ?credentials=machine to the URL \
    to use this machine's role in the cloud";
const UNUSABLE_ROLE: &str = "the credentials of the machine's role have a control character; \
    correct the service that gives them out";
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

#[derive(Debug)]
pub(super) enum Credentials {
    Role { provider: AwsCredentialProvider, token_file: Option<String> },
    Fixed(Arc<AwsCredential>),
    File { path: String, profile: String, last: Mutex<Arc<AwsCredential>> },
}

impl Credentials {
    /// Those of the variables, or else of the file.
    pub(super) fn find(variable: Variables<'_>) -> Result<Self, String> {
        if let Some(keys) = keys(variable) {
            return keys.map(Self::Fixed);
        }
        let usual = || Some(variable("HOME")? + "/.aws/credentials");
        let path = variable("AWS_SHARED_CREDENTIALS_FILE")
            .or_else(|| usual().filter(|path| std::fs::metadata(path).is_ok()))
            .ok_or(NO_CREDENTIALS)?;
        let profile = variable("AWS_PROFILE").unwrap_or_else(|| "default".into());
        let last = Mutex::new(read(&path, &profile)?);
        Ok(Self::File { path, profile, last })
    }

    /// Those of the machine's role. Makes no connection.
    pub(super) fn of_role(
        region: &str,
        connector: &Connector,
        variable: Variables<'_>,
    ) -> Result<Self, String> {
        let retry_timeout = Duration::from_secs(10);
        // The library makes its provider of credentials only as a part of a client.
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name("unused")
            .with_region(region)
            .with_http_connector(connector.for_metadata())
            .with_retry(RetryConfig { max_retries: 2, retry_timeout, ..RetryConfig::default() });
        for (name, setting) in ROLE_VARIABLES {
            if let Some(value) = variable(name) {
                builder = builder.with_config(setting, check(name, value)?);
            }
        }
        let token_file = check_role_source(variable)?;
        let client = builder.build().map_err(|error| error.to_string())?;
        Ok(Self::Role { provider: Arc::clone(client.credentials()), token_file })
    }

    pub(super) async fn get(&self) -> Result<Arc<AwsCredential>, String> {
        match self {
            Self::Role { provider, token_file } => {
                token_file.as_deref().map(check_token_file).transpose()?;
                let keys = provider.get_credential().await.map_err(|error| error.to_string())?;
                let token = keys.token.as_deref().unwrap_or_default();
                if keys.key_id.contains(char::is_control) || token.contains(char::is_control) {
                    return Err(UNUSABLE_ROLE.into());
                }
                Ok(keys)
            }
            Self::Fixed(keys) => Ok(Arc::clone(keys)),
            Self::File { path, profile, last } => {
                let fresh = read(path, profile);
                let mut last = last.lock();
                // While the file is replaced, it may be missing or incomplete.
                if let Ok(fresh) = fresh {
                    *last = fresh;
                }
                Ok(Arc::clone(&last))
            }
        }
    }
}

/// Checks the address at which the library will ask for the role, by the library's precedence.
/// Returns the file whose content it sends there as a header, if there is one.
fn check_role_source(variable: Variables<'_>) -> Result<Option<String>, String> {
    if variable("AWS_WEB_IDENTITY_TOKEN_FILE").and(variable("AWS_ROLE_ARN")).is_some() {
        check_url("AWS_ENDPOINT_URL_STS", variable)?;
        return Ok(None);
    }
    if let Some(path) = variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") {
        if !path.starts_with('/') || path.parse::<Uri>().is_err() {
            return Err("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI is no path; write /PATH".into());
        }
        return Ok(None);
    }
    let token_file = variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE");
    if token_file.is_some() && variable("AWS_CONTAINER_CREDENTIALS_FULL_URI").is_some() {
        check_url("AWS_CONTAINER_CREDENTIALS_FULL_URI", variable)?;
        return Ok(token_file);
    }
    check_url("AWS_EC2_METADATA_SERVICE_ENDPOINT", variable)?;
    Ok(None)
}

fn check_url(name: &str, variable: Variables<'_>) -> Result<(), String> {
    let Some(url) = variable(name) else { return Ok(()) };
    if url.parse::<Uri>().is_ok_and(|uri| matches!(uri.scheme_str(), Some("http" | "https"))) {
        return Ok(());
    }
    Err(format!("{name} is no URL; write http://HOST:PORT or https://HOST:PORT"))
}

/// Refuses a token with control characters. An unreadable file is not an error here: the library
/// reports that itself, and does not need the file while its keys are valid.
fn check_token_file(path: &str) -> Result<(), String> {
    if read_text(path).is_ok_and(|token| token.contains(char::is_control)) {
        return Err(format!(
            "the token in {path} (AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE) has a line end or \
             another control character; remove it"
        ));
    }
    Ok(())
}

/// Reads the keys through `variable`, which looks in the environment or in the credentials file.
/// The file uses the names of the variables, in lower case.
fn keys(variable: Variables<'_>) -> Option<Result<Arc<AwsCredential>, String>> {
    let [key_id, secret_key, token] =
        ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"]
            .map(|name| variable(name).map(|value| check(name, value)));
    let (key_id, secret_key) = key_id.zip(secret_key)?;
    let token = token.transpose();
    Some(key_id.and_then(|key_id| {
        Ok(Arc::new(AwsCredential { key_id, secret_key: secret_key?, token: token? }))
    }))
}

/// Refuses a value with control characters, because the library panics on values that no HTTP
/// header can carry.
pub(super) fn check(name: &str, value: String) -> Result<String, String> {
    match value.contains(char::is_control) {
        true => Err(format!("its setting {name} has a control character")),
        false => Ok(value),
    }
}

fn read_text(path: &str) -> io::Result<String> {
    io::read_to_string(File::open(path)?.take(FILE_BYTES_MAX))
}

fn read(path: &str, profile: &str) -> Result<Arc<AwsCredential>, String> {
    let text = read_text(path)
        .map_err(|error| format!("cannot read the credentials in {path}: {error}"))?;
    keys(&|name| value_in(&text, profile, name)).unwrap_or_else(|| {
        Err(format!(
            "{path} has no aws_access_key_id and aws_secret_access_key below [{profile}]; add \
             them, or set AWS_PROFILE"
        ))
    })
}

fn value_in(text: &str, profile: &str, name: &str) -> Option<String> {
    let mut is_wanted = false;
    let mut found = None;
    for line in text.trim_start_matches('\u{feff}').lines().map(str::trim) {
        if let Some((section, _)) = line.strip_prefix('[').and_then(|it| it.split_once(']')) {
            is_wanted = section.trim().trim_start_matches("profile ") == profile;
        } else if let Some((key, value)) = line.split_once('=')
            && is_wanted
            && key.trim().eq_ignore_ascii_case(name)
        {
            // A comment may follow the value.
            found = value.split_whitespace().next().map(|it| it.trim_matches('"').to_owned());
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_keys_are_required() {
        let with = |names: &[&str]| {
            Credentials::find(&|name| names.contains(&name).then(|| "x".to_owned())).map(drop)
        };
        for names in [&[][..], &["AWS_ACCESS_KEY_ID"], &["AWS_ROLE_ARN", "AWS_SECRET_ACCESS_KEY"]] {
            assert!(with(names).unwrap_err().contains("?credentials=machine"));
        }
        assert_eq!(with(&["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"]), Ok(()));
        assert!(with(&["AWS_SHARED_CREDENTIALS_FILE"]).unwrap_err().contains("cannot read"));
    }

    #[test]
    fn file_has_a_section_for_each_profile() {
        let text = "\u{feff}[default]\r\nid=a\r\n# id=b\n[profile x] ; old\n ID = c== # d\n[y]\n";
        let ids = ["default", "x", "y", "z"].map(|profile| value_in(text, profile, "id"));
        assert_eq!(ids, [Some("a".into()), Some("c==".into()), None, None]);
    }
}
