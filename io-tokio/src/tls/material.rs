//! Builds the TLS settings of servers and clients from the contents of files.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio_rustls::rustls::client::ResolvesClientCert;
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::pem::{self, PemObject as _};
use tokio_rustls::rustls::pki_types::{
    CertificateDer, CertificateRevocationListDer, PrivateKeyDer,
};
use tokio_rustls::rustls::server::NoServerSessionStorage;
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{ClientConfig, Error, InconsistentKeys, ServerConfig, SignatureScheme};
use x509_parser::prelude::{CertificateRevocationList, FromDer as _, X509Certificate};

use super::names::without_zeros;
use super::verifier::{TrustedCertificates, Verifier};
use super::{Derived, Pair, SecretFile, Security, Source, expiry};
use crate::clock::since_epoch;

/// Largest file that is accepted.
const FILE_BYTES_MAX: u64 = 64 << 20;
/// Protocols offered in the handshake (ALPN).
const PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// Contents of the files, in the order of [`sources`].
pub(super) type Contents = Vec<Vec<u8>>;

/// All files that the settings name.
pub(super) fn sources<'a>(security: &'a Security, derived: Option<&'a Derived>) -> Vec<&'a Source> {
    let pairs = security.pair.iter().chain(&security.client_pair);
    let files = pairs.flat_map(|pair| [&pair.cert, &pair.key]);
    files
        .chain(&security.trusted_ca)
        .chain(&security.crl)
        .chain(derived.map(|it| &it.secret))
        .collect()
}

/// Reads all files.
pub(super) fn read(sources: &[&Source]) -> Result<Contents, String> {
    sources.iter().map(|source| read_one(source)).collect()
}

fn read_one(source: &Source) -> Result<Vec<u8>, String> {
    let refused = |why: &dyn std::fmt::Display| {
        format!("cannot read {source}: {why}; name a file that this user may read")
    };
    let size = fs::metadata(&source.path).map_err(|error| refused(&error))?.len();
    if size > FILE_BYTES_MAX {
        return Err(refused(&format_args!("{size} bytes, the limit is {FILE_BYTES_MAX}")));
    }
    fs::read(&source.path).map_err(|error| refused(&error))
}

/// TLS settings, ready to use.
#[derive(Debug)]
pub struct Material {
    /// The server's settings; `None` without a certificate.
    pub server: Option<Arc<ServerConfig>>,
    /// The client's settings.
    pub client: Arc<ClientConfig>,
    /// Warnings for the operator.
    pub(super) remarks: Vec<String>,
    /// The earliest expiry of this side's own certificates, and of the trusted ones, in seconds
    /// since 1970.
    pub(super) ends: [Option<i64>; 2],
    /// Set if this side's certificate is issued from the secret in `--secret-file`.
    pub(super) issued: Option<IssuedCertificate>,
}

/// A certificate from a secret.
#[derive(Debug)]
pub(super) struct IssuedCertificate {
    pair: Arc<CertifiedKey>,
    authorities: Vec<CertificateDer<'static>>,
    /// The fingerprints of the secret file.
    pub(super) fingerprints: String,
    /// The time since 1970 at which it is renewed.
    pub(super) renewal: Duration,
}

impl IssuedCertificate {
    fn new(derived: &Derived, file: &[u8], provider: &CryptoProvider) -> Result<Self, String> {
        let secret = SecretFile::parse(file);
        let secret = secret.map_err(|why| format!("cannot use {}: {why}", derived.secret))?;
        let authorities = secret.authorities(derived.scope())?;
        let (cert, key) = authorities[0].issue(&derived.holder, derived.lifetime)?;
        let pair = CertifiedKey::from_der(vec![cert.into()], key.into(), provider);
        Ok(Self {
            pair: Arc::new(pair.map_err(|error| error.to_string())?),
            authorities: authorities.iter().map(|authority| authority.der()).collect(),
            fingerprints: secret.to_string(),
            renewal: since_epoch() + derived.lifetime / 2,
        })
    }
}

