//! Verifies certificates by the same chains, names and revocation lists as Go and etcd.
//!
//! ```text
//! certificate chain ──> is it one of the trusted certificates? ──> valid now, for this purpose
//!                  '──> else it must lead to a trusted one (webpki), by issuers that may issue
//!                  ──> no certificate revoked ──> name allowed ──> accepted
//! ```
//!
//! Beside those in `issuer.rs`, two rules are Go's and not webpki's. A certificate that is itself
//! among the trusted ones is accepted, even if it is a CA certificate: small clusters use one
//! certificate for everything. And a certificate for any purpose (`anyExtendedKeyUsage`) is
//! accepted for each.
//!
//! See Go's `crypto/x509/verify.go`; etcd v3.7.1 `client/pkg/transport/listener_tls.go`
//! (checkCRL: only serial numbers count, whatever the issuer and age of the list)

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::crypto::{
    WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore,
    SignatureScheme,
};
use webpki::{EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeIdIter, KeyUsage, VerifiedPath};
use x509_parser::prelude::{ASN1Time, FromDer as _, X509Certificate};

use super::Allowed;
use super::issuer::{check_extensions, check_issuer};
use super::names::{common_name, serial_of};

/// The certificate cannot be decoded.
const BAD_ENCODING: CertificateError = CertificateError::BadEncoding;

/// The purpose of a certificate in a handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// It identifies a server.
    Server,
    /// It identifies a client.
    Client,
}

/// The OID of `anyExtendedKeyUsage`.
const ANY_PURPOSE: [usize; 5] = [2, 5, 29, 37, 0];

impl Purpose {
    const fn number(self) -> &'static [usize] {
        match self {
            Self::Server => KeyUsage::SERVER_AUTH_REPR,
            Self::Client => KeyUsage::CLIENT_AUTH_REPR,
        }
    }

    const fn usage(self) -> KeyUsage {
        match self {
            Self::Server => KeyUsage::server_auth(),
            Self::Client => KeyUsage::client_auth(),
        }
    }
}

impl ExtendedKeyUsageValidator for Purpose {
    fn validate(&self, purposes: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        let mut present = Vec::new();
        for purpose in purposes {
            present.push(purpose?.to_decoded_oid());
        }
        let fits = |one: &Vec<usize>| one == self.number() || *one == ANY_PURPOSE;
        if present.is_empty() || present.iter().any(fits) {
            return Ok(());
        }
        let required = self.usage();
        Err(webpki::Error::RequiredEkuNotFoundContext(webpki::RequiredEkuNotFoundContext {
            required,
            present,
        }))
    }
}

/// Trusted certificates.
#[derive(Debug)]
pub(super) struct TrustedCertificates {
    pub(super) certs: Vec<CertificateDer<'static>>,
    /// The same certificates as webpki's trust anchors, in the same order.
    roots: RootCertStore,
}

impl TrustedCertificates {
    pub(super) fn empty() -> Self {
        Self { certs: Vec::new(), roots: RootCertStore::empty() }
    }

    pub(super) fn add(&mut self, cert: CertificateDer<'static>) -> Result<(), Error> {
        self.roots.add(cert.clone())?;
        self.certs.push(cert);
        Ok(())
    }

    pub(super) fn subjects(&self) -> Vec<DistinguishedName> {
        self.roots.subjects()
    }

    /// Applies the checks that webpki omits to a certificate path. Several trusted certificates may
    /// match the path's trust anchor, such as an expired one and its renewal; one that passes is
    /// enough.
    fn check_path(
        &self,
        path: &VerifiedPath<'_>,
        now: UnixTime,
        purpose: Purpose,
    ) -> Result<(), CertificateError> {
        let mut intermediates = 0;
        for cert in path.intermediate_certificates() {
            check_issuer(&parse(&cert.der())?, intermediates)?;
            intermediates += 1;
        }
        let check = |cert: &CertificateDer<'_>| {
            let cert = parse(cert)?;
            check_issuer(&cert, intermediates)?;
            check_trusted(&cert, now, purpose)
        };
        let all = self.certs.iter().zip(&self.roots.roots);
        let checked = all.filter(|(_, root)| *root == path.anchor()).map(|(cert, _)| check(cert));
        checked.reduce(Result::or).unwrap_or(Err(CertificateError::UnknownIssuer))
    }
}

/// Verifies the certificates of the other side.
#[derive(Debug)]
pub(super) struct Verifier {
    /// Whether every certificate is accepted.
    pub(super) is_blind: bool,
    /// Whether a server's certificate must name its host. With `--secret-file` it need not, because
    /// only holders of the secret can issue a trusted certificate.
    pub(super) checks_host: bool,
    /// The trusted certificates; `None` for those of the operating system.
    pub(super) trusted: Option<TrustedCertificates>,
    pub(super) hints: Vec<DistinguishedName>,
    /// Revoked serial numbers, without leading zeros.
    pub(super) revoked: BTreeSet<Vec<u8>>,
    pub(super) allowed: Allowed,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    fn verify_chain(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
        purpose: Purpose,
    ) -> Result<(), Error> {
        if self.is_blind {
            return Ok(());
        }
        if self.trusted().certs.contains(leaf) {
            check_trusted(&parse(leaf)?, now, purpose)?;
        } else {
            self.check_chain(leaf, issuers, now, purpose)?;
        }
        for shown in std::iter::once(leaf).chain(issuers) {
            if !self.revoked.is_empty() && self.revoked.contains(serial_of(shown)?) {
                return Err(CertificateError::Revoked.into());
            }
        }
        self.check_allowed(leaf)
    }

