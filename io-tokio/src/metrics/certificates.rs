//! The time until the certificates in use expire.

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

use super::{Labels, RegistryBuilder, to_gauge_value};
use crate::clock::since_epoch;

#[derive(Debug)]
pub(crate) struct Certificates(Family<Labels, Gauge>);

impl Certificates {
    pub(super) fn new(on: &mut RegistryBuilder) -> Self {
        let help = "Seconds until the first certificate of this kind expires";
        Self(on.family("quorate_certificate_expiry_seconds", help))
    }

    /// `end` is in seconds since 1970; `None` if no such certificate is in use.
    pub(crate) fn set(&self, connections: &str, certificate: &str, end: Option<i64>) {
        let labels = vec![("certificate", certificate.into()), ("connections", connections.into())];
        let now = to_gauge_value(since_epoch().as_secs());
        match end {
            Some(end) => _ = self.0.get_or_create(&labels).set(end - now),
            None => _ = self.0.remove(&labels),
        }
    }
}