impl Material {
    /// Builds the settings; the error names the file at fault, and how to correct it.
    pub(super) fn build(
        security: &Security,
        derived: Option<&Derived>,
        contents: &Contents,
    ) -> Result<Self, String> {
        let all = sources(security, derived);
        let content_of = |source: &Source| {
            let found = all.iter().position(|one| *one == source);
            found.and_then(|at| contents.get(at)).map_or(&[][..], Vec::as_slice)
        };
        let provider = security.protocol.provider();
        let load =
            |pair: &Pair| load_pair(pair, content_of(&pair.cert), content_of(&pair.key), &provider);
        let own = security.pair.as_ref().map(load).transpose()?;
        let issued = derived
            .map(|it| IssuedCertificate::new(it, content_of(&it.secret), &provider))
            .transpose()?;
        let own = own.or_else(|| Some(issued.as_ref()?.pair.clone()));
        let shown = security.client_pair.as_ref().map(load).transpose()?.or_else(|| own.clone());
        let pairs = [(&security.pair, &own), (&security.client_pair, &shown)];
        let mut remarks = pairs.into_iter().filter_map(validity_warning).collect();
        let verifier =
            build_verifier(security, issued.as_ref(), &content_of, &provider, &mut remarks);
        let verifier = Arc::new(verifier?);
        let ends = [
            own.iter().chain(&shown).filter_map(|it| expiry::earliest(&it.cert)).min(),
            verifier.trusted.as_ref().and_then(|it| expiry::earliest(&it.certs)),
        ];
        let wrong = |error: Error| format!("the TLS settings contradict each other: {error}");
        let versions = security.protocol.versions();
        let server = |own: Arc<CertifiedKey>| {
            let builder = ServerConfig::builder_with_provider(provider.clone())
                .with_protocol_versions(&versions)
                .map_err(wrong)?;
            let builder = if security.must_clients_prove() {
                builder.with_client_cert_verifier(verifier.clone())
            } else {
                builder.with_no_client_auth()
            };
            let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
            config.alpn_protocols = PROTOCOLS.map(Vec::from).into();
            // A resumed session would not be verified again.
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
            Ok::<_, String>(Arc::new(config))
        };
        let server = own.map(server).transpose()?;
        let builder = ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&versions)
            .map_err(wrong)?
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        let mut client = match shown {
            Some(pair) => builder.with_client_cert_resolver(Arc::new(FixedCertificate(pair))),
            None => builder.with_no_client_auth(),
        };
        client.resumption = tokio_rustls::rustls::client::Resumption::disabled();
        Ok(Self { server, client: Arc::new(client), remarks, ends, issued })
    }
}

/// Sends the same certificate to every server. Hints about accepted authorities are ignored, as in
/// etcd.
#[derive(Debug)]
struct FixedCertificate(Arc<CertifiedKey>);

impl ResolvesClientCert for FixedCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.0.clone())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

fn load_pair(
    pair: &Pair,
    cert: &[u8],
    key: &[u8],
    provider: &CryptoProvider,
) -> Result<Arc<CertifiedKey>, String> {
    let chain = certificates(&pair.cert, cert)?;
    let key = private_key(&pair.key, key)?;
    let cert = &pair.cert;
    let key_file = &pair.key;
    CertifiedKey::from_der(chain, key, provider).map(Arc::new).map_err(|error| match error {
        Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => format!(
            "the private key in {key_file} does not belong to the certificate in {cert}; use two \
             files that were issued together"
        ),
        Error::InvalidCertificate(_) => {
            format!("the certificate in {cert} cannot be used: {error}; issue one of version 3")
        }
        other => format!(
            "the private key in {key_file} cannot be used: {other}; use RSA of 2048 to 8192 bits, \
             ECDSA on P-256, P-384 or P-521, or Ed25519"
        ),
    })
}

/// Warns of a certificate outside its validity, since others may not say why they refuse it.
fn validity_warning((pair, loaded): (&Option<Pair>, &Option<Arc<CertifiedKey>>)) -> Option<String> {
    let pair = pair.as_ref()?;
    let loaded = loaded.as_ref()?;
    let (_, cert) = X509Certificate::from_der(loaded.cert.first()?).ok()?;
    (!cert.validity().is_valid()).then(|| {
        format!(
            "the certificate in {} is valid only from {} to {}, so others refuse it now; issue a \
             new one, or set this host's clock",
            pair.cert,
            cert.validity().not_before,
            cert.validity().not_after
        )
    })
}

