//! A test's certificate authority, with its certificates and revocation lists.
//!
//! ```text
//! dir/NAME.pem                 the authority's own certificate
//! dir/LEAF.pem, LEAF.key       issued certificates and keys
//! ```

use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer,
    DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, KeyIdMethod, KeyPair,
    KeyUsagePurpose, RevokedCertParams, SanType, SerialNumber, SignatureAlgorithm,
};
use time::{Duration, OffsetDateTime};

/// A certificate authority and its folder.
pub struct Authority {
    dir: PathBuf,
    name: String,
    issuer: CertifiedIssuer<'static, KeyPair>,
}

/// A certificate and its key, as files.
#[derive(Clone, Debug)]
pub struct Issued {
    /// The certificate, in PEM.
    pub cert: PathBuf,
    /// The private key, in PEM.
    pub key: PathBuf,
}

/// Contents of a certificate to issue.
#[derive(Clone)]
pub struct CertificateSpec<'a> {
    /// The subject has no common name if this is empty.
    pub common_name: &'a str,
    /// Names and addresses for which it is valid.
    pub hosts: &'a [&'a str],
    /// The number by which a list revokes it.
    pub serial: u64,
    /// First and last day of validity, relative to today.
    pub lasts: (i64, i64),
    /// Whether it may issue certificates.
    pub is_authority: bool,
    /// Its extended key usages.
    pub purposes: &'a [ExtendedKeyUsagePurpose],
    /// The kind of its key.
    pub algorithm: &'static SignatureAlgorithm,
}

impl Default for CertificateSpec<'_> {
    fn default() -> Self {
        Self {
            common_name: "",
            hosts: &["localhost", "127.0.0.1", "::1"],
            serial: 1,
            lasts: (-1, 300),
            is_authority: false,
            purposes: &[ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
            algorithm: &rcgen::PKCS_ECDSA_P256_SHA256,
        }
    }
}

impl CertificateSpec<'_> {
    fn params(&self) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, "tests");
        if !self.common_name.is_empty() {
            params.distinguished_name.push(DnType::CommonName, self.common_name);
        }
        let host = |host: &&str| match host.parse::<IpAddr>() {
            Ok(address) => SanType::IpAddress(address),
            Err(_) => SanType::DnsName((*host).try_into().expect("a name")),
        };
        params.subject_alt_names = self.hosts.iter().map(host).collect();
        params.serial_number = Some(SerialNumber::from(self.serial));
        let now = OffsetDateTime::now_utc();
        params.not_before = now + Duration::days(self.lasts.0);
        params.not_after = now + Duration::days(self.lasts.1);
        params.extended_key_usages = self.purposes.to_vec();
        if self.is_authority {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        }
        params
    }
}

impl Authority {
    /// Creates an authority with this name, and writes its certificate.
    pub fn new(dir: &Path, name: &str) -> Self {
        Self::lasting(dir, name, CertificateSpec::default().lasts)
    }

    /// Like `new`, with this period of validity.
    pub fn lasting(dir: &Path, name: &str, lasts: (i64, i64)) -> Self {
        let params = own_params(name, lasts);
        let key = KeyPair::generate().expect("a key");
        let issuer = CertifiedIssuer::self_signed(params, key).expect("a certificate");
        let authority = Self { dir: dir.to_owned(), name: name.to_owned(), issuer };
        fs::write(authority.cert(), authority.pem()).expect("a directory to write to");
        authority
    }

    /// Renews its own certificate, with the default period of validity.
    pub fn renewed(&self) -> String {
        let params = own_params(&self.name, CertificateSpec::default().lasts);
        params.self_signed(self.issuer.key()).expect("a certificate").pem()
    }

    /// Path of its certificate.
    pub fn cert(&self) -> PathBuf {
        self.dir.join(format!("{}.pem", self.name))
    }

    /// Its certificate.
    pub fn pem(&self) -> String {
        self.issuer.pem()
    }

    /// Issues a certificate into files with this name.
    pub fn issue(&self, file: &str, wanted: &CertificateSpec<'_>) -> Issued {
        let key = KeyPair::generate_for(wanted.algorithm).expect("a key");
        let mut params = wanted.params();
        // Python refuses a certificate without this extension.
        params.use_authority_key_identifier_extension = true;
        let cert = params.signed_by(&key, &self.issuer).expect("a certificate");
        write_pair(&self.dir, file, &cert.pem(), &key)
    }

    /// A revocation list with these serial numbers, in DER.
    pub fn revoke(&self, serials: &[u64]) -> Vec<u8> {
        let now = OffsetDateTime::now_utc();
        let revoked = |serial: &u64| RevokedCertParams {
            serial_number: SerialNumber::from(*serial),
            revocation_time: now - Duration::days(3),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: now - Duration::days(2),
            // Expired, as lists of small clusters often are.
            next_update: now - Duration::days(1),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: serials.iter().map(revoked).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&self.issuer).expect("a list").der().to_vec()
    }
}

/// Contents of an authority's own certificate.
fn own_params(name: &str, lasts: (i64, i64)) -> CertificateParams {
    let wanted = CertificateSpec {
        common_name: name,
        hosts: &[],
        purposes: &[],
        lasts,
        ..CertificateSpec::default()
    };
    let mut params = CertificateSpec { is_authority: true, ..wanted }.params();
    params.key_usages = vec![
        KeyUsagePurpose::KeyCertSign,
        KeyUsagePurpose::CrlSign,
        KeyUsagePurpose::DigitalSignature,
    ];
    params
}

/// Writes a self-signed certificate.
pub fn self_signed(dir: &Path, file: &str, wanted: &CertificateSpec<'_>) -> Issued {
    let key = KeyPair::generate_for(wanted.algorithm).expect("a key");
    let cert = wanted.params().self_signed(&key).expect("a certificate");
    write_pair(dir, file, &cert.pem(), &key)
}

fn write_pair(dir: &Path, file: &str, cert: &str, key: &KeyPair) -> Issued {
    let issued =
        Issued { cert: dir.join(format!("{file}.pem")), key: dir.join(format!("{file}.key")) };
    // The key is replaced first: a reader in between finds a pair that does not match, and tries
    // again.
    replace(&issued.key, key.serialize_pem().as_bytes());
    replace(&issued.cert, cert.as_bytes());
    issued
}

/// Replaces a file atomically.
pub fn replace(path: &Path, bytes: &[u8]) {
    let aside = path.with_extension("new");
    fs::write(&aside, bytes).expect("a directory to write to");
    fs::rename(&aside, path).expect("a file to replace");
}
