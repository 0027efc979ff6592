//! Validates the flags about TLS.
//!
//! See etcd v3.7.1 `server/embed/config.go`, `server/embed/etcd.go`

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use super::join::{is_any, place_of};
use super::parse::CliError;
use super::settings::Settings;
use super::table::Flags;
use crate::address::{Address, Url, parse_urls};
use crate::tls::{Allowed, Derived, Holder, Pair, Protocol, Security, SelfMade, Source, Version};

/// Shortest lifetime of a certificate from the secret.
const LIFETIME_MIN: Duration = Duration::from_secs(10);

/// The certificates that are issued from the secret in `--secret-file`. Each is `None` if there is
/// no secret, or if a flag names a certificate file for that kind of connection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SecretCertificates {
    pub(crate) client: Option<Derived>,
    pub(crate) peer: Option<Derived>,
}

/// TLS settings of connections with clients and with other members.
pub(super) struct TlsSettings {
    pub(super) client: Security,
    pub(super) peer: Security,
    pub(super) from_secret: SecretCertificates,
    /// Warnings about settings that are valid, but may be mistakes.
    pub(super) remarks: Vec<String>,
}

/// The URLs that this member listens on.
#[derive(Default)]
pub(super) struct ListenUrls {
    pub(super) client: Vec<Url>,
    pub(super) client_http: Vec<Url>,
    pub(super) peer: Vec<Url>,
    pub(super) metrics: Vec<Url>,
}

/// Validates the flags about TLS.
pub(super) fn secure(
    flags: &Flags,
    data_dir: &Path,
    listen: &ListenUrls,
) -> Result<TlsSettings, CliError> {
    let client_urls = [listen.client.as_slice(), &listen.client_http].concat();
    let mut remarks = Vec::new();
    let protocol = protocol(flags, &mut remarks)?;
    let fixtures = data_dir.join("fixtures");
    let from_secret = from_secret(flags, listen)?;
    let of_clients = TlsFlags {
        flags: ["cert-file", "key-file", "client-cert-file", "client-key-file"],
        files: [&flags.cert_file, &flags.key_file, &flags.client_cert_file, &flags.client_key_file],
        trusted_ca: ("trusted-ca-file", &flags.trusted_ca_file),
        crl: ("client-crl-file", &flags.client_crl_file),
        auth: ("client-cert-auth", flags.client_cert_auth),
        auto: ("auto-tls", flags.auto_tls),
        urls: ("listen-client-urls", &client_urls),
        has_secret: from_secret.client.is_some(),
    };
    let of_peers = TlsFlags {
        flags: ["peer-cert-file", "peer-key-file", "peer-client-cert-file", "peer-client-key-file"],
        files: [
            &flags.peer_cert_file,
            &flags.peer_key_file,
            &flags.peer_client_cert_file,
            &flags.peer_client_key_file,
        ],
        trusted_ca: ("peer-trusted-ca-file", &flags.peer_trusted_ca_file),
        crl: ("peer-crl-file", &flags.peer_crl_file),
        auth: ("peer-client-cert-auth", flags.peer_client_cert_auth),
        auto: ("peer-auto-tls", flags.peer_auto_tls),
        urls: ("listen-peer-urls", &listen.peer),
        has_secret: from_secret.peer.is_some(),
    };
    let years = flags.self_signed_cert_validity;
    let mut client = of_clients.validate(&fixtures.join("client"), years, &mut remarks)?;
    let mut peer = of_peers.validate(&fixtures.join("peer"), years, &mut remarks)?;
    client.allowed =
        allowed("client", &flags.client_cert_allowed_cn, &flags.client_cert_allowed_hostname)?;
    peer.allowed = allowed("peer", &flags.peer_cert_allowed_cn, &flags.peer_cert_allowed_hostname)?;
    peer.checks_addresses = !flags.peer_skip_client_san_verification;
    client.protocol = protocol.clone();
    peer.protocol = protocol;
    if listen.metrics.iter().any(|url| url.is_secure)
        && !client.can_serve()
        && !of_clients.has_secret
    {
        return Err(CliError::settings(
            "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure \
             url; set both, or use http in --listen-metrics-urls",
        ));
    }
    remarks.extend(warn_of_open_peers(&listen.peer, &peer));
    Ok(TlsSettings { client, peer, from_secret, remarks })
}