    fn check_chain(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
        purpose: Purpose,
    ) -> Result<(), Error> {
        let trusted = self.trusted();
        let refused = Cell::new(None);
        // After a refusal, webpki looks for another path.
        let check = |path: &VerifiedPath<'_>| {
            trusted.check_path(path, now, purpose).map_err(|why| {
                refused.set(Some(why));
                webpki::Error::UnknownIssuer
            })
        };
        let cert = EndEntityCert::try_from(leaf).map_err(refusal)?;
        let all = self.algorithms.all;
        let roots = &trusted.roots.roots;
        let path = cert.verify_for_usage(all, roots, issuers, now, purpose, None, Some(&check));
        path.map(drop).map_err(|error| refused.take().map_or_else(|| refusal(error), Error::from))
    }

    fn trusted(&self) -> &TrustedCertificates {
        static SYSTEMS: OnceLock<TrustedCertificates> = OnceLock::new();
        let load = || {
            let mut trusted = TrustedCertificates::empty();
            for cert in rustls_native_certs::load_native_certs().certs {
                // Certificates that cannot be read are skipped, as usual for the system's.
                let _ = trusted.add(cert);
            }
            trusted
        };
        self.trusted.as_ref().unwrap_or_else(|| SYSTEMS.get_or_init(load))
    }

    fn check_allowed(&self, leaf: &CertificateDer<'_>) -> Result<(), Error> {
        let is_allowed = match &self.allowed {
            Allowed::Anyone => true,
            Allowed::CommonNames(names) => {
                common_name(leaf).is_some_and(|name| names.contains(&name))
            }
            Allowed::Hostnames(names) => names.iter().any(|name| check_name(leaf, name).is_ok()),
        };
        if is_allowed { Ok(()) } else { Err(CertificateError::NotValidForName.into()) }
    }
}

fn parse(cert: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    X509Certificate::from_der(cert).map(|(_, cert)| cert).map_err(|_| BAD_ENCODING)
}

/// Checks a certificate that is itself trusted, and so needs no chain.
fn check_trusted(
    cert: &X509Certificate<'_>,
    now: UnixTime,
    purpose: Purpose,
) -> Result<(), CertificateError> {
    check_extensions(cert)?;
    check_time(cert, now)?;
    let usage = cert.extended_key_usage().map_err(|_| BAD_ENCODING)?;
    let fits = usage.is_none_or(|usage| {
        let usage = usage.value;
        usage.any
            || match purpose {
                Purpose::Server => usage.server_auth,
                Purpose::Client => usage.client_auth,
            }
    });
    if fits { Ok(()) } else { Err(CertificateError::InvalidPurpose) }
}

fn check_time(cert: &X509Certificate<'_>, now: UnixTime) -> Result<(), CertificateError> {
    let seconds = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    let now = ASN1Time::from_timestamp(seconds).map_err(|_| BAD_ENCODING)?;
    let not_before = cert.validity().not_before;
    let not_after = cert.validity().not_after;
    if now < not_before {
        let time = unix(now);
        let not_before = unix(not_before);
        return Err(CertificateError::NotValidYetContext { time, not_before });
    }
    if now > not_after {
        let time = unix(now);
        let not_after = unix(not_after);
        return Err(CertificateError::ExpiredContext { time, not_after });
    }
    Ok(())
}

fn unix(time: ASN1Time) -> UnixTime {
    let seconds = u64::try_from(time.timestamp()).unwrap_or_default();
    UnixTime::since_unix_epoch(Duration::from_secs(seconds))
}

fn check_name(leaf: &CertificateDer<'_>, name: &str) -> Result<(), Error> {
    let bare = name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(name);
    let name = ServerName::try_from(bare).map_err(|_| CertificateError::NotValidForName)?;
    check_server_name(leaf, &name)
}

fn check_server_name(leaf: &CertificateDer<'_>, name: &ServerName<'_>) -> Result<(), Error> {
    let cert = EndEntityCert::try_from(leaf).map_err(refusal)?;
    cert.verify_is_valid_for_subject_name(name).map_err(refusal)
}

/// Translates an error to rustls's type, which chooses the alert for the other side.
fn refusal(error: webpki::Error) -> Error {
    use webpki::Error as Pki;
    let refusal = match error {
        Pki::BadDer | Pki::BadDerTime | Pki::TrailingData(_) => CertificateError::BadEncoding,
        Pki::CertNotValidYet { time, not_before } => {
            CertificateError::NotValidYetContext { time, not_before }
        }
        Pki::CertExpired { time, not_after } => {
            CertificateError::ExpiredContext { time, not_after }
        }
        Pki::UnknownIssuer => CertificateError::UnknownIssuer,
        Pki::InvalidSignatureForPublicKey => CertificateError::BadSignature,
        Pki::RequiredEkuNotFoundContext(_) => CertificateError::InvalidPurpose,
        Pki::CertNotValidForName(found) => CertificateError::NotValidForNameContext {
            expected: found.expected,
            presented: found.presented,
        },
        other => CertificateError::Other(OtherError(Arc::new(other))),
    };
    refusal.into()
}

/// The methods that verify handshake signatures, which are the same for clients and servers.
macro_rules! signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls12_signature(message, cert, signed, &self.algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(message, cert, signed, &self.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.algorithms.supported_schemes()
        }
    };
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify_chain(leaf, issuers, now, Purpose::Client)?;
        Ok(ClientCertVerified::assertion())
    }

    signatures!();
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify_chain(leaf, issuers, now, Purpose::Server)
            .inspect_err(|_| super::shown_secret::note(leaf))?;
        if !self.is_blind && self.checks_host {
            check_server_name(leaf, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    signatures!();
}
