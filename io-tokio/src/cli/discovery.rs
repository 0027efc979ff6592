//! Flags that say where a new cluster's members are looked up.
//!
//! See etcd v3.7.1 `server/embed/config.go`, `server/etcdserver/api/v3discovery/`

use std::time::Duration;

use super::parse::CliError;
use super::table::Flags;
use crate::client::connector::Secure;

/// A discovery service, where the members of a new cluster find each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Discovery {
    /// The cluster's name in the service.
    pub token: String,
    /// The service's endpoints.
    pub endpoints: Vec<String>,
    /// TLS settings for connections to it.
    pub secure: Secure,
    /// User name and password for the service.
    pub user: Option<(String, String)>,
    /// Time limit of connecting.
    pub dial_timeout: Duration,
    /// Time limit of each request.
    pub request_timeout: Duration,
    /// Interval of keep-alive pings.
    pub keepalive_time: Duration,
    /// Time limit of a ping's answer.
    pub keepalive_timeout: Duration,
}

/// The SRV records that name the members of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SrvNames {
    /// The domain.
    pub domain: String,
    /// Suffix of the service names, for a domain with several clusters.
    pub service_name: String,
}

/// Refuses more than one source for the initial members.
pub(super) fn check_one_source(flags: &Flags) -> Result<(), CliError> {
    let sources = [
        // Of these three flags, only `--initial-cluster` has a default that is not empty. That
        // default must not count as a source.
        flags.is_given("initial-cluster") && !flags.initial_cluster.is_empty(),
        !flags.discovery_srv.is_empty(),
        !flags.discovery_endpoints.is_empty(),
    ];
    if sources.into_iter().filter(|is_set| *is_set).count() > 1 {
        return Err(CliError::settings(
            "the initial members are given more than once; keep one of --initial-cluster, \
             --discovery-endpoints and --discovery-srv",
        ));
    }
    Ok(())
}

/// Reads the flags about DNS discovery.
pub(super) fn srv_names(flags: &Flags) -> Option<SrvNames> {
    (!flags.discovery_srv.is_empty()).then(|| SrvNames {
        domain: flags.discovery_srv.clone(),
        service_name: flags.discovery_srv_name.clone(),
    })
}

/// Validates the flags about a discovery service.
pub(super) fn discovery(flags: &Flags) -> Result<Option<Discovery>, CliError> {
    let token = &flags.discovery_token;
    let endpoints = &flags.discovery_endpoints;
    if token.is_empty() && endpoints.is_empty() {
        return Ok(None);
    }
    if token.is_empty() || endpoints.is_empty() {
        return Err(CliError::settings(
            "--discovery-token and --discovery-endpoints need each other; set both",
        ));
    }
    if flags.initial_cluster_state == "existing" {
        return Err(CliError::settings(
            "--discovery-endpoints cannot be used to join an existing cluster; set \
             --initial-cluster instead",
        ));
    }
    let endpoints: Vec<String> = endpoints.split(',').map(|text| text.trim().to_owned()).collect();
    if endpoints.iter().any(String::is_empty) {
        return Err(CliError::settings(
            "--discovery-endpoints has an empty endpoint; write host:port,host:port",
        ));
    }
    Ok(Some(Discovery {
        token: token.clone(),
        endpoints,
        secure: Secure {
            cert: flags.discovery_cert.clone(),
            key: flags.discovery_key.clone(),
            cacert: flags.discovery_cacert.clone(),
            insecure_transport: flags.discovery_insecure_transport,
            insecure_skip_tls_verify: flags.discovery_insecure_skip_tls_verify,
            ..Secure::default()
        },
        user: user(flags)?,
        dial_timeout: flags.discovery_dial_timeout,
        request_timeout: flags.discovery_request_timeout,
        keepalive_time: flags.discovery_keepalive_time,
        keepalive_timeout: flags.discovery_keepalive_timeout,
    }))
}

/// Returns the user name and the password, which is `--discovery-password` or else the part of
/// `--discovery-user` after a colon. A password is required, because a server cannot prompt for
/// one.
fn user(flags: &Flags) -> Result<Option<(String, String)>, CliError> {
    let user = &flags.discovery_user;
    let password = &flags.discovery_password;
    if user.is_empty() {
        return Ok(None);
    }
    let (name, password) = match user.split_once(':') {
        Some((name, after)) if password.is_empty() => (name, after),
        _ => (user.as_str(), password.as_str()),
    };
    if password.is_empty() {
        return Err(CliError::settings(format!(
            "--discovery-user {name} has no password; set --discovery-password"
        )));
    }
    Ok(Some((name.to_owned(), password.to_owned())))
}