fn from_secret(flags: &Flags, listen: &ListenUrls) -> Result<SecretCertificates, CliError> {
    let Some(secret) = source(("secret-file", &flags.secret_file)) else {
        return Ok(SecretCertificates::default());
    };
    let for_clients = flags.cert_file.is_empty();
    let for_peers = flags.peer_cert_file.is_empty();
    let need_peer_cert = [
        "peer-trusted-ca-file",
        "peer-client-cert-file",
        "peer-cert-allowed-cn",
        "peer-cert-allowed-hostname",
    ];
    let unusable_flag = need_peer_cert.into_iter().find(|flag| for_peers && flags.is_given(flag));
    let lifetime = flags.certificate_lifetime;
    let conflict = match unusable_flag {
        Some(flag) => {
            Some(format!("--{flag} needs --peer-cert-file; set that, or remove the flag"))
        }
        None if flags.auto_tls || flags.peer_auto_tls => {
            Some("--secret-file replaces --auto-tls and --peer-auto-tls; remove those".to_owned())
        }
        None if !for_clients && !for_peers => {
            Some("--cert-file and --peer-cert-file leave --secret-file unused; remove one".into())
        }
        None => (lifetime < LIFETIME_MIN)
            .then(|| format!("--certificate-lifetime is too short; set {LIFETIME_MIN:?} or more")),
    };
    conflict.map_or(Ok(()), |text| Err(CliError::settings(text)))?;
    let advertised = parse_urls(&flags.advertise_client_urls).unwrap_or_default();
    let urls = [&advertised, &listen.client, &listen.client_http, &listen.metrics];
    let mut hosts = BTreeSet::from_iter(list(&flags.certificate_hosts));
    if let Some(odd) =
        hosts.iter().find(|it| it.contains([':', '/']) && it.parse::<std::net::IpAddr>().is_err())
    {
        return Err(CliError::settings(format!(
            "invalid --certificate-hosts: {odd}; write a name or an address, without a port"
        )));
    }
    hosts.extend(urls.into_iter().flatten().filter_map(place_of).map(|(host, _)| host));
    hosts.extend(list("localhost,127.0.0.1,::1"));
    let hosts = hosts.iter().filter(|it| !is_any(it)).map(|it| it.trim_end_matches('.').to_owned());
    let derived = |holder| Derived { secret: secret.clone(), holder, lifetime };
    Ok(SecretCertificates {
        client: for_clients.then(|| derived(Holder::ClientPort(hosts.collect()))),
        peer: for_peers.then(|| derived(Holder::Member)),
    })
}

/// Warns of a peer port that other hosts can reach without a certificate: any client of it can act
/// as a member.
fn warn_of_open_peers(urls: &[Url], peer: &Security) -> Option<String> {
    let is_closed = |url: &Url| url.is_secure && peer.must_clients_prove();
    let is_open = |url: &&Url| !url.place.is_local() && !is_closed(url);
    let url = urls.iter().find(is_open)?;
    Some(format!(
        "the peer port {url} is open to the network without TLS client certificates: anyone who \
         reaches it can read and change all data; set --peer-cert-file, --peer-key-file, \
         --peer-trusted-ca-file and --peer-client-cert-auth with an https URL, or restrict access \
         to the other members"
    ))
}

/// Warns of the ports that other hosts reach without TLS. A peer port has its warning already.
pub(super) fn warn_of_ports_without_tls(mut settings: Settings) -> Settings {
    let without_tls = |lists: &[&Vec<Url>]| -> Vec<String> {
        let urls = lists.iter().copied().flatten();
        urls.filter(|url| !url.is_secure && !url.place.is_local()).map(Url::to_string).collect()
    };
    let clients = without_tls(&[&settings.listen_client, &settings.listen_client_http]);
    let metrics = without_tls(&[&settings.listen_metrics]);
    settings.security_remarks.extend(clients.iter().map(|url| {
        format!(
            "the client port {url} is open to the network without TLS: anyone who reaches it can \
             read and change all data, unless authentication is on; use an https URL with \
             --secret-file or --cert-file, or restrict access to it"
        )
    }));
    settings.security_remarks.extend(metrics.iter().map(|url| {
        format!(
            "the metrics port {url} is open to the network without TLS; use an https URL, or \
             restrict access to it"
        )
    }));
    let peers = without_tls(&[&settings.listen_peer]);
    settings.autopilot.urls_without_tls = [clients, peers, metrics].concat();
    settings
}

