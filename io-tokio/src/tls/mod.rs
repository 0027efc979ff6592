//! TLS: settings from files, kept up to date, and verification of certificates.
//!
//! ```text
//! files ──read again when they change──> Material: server settings, client settings
//!                                            |
//!   handshake ── Keyring::fresh ─────────────'     chain ──> Verifier: trusted? revoked? allowed?
//! ```
//!
//! With `--secret-file`, there are no such files. All processes derive the same certificate
//! authority from that shared secret, and each issues its own certificate: see the modules `secret`
//! and `authority`.
//!
//! Invariants
//! - Before a handshake, the files are checked for changes, at most once in [`LOOK_INTERVAL`].
//!   Other handshakes wait for that check for at most a second. Open connections stay open.
//! - Changed files that cannot be used have no effect but an error in the log; the previous ones
//!   stay in use.
//! - No session is resumed, so every connection is verified by the rules at its start.
//! - Every error names the flag or the certificate at fault, and what to do.
//!
//! Deliberately absent: several certificates selected by server name (etcd has one), OCSP,
//! renegotiation, TLS before 1.2.
//!
//! See etcd v3.7.1 `client/pkg/transport/listener.go`, `listener_tls.go`,
//! `client/pkg/tlsutil/`, and Go's `crypto/x509` where etcd relies on it

mod authority;
mod expiry;
mod issuer;
mod keyring;
mod material;
mod names;
mod protocol;
mod reason;
mod secret;
mod self_signed;
mod shown_secret;
mod verifier;

use std::fmt;
use std::path::{Path, PathBuf};

pub(crate) use authority::{Derived, Holder};
pub(crate) use expiry::CertificateUse;
pub use keyring::{Keyring, LOOK_INTERVAL};
pub use material::Material;
pub use names::{check_address, common_name, common_name_in};
pub use protocol::{Protocol, Version};
#[cfg(feature = "internal")]
pub(crate) use reason::blames_other_secret;
pub use reason::explain;
pub(crate) use reason::is_plain_text;
pub use secret::{IssuedFiles, SecretFile};
pub use self_signed::SelfMade;
pub(crate) use shown_secret::with_shown_secret;

/// A file, and the flag that named it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// The flag, without dashes.
    pub flag: &'static str,
    /// The file's path.
    pub path: PathBuf,
}

impl Source {
    /// The file named by that flag.
    pub fn new(flag: &'static str, path: impl AsRef<Path>) -> Self {
        Self { flag, path: path.as_ref().to_owned() }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "--{} {}", self.flag, self.path.display())
    }
}

/// A certificate and its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pair {
    /// The certificate, followed by intermediate ones.
    pub cert: Source,
    /// Its private key.
    pub key: Source,
}

/// Restricts which of the trusted certificates are accepted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Allowed {
    /// All of them.
    #[default]
    Anyone,
    /// Certificates with one of these common names.
    CommonNames(Vec<String>),
    /// Certificates valid for one of these host names or addresses.
    Hostnames(Vec<String>),
}

/// TLS settings for one kind of connections, clients' or peers'.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Security {
    /// The server certificate; also the client certificate if there is no other.
    pub pair: Option<Pair>,
    /// The client certificate, for connections to others.
    pub client_pair: Option<Pair>,
    /// A self-signed certificate that the member creates.
    pub self_made: Option<SelfMade>,
    /// Trusted authorities; the system's if none are named.
    pub trusted_ca: Option<Source>,
    /// The revocation list.
    pub crl: Option<Source>,
    /// Whether certificates are accepted unverified.
    pub is_blind: bool,
    /// Whether clients must have a certificate, even if no authorities are named.
    pub asks_clients: bool,
    /// Further restrictions on certificates.
    pub allowed: Allowed,
    /// Whether a client's address must match the hosts in its certificate.
    pub checks_addresses: bool,
    /// TLS versions and cipher suites.
    pub protocol: Protocol,
}

impl Security {
    /// Whether there is a server certificate.
    pub const fn can_serve(&self) -> bool {
        self.pair.is_some() || self.self_made.is_some()
    }

    /// Whether clients must have a certificate. As in etcd, naming authorities requires it as well.
    /// With a self-signed certificate, nobody is verified, so no certificate is required.
    pub const fn must_clients_prove(&self) -> bool {
        self.self_made.is_none() && (self.asks_clients || self.trusted_ca.is_some())
    }
}

#[cfg(test)]
mod tests;
