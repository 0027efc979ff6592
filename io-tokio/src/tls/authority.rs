//! The certificate authorities that are derived from the secret in `--secret-file`, and the
//! certificates that they issue.
//!
//! ```text
//! secret --HKDF-SHA256--> P-256 key "members" --> certificates between members
//!                     '-> P-256 key "clients" --> those of clients, and of the client port
//! ```
//!
//! An authority's key is the first HKDF output that is a valid scalar, as in FIPS 186-5 A.2.2.
//! Every certificate has a random key of its own. All are valid from 1970 on, because the clocks of
//! new machines are often wrong, and the authorities never expire.

use std::time::Duration;

use aws_lc_rs::agreement::{ECDH_P256, PrivateKey};
use aws_lc_rs::encoding::{AsDer as _, Pkcs8V1Der};
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, CertifiedIssuer, DistinguishedName, DnType,
    IsCa, KeyPair, KeyUsagePurpose,
};
use time::OffsetDateTime;
use tokio_rustls::rustls::pki_types::CertificateDer;

use super::Source;
use super::secret::{Secret, fingerprint};

/// The organizational unit of a certificate that its holder renews.
pub(super) const SELF_RENEWING: &str = "self-renewing";

/// The connections for which an authority is trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    Members,
    Clients,
}

/// The holder of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Holder {
    /// A member, towards other members.
    Member,
    /// A client port, with its host names and addresses.
    ClientPort(Vec<String>),
    /// A tool that has the secret, and acts as the user root.
    Tool,
    /// A client that acts as this user, or that logs in if the name is empty.
    User(String),
}

/// The settings of a certificate that a process issues to itself from a secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Derived {
    pub(crate) secret: Source,
    pub(crate) holder: Holder,
    /// The certificate's validity. It is renewed after half of this time.
    pub(crate) lifetime: Duration,
}

impl Derived {
    pub(super) fn scope(&self) -> Scope {
        if self.holder == Holder::Member { Scope::Members } else { Scope::Clients }
    }
}

pub(super) struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    pub(super) fn derive(secret: &Secret, scope: Scope) -> Result<Self, String> {
        let label = if scope == Scope::Members { "members" } else { "clients" };
        let key = derive_key(secret, label).ok_or("cannot derive a key from the secret")?;
        let mut params =
            base_params(&format!("Quorate {label} {}", fingerprint(secret)), Vec::new())?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        CertifiedIssuer::self_signed(params, key).map(Self).map_err(cannot_issue)
    }

    pub(super) fn der(&self) -> CertificateDer<'static> {
        self.0.der().clone()
    }

    pub(super) fn pem(&self) -> String {
        self.0.pem()
    }

    pub(super) fn issue(
        &self,
        holder: &Holder,
        lifetime: Duration,
    ) -> Result<(Certificate, KeyPair), String> {
        let (name, hosts, purposes) = match holder {
            Holder::Member => ("Quorate member", Vec::new(), vec![ServerAuth, ClientAuth]),
            Holder::ClientPort(hosts) => ("Quorate member", hosts.clone(), vec![ServerAuth]),
            Holder::Tool => ("root", Vec::new(), vec![ClientAuth]),
            Holder::User(user) => (user.as_str(), Vec::new(), vec![ClientAuth]),
        };
        let mut params = base_params(name, hosts)?;
        if !matches!(holder, Holder::User(_)) {
            params.distinguished_name.push(DnType::OrganizationalUnitName, SELF_RENEWING);
        }
        let lifetime = lifetime.try_into().unwrap_or(time::Duration::MAX);
        params.not_after = params.not_after.min(OffsetDateTime::now_utc().saturating_add(lifetime));
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = purposes;
        let key = KeyPair::generate().map_err(cannot_issue)?;
        Ok((params.signed_by(&key, &self.0).map_err(cannot_issue)?, key))
    }
}

fn derive_key(secret: &Secret, label: &str) -> Option<KeyPair> {
    let extracted = Salt::new(HKDF_SHA256, b"quorate authority 1").extract(secret);
    let key = (0..=u8::MAX).find_map(|counter| {
        let mut scalar = [0; 32];
        let info = [label.as_bytes(), &[counter]];
        extracted.expand(&info, HKDF_SHA256).ok()?.fill(&mut scalar).ok()?;
        // The ECDH key type is used only because it can compute the public key of a scalar. The key
        // is converted to a signing key below.
        PrivateKey::from_private_key(&ECDH_P256, &scalar).ok()
    })?;
    let pkcs8: Pkcs8V1Der<'_> = key.as_der().ok()?;
    KeyPair::try_from(pkcs8.as_ref()).ok()
}

/// The parameters of a certificate that is always valid.
fn base_params(common_name: &str, hosts: Vec<String>) -> Result<CertificateParams, String> {
    let mut params = CertificateParams::new(hosts).map_err(cannot_issue)?;
    params.distinguished_name = DistinguishedName::new();
    match common_name {
        // A subject must not be empty.
        "" => params.distinguished_name.push(DnType::OrganizationalUnitName, "no user"),
        name => params.distinguished_name.push(DnType::CommonName, name),
    }
    params.not_before = OffsetDateTime::UNIX_EPOCH;
    params.not_after = rcgen::date_time_ymd(9999, 12, 31);
    Ok(params)
}

fn cannot_issue(error: rcgen::Error) -> String {
    format!("cannot issue a certificate: {error}")
}

#[cfg(test)]
mod tests {
    use base64::prelude::{BASE64_STANDARD, Engine as _};

    use super::*;

    /// Members of all releases must derive the same. The key was computed with Python and OpenSSL.
    #[test]
    fn derived_key_and_fingerprint_never_change() {
        let key = derive_key(&[7; 32], "members").unwrap();
        let expected = "xiN/RtS2oQnSi+VajS1DVZoDPFOGOV7V9rIw1VucvEg=";
        assert_eq!(BASE64_STANDARD.encode(&key.public_key_raw()[1..33]), expected);
        assert_eq!(fingerprint(&[7; 32]), "b14591f1");
    }
}
