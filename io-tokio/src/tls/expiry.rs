//! When the certificates in use expire, in seconds since 1970.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio_rustls::rustls::pki_types::CertificateDer;
use tracing::info;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::authority::SELF_RENEWING;

/// Time for which the certificate of a closed connection counts, since its client may come again.
const REMEMBERED: Duration = Duration::from_secs(3_600);
/// A client's certificate that expires within this time is logged.
const EXPIRY_NOTICE: Duration = Duration::from_secs(30 * 86_400);
/// Most expiry times that are kept. The latest ones are dropped first.
const TIMES_MAX: usize = 64;

/// The earliest expiry of these certificates. Of several with the same subject only the latest
/// counts, because it renews the others.
pub(super) fn earliest<'a>(certs: impl IntoIterator<Item = &'a CertificateDer<'a>>) -> Option<i64> {
    let mut ends = BTreeMap::new();
    for (_, cert) in certs.into_iter().filter_map(|der| X509Certificate::from_der(der).ok()) {
        let end = ends.entry(cert.subject().as_raw().to_vec()).or_insert(i64::MIN);
        *end = cert.validity().not_after.timestamp().max(*end);
    }
    ends.into_values().min()
}

/// Held by a connection. Its client's certificate counts as in use while a clone exists.
pub(crate) type CertificateUse = Arc<()>;

/// The expiry times of the certificates that clients have presented, each with its last handshake.
#[derive(Debug, Default)]
pub(super) struct ClientExpiries {
    by_expiry: BTreeMap<i64, (CertificateUse, Instant)>,
}

impl ClientExpiries {
    pub(super) fn note(&mut self, leaf: &CertificateDer<'_>) -> Option<CertificateUse> {
        let (_, cert) = X509Certificate::from_der(leaf).ok()?;
        if cert.subject().iter_organizational_unit().any(|it| it.as_str() == Ok(SELF_RENEWING)) {
            return None;
        }
        let end = cert.validity().not_after.timestamp();
        let is_near = cert.validity().time_to_expiration().is_some_and(|left| left < EXPIRY_NOTICE);
        if is_near && !self.by_expiry.contains_key(&end) && self.by_expiry.len() < TIMES_MAX {
            let subject = cert.subject().to_string();
            let until = cert.validity().not_after;
            info!(subject, %until, "a client's certificate expires soon");
        }
        let in_use = self.by_expiry.remove(&end).map(|(in_use, _)| in_use).unwrap_or_default();
        self.by_expiry.insert(end, (Arc::clone(&in_use), Instant::now()));
        if self.by_expiry.len() > TIMES_MAX {
            self.by_expiry.pop_last();
        }
        Some(in_use)
    }

    pub(super) fn earliest(&mut self) -> Option<i64> {
        self.by_expiry
            .retain(|_, (in_use, at)| Arc::strong_count(in_use) > 1 || at.elapsed() < REMEMBERED);
        self.by_expiry.keys().next().copied()
    }
}
