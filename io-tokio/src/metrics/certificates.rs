//! The time until the certificates in use expire, and whether their files are usable.

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

use super::{Labels, RegistryBuilder, to_gauge_value};
use crate::clock::since_epoch;

#[derive(Debug)]
pub(crate) struct Certificates {
    expiry: Family<Labels, Gauge>,
    pub(crate) unusable: Gauge,
}

impl Certificates {
    pub(super) fn new(on: &mut RegistryBuilder) -> Self {
        let help = "Seconds until the first certificate of this kind expires";
        Self {
            expiry: on.family("quorate_certificate_expiry_seconds", help),
            unusable: on.gauge("quorate_tls_files_unusable", "1 if a restart would refuse them"),
        }
    }

    /// `end` is in seconds since 1970; `None` if no such certificate is in use.
    pub(crate) fn set(&self, connections: &str, certificate: &str, end: Option<i64>) {
        let labels = vec![("certificate", certificate.into()), ("connections", connections.into())];
        let now = to_gauge_value(since_epoch().as_secs());
        match end {
            Some(end) => _ = self.expiry.get_or_create(&labels).set(end - now),
            None => _ = self.expiry.remove(&labels),
        }
    }
}
