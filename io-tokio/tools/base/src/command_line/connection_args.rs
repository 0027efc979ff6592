//! Flags about endpoints, TLS and credentials, declared once for all tools that connect to servers.
//!
//! ```text
//! --endpoints=a:2379,b:2379 --cacert=ca.pem --user=root:secret
//!   └─ endpoints()            └─ way()        └─ identity()
//! ```

use std::time::Duration;

use clap::Args;
use quorate_io_tokio::client::connector::{Connector, Secure};
use quorate_io_tokio::client::{ClientIdentity, Limits};
use quorate_io_tokio::srv;
use quorate_io_tokio::transport::DialTimeouts;

use super::Failure;
use super::flags::duration;

/// Endpoints, connection settings and credentials.
#[derive(Args, Clone, Debug)]
pub struct ConnectionArgs {
    /// servers to connect to, separated by commas
    #[arg(long, global = true, value_delimiter = ',', action = clap::ArgAction::Append,
        default_value = "127.0.0.1:2379")]
    pub endpoints: Vec<String>,
    /// time limit of connecting
    #[arg(long, global = true, default_value = "2s", value_parser = duration)]
    pub(crate) dial_timeout: Duration,
    /// idle time after which a keep-alive ping is sent
    #[arg(long, global = true, default_value = "2s", value_parser = duration)]
    pub(crate) keepalive_time: Duration,
    /// time limit of a ping's answer
    #[arg(long, global = true, default_value = "6s", value_parser = duration)]
    pub(crate) keepalive_timeout: Duration,
    /// maximum size of a request, in bytes (2 MiB if 0)
    #[arg(long, global = true, default_value_t = 0)]
    pub(crate) max_request_bytes: i64,
    /// maximum size of an answer, in bytes (2 GiB if 0)
    #[arg(long, global = true, default_value_t = 0)]
    pub(crate) max_recv_bytes: i64,
    /// connect without TLS, unless an https endpoint or another flag asks for it
    #[arg(long, global = true, default_value_t = true)]
    pub(crate) insecure_transport: bool,
    /// accept servers without TLS from --discovery-srv
    #[arg(long, global = true, default_value_t = true)]
    pub(crate) insecure_discovery: bool,
    /// do not verify the server's certificate (only for tests)
    #[arg(long, global = true)]
    pub(crate) insecure_skip_tls_verify: bool,
    /// file of the client certificate
    #[arg(long, global = true, default_value = "")]
    pub(crate) cert: String,
    /// file of the client's private key
    #[arg(long, global = true, default_value = "")]
    pub(crate) key: String,
    /// file of CA certificates that verify the servers
    #[arg(long, global = true, default_value = "")]
    pub(crate) cacert: String,
    /// the cluster's secret file, instead of --cacert, --cert and --key; acts as the user root
    #[arg(long, global = true, default_value = "")]
    pub(crate) secret_file: String,
    /// auth token, instead of --user and --password
    #[arg(long, global = true, default_value = "")]
    pub(crate) auth_jwt_token: String,
    /// user name, or name:password; prompts for a missing password
    #[arg(long, global = true, default_value = "")]
    pub(crate) user: String,
    /// password, if --user has none
    #[arg(long, global = true, default_value = "")]
    pub(crate) password: String,
    /// domain whose SRV records name the servers
    #[arg(short = 'd', long, global = true, default_value = "")]
    pub(crate) discovery_srv: String,
    /// suffix of the SRV service names, for a domain with several clusters
    #[arg(long, global = true, default_value = "")]
    pub(crate) discovery_srv_name: String,
}

impl ConnectionArgs {
    /// Returns the endpoints: those of the domain if one is given, else those of `--endpoints`.
    pub(crate) async fn endpoints(&self) -> Result<Vec<String>, Failure> {
        let Self { discovery_srv, discovery_srv_name, insecure_discovery, .. } = self;
        if discovery_srv.is_empty() {
            return Ok(self.endpoints.clone());
        }
        let found = srv::clients(discovery_srv, discovery_srv_name).await.map_err(Failure::new)?;
        let urls = found.into_iter().map(|target| target.url);
        let (secure, insecure): (Vec<_>, Vec<_>) =
            urls.partition(|url| *insecure_discovery || url.is_secure);
        for url in insecure {
            eprintln!("ignoring discovered insecure endpoint \"{url}\"");
        }
        Ok(match secure.as_slice() {
            [] => self.endpoints.clone(),
            found => found.iter().map(ToString::to_string).collect(),
        })
    }

    /// Builds a connector from the flags.
    pub fn connector(&self) -> Result<Connector, Failure> {
        if !self.secret_file.is_empty() {
            if [&self.cacert, &self.cert, &self.key].iter().any(|file| !file.is_empty()) {
                let text = "--secret-file or ETCDCTL_SECRET_FILE excludes --cacert, --cert and \
                            --key; unset one kind";
                return Err(Failure::usage(text));
            }
            return Connector::with_secret(&self.secret_file, self.timeouts())
                .map_err(Failure::usage);
        }
        let given = self.clone();
        self.connector_secured(&Secure {
            cert: given.cert,
            key: given.key,
            cacert: given.cacert,
            // Without trust in DNS, the certificate must name the domain.
            server_name: if given.insecure_discovery { String::new() } else { given.discovery_srv },
            insecure_transport: given.insecure_transport,
            insecure_skip_tls_verify: given.insecure_skip_tls_verify,
        })
    }

    /// Builds a connector with other TLS settings and the same time limits.
    pub fn connector_secured(&self, secure: &Secure) -> Result<Connector, Failure> {
        Connector::new(secure, self.timeouts()).map_err(Failure::usage)
    }

    const fn timeouts(&self) -> DialTimeouts {
        DialTimeouts::of_client(self.dial_timeout, self.keepalive_time, self.keepalive_timeout)
    }

    /// Size limits of requests and answers.
    pub fn limits(&self) -> Limits {
        let usual = Limits::new(self.dial_timeout);
        let or = |given: i64, usual| {
            usize::try_from(given).ok().filter(|given| *given > 0).unwrap_or(usual)
        };
        Limits {
            request_bytes_max: or(self.max_request_bytes, usual.request_bytes_max),
            answer_bytes_max: or(self.max_recv_bytes, usual.answer_bytes_max),
            ..usual
        }
    }

    /// Returns the credentials, and prompts for a missing password.
    pub(crate) fn identity(&self) -> Result<Option<ClientIdentity>, Failure> {
        match self.auth_jwt_token.as_str() {
            "" => ask_identity(&self.user, &self.password, "Password: "),
            token => Ok(Some(ClientIdentity::Token(token.to_owned()))),
        }
    }
}

/// Returns the credentials of `name` or `name:password`, none if either is empty. Prompts for a
/// missing password.
pub fn ask_identity(
    user: &str,
    password: &str,
    prompt: &str,
) -> Result<Option<ClientIdentity>, Failure> {
    if user.is_empty() {
        return Ok(None);
    }
    let (name, password) = match user.split_once(':') {
        _ if !password.is_empty() => (user, password.to_owned()),
        Some((name, password)) => (name, password.to_owned()),
        None => {
            let typed = rpassword::prompt_password(prompt);
            (user, typed.map_err(|error| Failure::new(error.to_string()))?)
        }
    };
    let is_whole = !name.is_empty() && !password.is_empty();
    Ok(is_whole.then(|| ClientIdentity::Password { name: name.to_owned(), password }))
}
