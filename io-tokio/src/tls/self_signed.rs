//! Self-signed certificates that members create, for TLS without authorities.
//!
//! ```text
//! <data-dir>/fixtures/client/cert.pem, key.pem      created once, reused at every start
//! ```
//!
//! They protect from eavesdropping, not from impersonation, since their owner cannot be verified.
//! Unlike etcd's they are not CA certificates: some clients refuse a CA certificate as a server's,
//! even if they trust it.
//!
//! See etcd v3.7.1 `client/pkg/transport/listener.go` (SelfCert)

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyPair, KeyUsagePurpose};
use time::{Duration, OffsetDateTime};
use tracing::{info, warn};

use super::material::is_there;
use super::{Pair, Source};

/// Describes the certificate to create.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SelfMade {
    /// The flag that asks for it.
    pub flag: &'static str,
    /// The directory of its files.
    pub dir: PathBuf,
    /// Host names and addresses in it.
    pub hosts: Vec<String>,
    /// Its validity.
    pub validity_years: u32,
}

impl SelfMade {
    /// Returns the files, and creates them if they do not exist.
    pub(super) fn pair(&self) -> Result<Pair, String> {
        let cert = self.dir.join("cert.pem");
        let key = self.dir.join("key.pem");
        if !(is_there(&cert) && is_there(&key)) {
            self.make(&cert, &key).map_err(|error| {
                let dir = self.dir.display();
                format!("--{} cannot make a certificate in {dir}: {error}", self.flag)
            })?;
        }
        Ok(Pair { cert: Source::new(self.flag, cert), key: Source::new(self.flag, key) })
    }

    fn make(&self, cert_path: &Path, key_path: &Path) -> Result<(), Box<dyn std::error::Error>> {
        let key = KeyPair::generate()?;
        let params = self.params()?;
        let not_after = params.not_after;
        let cert = params.self_signed(&key)?;
        DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
        // The pair counts once both files exist, so the old key is removed first and the new key is
        // written last. A crash cannot leave a certificate with the wrong key.
        if is_there(key_path) {
            fs::remove_file(key_path)?;
        }
        write_atomically(cert_path, &cert.pem(), 0o666)?;
        write_atomically(key_path, &key.serialize_pem(), 0o600)?;
        warn!(
            "certificate-validity-bound-not-after" = %not_after,
            "automatically generate certificates"
        );
        info!(path = %cert_path.display(), "created cert file");
        info!(path = %key_path.display(), "created key file");
        Ok(())
    }

    fn params(&self) -> Result<CertificateParams, rcgen::Error> {
        let mut params = CertificateParams::new(self.hosts.clone())?;
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, "etcd");
        params.not_before = OffsetDateTime::now_utc();
        params.not_after = params.not_before + Duration::days(365 * i64::from(self.validity_years));
        params.key_usages =
            vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        Ok(params)
    }
}

fn write_atomically(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    let draft = path.with_extension("part");
    let mut options = OpenOptions::new();
    let mut file = options.write(true).create(true).truncate(true).mode(mode).open(&draft)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(draft, path)
}