fn certificates(source: &Source, bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let path = source.path.display();
    let found: Result<Vec<_>, pem::Error> = CertificateDer::pem_slice_iter(bytes).collect();
    match found {
        Ok(found) if !found.is_empty() => Ok(found),
        // 0x30 is the tag of an ASN.1 SEQUENCE, with which DER begins.
        Ok(_) if bytes.starts_with(&[0x30]) => Err(format!(
            "{source} is DER, not PEM; convert it: openssl x509 -inform der -in {path} -out ..."
        )),
        Ok(_) => Err(format!("{source} holds no certificate in PEM; write one into it")),
        Err(error) => Err(format!("{source} is not valid PEM: {error}; write it again")),
    }
}

fn private_key(source: &Source, bytes: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    let path = source.path.display();
    let has = |words: &[u8]| bytes.windows(words.len()).any(|window| window == words);
    if has(b"BEGIN ENCRYPTED PRIVATE KEY") || has(b"Proc-Type: 4,ENCRYPTED") {
        return Err(format!(
            "the private key in {source} is encrypted; write it without a passphrase: openssl \
             pkey -in {path} -out ..."
        ));
    }
    PrivateKeyDer::from_pem_slice(bytes).map_err(|error| {
        format!(
            "{source} holds no private key in PEM: {error}; write one into it, as PKCS#1, SEC1 or \
             PKCS#8"
        )
    })
}

fn build_verifier<'a>(
    security: &Security,
    issued: Option<&IssuedCertificate>,
    content_of: &impl Fn(&Source) -> &'a [u8],
    provider: &CryptoProvider,
    remarks: &mut Vec<String>,
) -> Result<Verifier, String> {
    let certs = match &security.trusted_ca {
        Some(source) => certificates(source, content_of(source))?,
        None => Vec::new(),
    };
    let mut trusted = TrustedCertificates::empty();
    for cert in certs.into_iter().chain(issued.iter().flat_map(|it| it.authorities.clone())) {
        trusted.add(cert).map_err(|error| {
            let source = security.trusted_ca.as_ref().map(Source::to_string).unwrap_or_default();
            format!("a certificate in {source} cannot be read: {error}; remove it from the file")
        })?;
    }
    let revoked = match &security.crl {
        Some(source) => revoked(source, content_of(source), remarks)?,
        None => BTreeSet::new(),
    };
    Ok(Verifier {
        is_blind: security.is_blind || security.self_made.is_some(),
        hints: trusted.subjects(),
        checks_host: issued.is_none(),
        trusted: (!trusted.certs.is_empty()).then_some(trusted),
        revoked,
        allowed: security.allowed.clone(),
        algorithms: provider.signature_verification_algorithms,
    })
}

/// Reads the serial numbers on revocation lists, in DER as in etcd, or in PEM.
fn revoked(
    source: &Source,
    bytes: &[u8],
    remarks: &mut Vec<String>,
) -> Result<BTreeSet<Vec<u8>>, String> {
    let wrong = |why: &dyn std::fmt::Display| {
        format!("{source} is no certificate revocation list: {why}; write one, in DER or in PEM")
    };
    let lists = if bytes.starts_with(&[0x30]) {
        vec![CertificateRevocationListDer::from(bytes)]
    } else {
        let found: Result<Vec<_>, _> =
            CertificateRevocationListDer::pem_slice_iter(bytes).collect();
        found.map_err(|error| wrong(&error))?
    };
    if lists.is_empty() {
        return Err(wrong(&"it holds none"));
    }
    let mut revoked = BTreeSet::new();
    for list in &lists {
        let parsed = CertificateRevocationList::from_der(list);
        let (_, list) = parsed.map_err(|error| wrong(&error))?;
        let serials = list.iter_revoked_certificates();
        revoked.extend(serials.map(|one| without_zeros(one.raw_serial()).to_vec()));
        let now = x509_parser::time::ASN1Time::now();
        if let Some(next) = list.next_update().filter(|next| *next < now) {
            remarks.push(format!(
                "{source} is outdated: a new revocation list was due by {next}; the old one stays \
                 in force, as in etcd; publish a new one"
            ));
        }
    }
    Ok(revoked)
}

/// Whether a file exists.
pub(super) fn is_there(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|found| found.is_file())
}
