//! The health checks.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use http::Uri;
use quorate_io_tokio::address::Url;
use quorate_io_tokio::client::internal::open_socket;
use quorate_io_tokio::tls::{Keyring, Security, Source};
use quorate_io_tokio::transport::Dialer;
use quorate_proto::health::HealthCheckRequest;
use quorate_proto::health::health_check_response::ServingStatus;
use quorate_proto::health::health_client::HealthClient;

use crate::client::format_status;
use crate::registry::shell;
use crate::registry::state::Address;

const FORMS: &str = "write tcp, grpc, /PATH, cmd:COMMAND, or a URL that begins with http://, \
                     https://, tcp://, grpc:// or grpcs://";

/// One check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Check {
    /// A GET is answered with 200 to 399.
    Http { server: Url, path: String },
    /// A connection is accepted.
    Tcp(Url),
    /// gRPC's health service says that this service, or the whole server, is serving.
    Grpc { server: Url, service: String },
    /// A command line exits with 0.
    Command(String),
}

impl Check {
    /// Parses a check. The short forms concern the instance's own address.
    pub(super) fn parse(text: &str, own: &Address) -> Result<Self, String> {
        if let Some(line) = text.strip_prefix("cmd:").filter(|line| !line.trim().is_empty()) {
            return Ok(Self::Command(line.to_owned()));
        }
        let url = match text {
            "http" | "https" | "tcp" | "grpc" | "grpcs" => format!("{text}://{own}"),
            _ if text.starts_with('/') => format!("http://{own}{text}"),
            _ => text.to_owned(),
        };
        let uri: Uri = url.parse().map_err(|_| FORMS)?;
        let (scheme, mut address) =
            Address::of_url(&url).map_err(|why| format!("{why}; {FORMS}"))?;
        if uri.authority().is_some_and(|it| it.as_str().contains('@')) {
            return Err("a check sends no password; use cmd: with curl for that".into());
        }
        let scheme = scheme.to_ascii_lowercase();
        address.port = match (address.port, &scheme[..]) {
            (0, "http") => 80,
            (0, "https") => 443,
            (0, _) => return Err("it needs a port".into()),
            (port, _) => port,
        };
        let server = Url::http(address.host.to_string(), address.port);
        let server = Url { is_secure: scheme.ends_with('s'), ..server };
        let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        Ok(match &scheme[..] {
            "http" | "https" => Self::Http { server, path: format!("{}{query}", uri.path()) },
            "grpc" | "grpcs" => Self::Grpc { server, service: uri.path().trim_matches('/').into() },
            "tcp" => Self::Tcp(server),
            _ => return Err(FORMS.into()),
        })
    }

    /// Runs it once, on a new connection. The error says why it failed.
    pub(super) async fn run(&self, dialer: &Dialer, within: Duration) -> Result<(), String> {
        let run = async {
            match self {
                Self::Http { server, path } => match dialer.status(server, path).await? {
                    status if status.is_success() || status.is_redirection() => Ok(()),
                    status => Err(format!("the status is {status}")),
                },
                Self::Tcp(server) => {
                    open_socket(&server.place).await.map(drop).map_err(|error| error.to_string())
                }
                Self::Grpc { server, service } => {
                    let channel = dialer.channel(&server.to_string()).await;
                    let mut client = HealthClient::new(channel.map_err(|it| it.to_string())?);
                    let answer =
                        client.check(HealthCheckRequest { service: service.clone() }).await;
                    match answer.map_err(|status| format_status(&status))?.into_inner().status() {
                        ServingStatus::Serving => Ok(()),
                        status => Err(format!("the status is {}", status.as_str_name())),
                    }
                }
                Self::Command(line) => shell::run(line, &[], within).await,
            }
        };
        let late = |_| Err(format!("no answer within {within:?}"));
        tokio::time::timeout(within, run).await.unwrap_or_else(late)
    }
}

/// Creates the dialer of checks, which trusts the CAs in this file, or else the system's.
pub(super) fn dialer(cacert: Option<&Path>, is_blind: bool) -> Result<Dialer, String> {
    let trusted_ca = cacert.map(|path| Source::new("check-cacert", path));
    let keyring = Keyring::open("check", Security { trusted_ca, is_blind, ..Security::default() })?;
    Ok(Dialer::new(Arc::new(keyring)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_have_short_and_long_forms() {
        let parse = |text| Check::parse(text, &"[2001:db8::7]:8080".parse().unwrap());
        let url = |text| Url::parse(text).unwrap();
        let http = |server, path: &str| Ok(Check::Http { server: url(server), path: path.into() });
        assert_eq!(parse("/up?all=1"), http("http://[2001:db8::7]:8080", "/up?all=1"));
        assert_eq!(parse("HTTPS://a.test"), http("https://a.test:443", "/"));
        assert_eq!(parse("tcp"), Ok(Check::Tcp(url("http://[2001:db8::7]:8080"))));
        let server = url("https://a.test:9");
        let service = "a.B".into();
        assert_eq!(parse("grpcs://a.test:9/a.B"), Ok(Check::Grpc { server, service }));
        assert_eq!(parse("cmd:test -e up"), Ok(Check::Command("test -e up".into())));
        for text in ["", "cmd:", "test -e up", "a.test:80", "udp://a:1", "tcp://a", "http://u:p@a"]
        {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