/// Warns of a client port that looks protected because it has `--cert-file`, but requires no client
/// certificates.
pub(super) fn warn_of_open_clients(mut settings: Settings) -> Settings {
    let security = &settings.client_security;
    if security.pair.is_none() || security.must_clients_prove() {
        return settings;
    }
    // Without `--cert-file`, the secret would require client certificates even on a local port. So
    // with a secret, local ports get the warning too.
    let has_secret = settings.from_secret.peer.is_some();
    let mut urls = settings.listen_client.iter().chain(&settings.listen_client_http);
    let Some(url) = urls.find(|url| has_secret || !url.place.is_local()) else { return settings };
    let (cause, authority) = match has_secret {
        true => ("replaces the secret there", "the ca.crt of `quorate secret issue`"),
        false => ("only encrypts", "the clients' authority"),
    };
    settings.security_remarks.push(format!(
        "the client port {url} is open to everybody: --cert-file {cause}, so clients without a \
         certificate can read and change all data, unless authentication is on; set \
         --client-cert-auth, and --trusted-ca-file to {authority}"
    ));
    settings.autopilot.is_open_to_all = true;
    settings
}

/// Validates flags about client connections only, for commands that have no peers. Returns the
/// warnings too.
pub fn secure_clients(
    set: impl FnOnce(&mut Flags),
    data_dir: &Path,
    url: &Url,
) -> Result<(Security, Vec<String>), CliError> {
    let mut flags = Flags::default();
    set(&mut flags);
    let listen = ListenUrls { client: vec![url.clone()], ..ListenUrls::default() };
    let secured = secure(&flags, data_dir, &listen)?;
    Ok((secured.client, secured.remarks))
}

