//! Explains why a handshake failed, and what to do about it.

use std::io;

use tokio_rustls::rustls::pki_types::{ServerName, UnixTime};
use tokio_rustls::rustls::{
    AlertDescription, CertificateError, Error, InvalidMessage, OtherError, PeerIncompatible,
    PeerMisbehaved,
};
use x509_parser::prelude::ASN1Time;

use super::{Derived, Holder};

/// Describes a failed handshake in one sentence.
pub fn explain(error: &io::Error) -> String {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    match inner {
        Some(Error::InvalidCertificate(refusal)) => of_certificate(refusal),
        Some(Error::NoCertificatesPresented) => {
            "client didn't provide a certificate; give it one that --trusted-ca-file has issued"
                .to_owned()
        }
        Some(Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
            "first record does not look like a TLS handshake; use an https URL to connect here"
                .to_owned()
        }
        Some(Error::PeerIncompatible(why)) => of_incompatible(why),
        Some(Error::AlertReceived(alert)) => of_alert(*alert),
        Some(Error::PeerMisbehaved(PeerMisbehaved::ServerNameMustContainOneHostName)) => {
            "tls: the server name (SNI) that the client sent is not a host name; if it connects to \
             a Unix socket by an absolute path, use unixs://localhost:NAME instead, where NAME is \
             the socket's relative path, or set the client's server name"
                .to_owned()
        }
        Some(other) => format!("tls: {other}"),
        None if error.kind() == io::ErrorKind::UnexpectedEof => {
            "EOF: the other side closed the connection".to_owned()
        }
        None => error.to_string(),
    }
}

/// Whether a handshake failed because the other side does not speak TLS.
pub(crate) fn is_plain_text(error: &io::Error) -> bool {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    matches!(inner, Some(Error::InvalidMessage(InvalidMessage::InvalidContentType)))
}

const OTHER_SECRET: &str = "has another secret";

/// Whether [`of_secret`] has found another secret. `DialError` is a released type that holds only
/// the text, so callers need this function to recognise the cause.
#[cfg(feature = "internal")]
pub(crate) fn blames_other_secret(explanation: &str) -> bool {
    explanation.contains(OTHER_SECRET)
}

/// Describes the failures whose remedy is different if this side uses `--secret-file`.
pub(super) fn of_secret(
    error: &io::Error,
    derived: &Derived,
    fingerprints: &str,
) -> Option<String> {
    let what = match error.get_ref()?.downcast_ref::<Error>()? {
        Error::InvalidCertificate(CertificateError::UnknownIssuer)
        | Error::AlertReceived(AlertDescription::UnknownCA) => format!("{OTHER_SECRET}, or none"),
        Error::NoCertificatesPresented => "has no certificate".to_owned(),
        _ => return None,
    };
    let what = match super::shown_secret::fingerprint() {
        Some(shown) if fingerprints.contains(&shown) => {
            "has the same secret, but this is the wrong one of its ports".to_owned()
        }
        Some(shown) => format!("{OTHER_SECRET}, {shown}"),
        None => what,
    };
    let remedy = match derived.holder {
        Holder::ClientPort(_) => "give the client the files of `quorate secret issue`",
        Holder::Member => "give all members the same file, and name their peer ports",
        Holder::Tool | Holder::User(_) => {
            "use the members' file, and name a client port. If that port has --cert-file, use \
             --cacert, --cert and --key instead"
        }
    };
    Some(format!(
        "the other side {what}; {} has the secret {fingerprints}; {remedy}",
        derived.secret
    ))
}

fn of_certificate(refusal: &CertificateError) -> String {
    use CertificateError as Refusal;
    match refusal {
        Refusal::Expired => {
            "x509: certificate has expired; issue a new one, and compare the clocks of both hosts"
                .to_owned()
        }
        Refusal::ExpiredContext { time, not_after } => format!(
            "x509: certificate has expired: it was valid until {}, and it is now {}; issue a new \
             one, or set this host's clock",
            date(*not_after),
            date(*time)
        ),
        Refusal::NotValidYet => {
            "x509: certificate is not valid yet; compare the clocks of both hosts".to_owned()
        }
        Refusal::NotValidYetContext { time, not_before } => format!(
            "x509: certificate is not valid yet: it is valid from {}, and it is now {}; compare \
             the clocks of both hosts",
            date(*not_before),
            date(*time)
        ),
        Refusal::UnknownIssuer => {
            "x509: certificate signed by unknown authority; add its authority's certificate to the \
             trusted CA file, and intermediate certificates to the other side's certificate file"
                .to_owned()
        }
        Refusal::Revoked => {
            "certificate revoked: its serial number is on the revocation list; issue a new one"
                .to_owned()
        }
        Refusal::NotValidForName => {
            "client certificate authentication failed: the certificate is trusted, but none of its \
             names is allowed; allow one of them, or issue a certificate with an allowed name"
                .to_owned()
        }
        Refusal::NotValidForNameContext { expected, presented } => of_name(expected, presented),
        Refusal::InvalidPurpose | Refusal::InvalidPurposeContext { .. } => {
            "x509: certificate specifies an incompatible key usage; issue one whose extended key \
             usage has serverAuth and clientAuth, or none at all"
                .to_owned()
        }
        Refusal::BadEncoding => {
            "x509: certificate cannot be read; issue one of version 3".to_owned()
        }
        Refusal::BadSignature => {
            "x509: certificate's signature does not match its issuer; the trusted CA file may hold \
             another authority of the same name: put the right one there"
                .to_owned()
        }
        Refusal::Other(OtherError(inner)) => {
            let inner = inner.downcast_ref::<webpki::Error>();
            inner.map_or_else(|| format!("x509: {refusal}"), of_chain)
        }
        other => format!("x509: {other}"),
    }
}

