//! The listening sockets and their TLS keys, opened before anything else.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tracing::warn;

use crate::address::{Address, Url};
use crate::cli::settings::Settings;
use crate::metrics::Metrics;
use crate::tls::{Derived, Keyring, Security};
use crate::transport::bind::{Bound, bind};
use crate::transport::{ConnectionKind, ConnectionPolicy};

const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

/// All listening sockets.
pub struct Ports {
    pub(super) client: Vec<Bound>,
    /// For HTTP clients, if they have ports of their own.
    pub(super) client_http: Vec<Bound>,
    pub(crate) peer: Vec<Bound>,
    pub(super) metrics: Vec<Bound>,
}

impl Ports {
    /// Binds all ports, or none.
    pub fn listen(settings: &Settings, keyrings: &Keyrings) -> Result<Self, String> {
        let of_clients = |urls| bind_all(urls, ConnectionKind::Client, keyrings.client.as_ref());
        Ok(Self {
            client: of_clients(&settings.listen_client)?,
            client_http: of_clients(&settings.listen_client_http)?,
            peer: bind_all(&settings.listen_peer, ConnectionKind::Peer, Some(&keyrings.peer))?,
            metrics: of_clients(&settings.listen_metrics)?,
        })
    }

    /// Takes sockets that are already bound, for clients and for peers.
    pub const fn of(client: Vec<Bound>, peer: Vec<Bound>) -> Self {
        Self { client, client_http: Vec::new(), peer, metrics: Vec::new() }
    }

    /// The addresses at which clients will be served.
    pub fn client_addresses(&self) -> Vec<std::net::SocketAddr> {
        self.client.iter().filter_map(Bound::socket_address).collect()
    }
}

/// Binds one socket per address. URLs that differ only in their scheme share a socket.
fn bind_all(
    urls: &[Url],
    kind: ConnectionKind,
    keyring: Option<&Arc<Keyring>>,
) -> Result<Vec<Bound>, String> {
    let places: BTreeSet<&Address> = urls.iter().map(|url| &url.place).collect();
    let one = |place: &Address| {
        let has = |is_secure| urls.contains(&Url { is_secure, place: place.clone() });
        let keyring = keyring.filter(|_| has(true)).cloned();
        let url = urls.iter().find(|url| url.place == *place);
        let named = url.map_or_else(String::new, Url::to_string);
        let bound = bind(place).map_err(|error| format!("listen {named}: {error}"))?;
        Ok(bound.with_policy(ConnectionPolicy::new(kind, has(false), keyring)))
    };
    places.into_iter().map(one).collect()
}

/// The TLS keys and certificates for clients and for peers.
#[derive(Clone)]
pub struct Keyrings {
    /// `None` if clients are served without TLS.
    pub(super) client: Option<Arc<Keyring>>,
    pub(crate) peer: Arc<Keyring>,
}

impl Keyrings {
    /// Reads all key and certificate files.
    ///
    /// # Errors
    /// Names a file that cannot be used, and what to do.
    pub fn read(settings: &Settings) -> Result<Self, String> {
        for remark in &settings.security_remarks {
            warn!("{remark}");
        }
        let open = |what, security: &Security, derived: &Option<Derived>| {
            Keyring::open_with(what, security.clone(), derived.clone()).map(Arc::new)
        };
        let client = &settings.client_security;
        let derived = &settings.from_secret;
        let can_serve = client.can_serve() || derived.client.is_some();
        Ok(Self {
            client: can_serve.then(|| open("client", client, &derived.client)).transpose()?,
            peer: open("peer", &settings.peer_security, &derived.peer)?,
        })
    }

    /// Keeps the metrics of the certificates' expiry current. Reading the expiry also reloads
    /// certificates that have changed.
    pub(crate) async fn report_expiry(self, metrics: Arc<Metrics>) {
        crate::background::keep_task_running("certificates", || self.follow_expiry(&metrics)).await;
    }

    async fn follow_expiry(&self, metrics: &Metrics) {
        // The loop ends after a pass that finds no certificate.
        let mut has_any = true;
        while std::mem::take(&mut has_any) {
            let client = self.client.iter().map(|keyring| ("client", keyring));
            for (connections, keyring) in client.chain([("peer", &self.peer)]) {
                for (certificate, end) in keyring.ends().await {
                    has_any |= end.is_some();
                    metrics.certificates.set(connections, certificate, end);
                }
            }
            let has_error = self.client.iter().chain([&self.peer]).any(|it| it.has_error());
            metrics.certificates.unusable.set(has_error.into());
            tokio::time::sleep(EXPIRY_INTERVAL).await;
        }
    }
}