/// The flags for connections with clients, or for those with members.
struct TlsFlags<'a> {
    /// Names of the flags for certificate and key, first as a server, then as a client.
    flags: [&'static str; 4],
    files: [&'a str; 4],
    trusted_ca: (&'static str, &'a str),
    crl: (&'static str, &'a str),
    auth: (&'static str, bool),
    auto: (&'static str, bool),
    urls: (&'static str, &'a [Url]),
    /// Whether its certificate comes from the secret.
    has_secret: bool,
}

impl TlsFlags<'_> {
    fn validate(
        &self,
        fixtures: &Path,
        validity_years: u32,
        remarks: &mut Vec<String>,
    ) -> Result<Security, CliError> {
        let security = Security {
            pair: self.pair(0)?,
            client_pair: self.pair(2)?,
            self_made: None,
            trusted_ca: source(self.trusted_ca),
            crl: source(self.crl),
            asks_clients: self.auth.1,
            ..Security::default()
        };
        let security = self.with_self_made(security, fixtures, validity_years, remarks)?;
        self.check_urls(&security, remarks)?;
        Ok(Security { asks_clients: security.asks_clients || self.has_secret, ..security })
    }

    /// Returns the certificate and key at positions `at` and `at + 1` of `flags` and `files`: 0 for
    /// the server's pair, and 2 for the client's.
    fn pair(&self, at: usize) -> Result<Option<Pair>, CliError> {
        let cert_flag = self.flags[at];
        let key_flag = self.flags[at + 1];
        let cert = source((cert_flag, self.files[at]));
        match (cert, source((key_flag, self.files[at + 1]))) {
            (Some(cert), Some(key)) => Ok(Some(Pair { cert, key })),
            (None, None) => Ok(None),
            (cert, _) => Err(CliError::settings(format!(
                "--{cert_flag} and --{key_flag} need each other; set --{} too",
                if cert.is_none() { cert_flag } else { key_flag }
            ))),
        }
    }

    /// Adds a generated certificate if the flags ask for one. A given certificate wins.
    fn with_self_made(
        &self,
        security: Security,
        fixtures: &Path,
        validity_years: u32,
        remarks: &mut Vec<String>,
    ) -> Result<Security, CliError> {
        let (flag, is_wanted) = self.auto;
        if !is_wanted {
            return Ok(security);
        }
        if security.pair.is_some() {
            remarks.push(format!("--{flag} is ignored: --{} is set", self.flags[0]));
            return Ok(security);
        }
        if security.asks_clients || security.trusted_ca.is_some() {
            return Err(CliError::settings(format!(
                "--{flag} cannot be combined with --{} or --{}, because it disables client \
                 certificates; set --{} and --{} instead",
                self.auth.0, self.trusted_ca.0, self.flags[0], self.flags[1]
            )));
        }
        if validity_years == 0 {
            return Err(CliError::settings(
                "--self-signed-cert-validity is 0; set 1 or more years",
            ));
        }
        let host = |url: &Url| match &url.place {
            Address::Port { host, .. } if !host.is_empty() => host.clone(),
            _ => "localhost".to_owned(),
        };
        let mut hosts: Vec<String> = self.urls.1.iter().map(host).collect();
        hosts.sort();
        hosts.dedup();
        let dir = fixtures.to_owned();
        Ok(Security { self_made: Some(SelfMade { flag, dir, hosts, validity_years }), ..security })
    }

    fn check_urls(&self, security: &Security, remarks: &mut Vec<String>) -> Result<(), CliError> {
        let (flag, urls) = self.urls;
        let can_serve = security.can_serve() || self.has_secret;
        for url in urls {
            if url.is_secure && !can_serve {
                return Err(CliError::settings(format!(
                    "{url} in --{flag} uses TLS, which needs a certificate; set --{} and --{}, or \
                     --{}",
                    self.flags[0], self.flags[1], self.auto.0
                )));
            }
            if !url.is_secure && can_serve {
                remarks.push(format!(
                    "{url} in --{flag} is served without TLS, although a certificate is set; write \
                     https or unixs to use it"
                ));
            }
            if !url.is_secure && security.asks_clients {
                remarks.push(format!(
                    "{url} in --{flag} is served without TLS, so --{} does not apply to it",
                    self.auth.0
                ));
            }
        }
        Ok(())
    }
}

fn source((flag, path): (&'static str, &str)) -> Option<Source> {
    (!path.is_empty()).then(|| Source::new(flag, path))
}

pub(super) fn list(words: &str) -> Vec<String> {
    words.split(',').map(str::trim).filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

/// The certificates that `--{side}-cert-allowed-cn` and `--{side}-cert-allowed-hostname` accept.
fn allowed(side: &str, common_names: &str, hostnames: &str) -> Result<Allowed, CliError> {
    match (list(common_names), list(hostnames)) {
        (names, hostnames) if names.is_empty() && hostnames.is_empty() => Ok(Allowed::Anyone),
        (names, hostnames) if names.is_empty() => Ok(Allowed::Hostnames(hostnames)),
        (names, hostnames) if hostnames.is_empty() => Ok(Allowed::CommonNames(names)),
        _ => Err(CliError::settings(format!(
            "--{side}-cert-allowed-cn and --{side}-cert-allowed-hostname exclude each other; set \
             one of them"
        ))),
    }
}

fn protocol(flags: &Flags, remarks: &mut Vec<String>) -> Result<Protocol, CliError> {
    let min = version("tls-min-version", &flags.tls_min_version)?.unwrap_or(Version::Tls12);
    let max = version("tls-max-version", &flags.tls_max_version)?.unwrap_or(Version::Tls13);
    if min > max {
        return Err(CliError::settings(format!(
            "--tls-min-version {} is above --tls-max-version {}; swap them, or set one only",
            flags.tls_min_version, flags.tls_max_version
        )));
    }
    let (suites, unsupported) = Protocol::parse_suites(&flags.cipher_suites).map_err(|name| {
        CliError::settings(format!(
            "unknown cipher suite {name:?} in --cipher-suites; write names such as \
             TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"
        ))
    })?;
    let is_given = !(suites.is_empty() && unsupported.is_empty());
    if is_given && min == Version::Tls13 {
        return Err(CliError::settings(
            "--cipher-suites applies to TLS1.2, and only TLS1.3 is enabled; remove the flag",
        ));
    }
    let protocol = Protocol { min, max, suites: is_given.then_some(suites) };
    if !protocol.speaks_12() && max == Version::Tls12 {
        return Err(CliError::settings(format!(
            "no suite in --cipher-suites {} is supported; add one with ECDHE and GCM or CHACHA20, \
             such as TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
            flags.cipher_suites
        )));
    }
    if !unsupported.is_empty() {
        remarks.push(format!(
            "--cipher-suites: only suites with ECDHE and GCM or CHACHA20 are supported; ignored: \
             {}",
            unsupported.join(",")
        ));
    }
    Ok(protocol)
}

fn version(flag: &str, word: &str) -> Result<Option<Version>, CliError> {
    if word.is_empty() {
        return Ok(None);
    }
    Version::parse(word).map(Some).ok_or_else(|| {
        CliError::settings(format!(
            "unknown TLS version {word:?} in --{flag}; set TLS1.2 or TLS1.3"
        ))
    })
}