/// Formats a time as certificates do.
fn date(time: UnixTime) -> String {
    let seconds = i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
    ASN1Time::from_timestamp(seconds).map_or_else(|_| seconds.to_string(), |date| date.to_string())
}

/// Names the hosts as Go does. rustls presents them as `DnsName("a")` and `IpAddress(...)`.
fn of_name(expected: &ServerName<'_>, presented: &[String]) -> String {
    let bare = |one: &String| {
        let inside = one.split_once('(').map_or(one.as_str(), |(_, inside)| inside);
        inside.trim_end_matches(')').trim_matches('"').to_owned()
    };
    let presented: Vec<String> = presented.iter().map(bare).collect();
    let expected = expected.to_str();
    if presented.is_empty() {
        return format!(
            "x509: certificate is not valid for any names, but wanted to match {expected}; issue \
             one with subject alternative names, a common name does not count"
        );
    }
    format!(
        "x509: certificate is valid for {}, not {expected}; issue one that names it, or connect by \
         a name it has",
        presented.join(", ")
    )
}

fn of_chain(error: &webpki::Error) -> String {
    use webpki::Error as Pki;
    match error {
        Pki::CaUsedAsEndEntity => {
            "x509: a CA certificate is used as a host's certificate; add this very certificate to \
             the trusted CA file, or issue one without CA:TRUE"
                .to_owned()
        }
        Pki::EndEntityUsedAsCa => {
            "x509: parent certificate cannot sign this kind of certificate; use an issuer with \
             CA:TRUE, and with keyCertSign if it has a key usage"
                .to_owned()
        }
        Pki::PathLenConstraintViolated => {
            "x509: too many intermediates for path length constraint; let an authority nearer to \
             the root issue the certificate"
                .to_owned()
        }
        Pki::UnsupportedCriticalExtension => {
            "x509: unhandled critical extension; issue the certificate, or that of its authority, \
             without it"
                .to_owned()
        }
        Pki::UnsupportedCertVersion => {
            "x509: certificate has version 1; issue one of version 3, the default of current tools"
                .to_owned()
        }
        Pki::UnsupportedSignatureAlgorithmContext(_)
        | Pki::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            "x509: certificate has a weak signature (SHA-1, or RSA below 2048 bits); issue it with \
             SHA-256 and a larger key"
                .to_owned()
        }
        other => format!("x509: {other:?}; issue another certificate"),
    }
}

fn of_incompatible(why: &PeerIncompatible) -> String {
    match why {
        PeerIncompatible::NoCipherSuitesInCommon => {
            "tls: no cipher suite supported by both client and server; add suites to \
             --cipher-suites, among them some for the certificate's key type (RSA or ECDSA)"
                .to_owned()
        }
        PeerIncompatible::SupportedVersionsExtensionRequired
        | PeerIncompatible::ServerDoesNotSupportTls12Or13
        | PeerIncompatible::Tls12NotOffered
        | PeerIncompatible::Tls12NotOfferedOrEnabled => {
            "tls: client offered only unsupported versions; see --tls-min-version and \
             --tls-max-version"
                .to_owned()
        }
        other => format!("tls: {other:?}"),
    }
}

/// Explains an alert that the other side sent, in Go's words, and says what to do.
fn of_alert(alert: AlertDescription) -> String {
    let (words, cure) = match alert {
        AlertDescription::BadCertificate => {
            ("bad certificate", "the other side refused our certificate; its log has the reason")
        }
        AlertDescription::CertificateUnknown => {
            ("unknown certificate", "the other side refused our certificate; see its log")
        }
        AlertDescription::UnsupportedCertificate => (
            "unsupported certificate",
            "the other side refused our certificate's key usage; issue one for serverAuth and \
             clientAuth",
        ),
        AlertDescription::CertificateRequired => {
            ("certificate required", "the other side asks for a client certificate; name one")
        }
        AlertDescription::UnknownCA => (
            "unknown certificate authority",
            "the other side does not trust our certificate; add our authority to its trusted CA \
             file, or give both sides the same secret file",
        ),
        AlertDescription::CertificateExpired => (
            "expired certificate",
            "the other side refused our certificate as expired or not valid yet; issue a new one, \
             or compare the clocks",
        ),
        AlertDescription::CertificateRevoked => {
            ("revoked certificate", "the other side refused our certificate; issue a new one")
        }
        AlertDescription::ProtocolVersion => {
            ("protocol version not supported", "see --tls-min-version and --tls-max-version")
        }
        AlertDescription::HandshakeFailure => ("handshake failure", "see --cipher-suites"),
        other => return format!("remote error: tls: {other:?}; see the log of the other side"),
    };
    format!("remote error: tls: {words}; {cure}")
}
