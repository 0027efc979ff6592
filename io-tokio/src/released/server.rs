//! The server and its ports, for the released settings.

use std::sync::Arc;

use super::cli::Settings;
use crate::member::Member;
use crate::metrics::Metrics;
pub use crate::process::{Signals, main, raise_descriptors};
use crate::server::{End, Keyrings, MemberServer, Ports};
use crate::spans::Spans;
use crate::tokens::Tokens;
use crate::transport::{Dialer, IoThreads};

#[deprecated(note = "use `MemberServer`")]
pub struct Server<'a> {
    pub settings: &'a Settings,
    pub metrics: Arc<Metrics>,
    pub tokens: Tokens,
    pub spans: Option<Spans>,
    pub dialer: Dialer,
    pub peer_threads: &'a IoThreads,
    pub io_threads: &'a IoThreads,
}

impl Server<'_> {
    pub async fn run(
        &self,
        member: Member,
        ports: Ports,
        signal: impl Future<Output = i32>,
    ) -> End {
        let settings = self.settings.into();
        let metrics = Arc::clone(&self.metrics);
        let dialer = self.dialer.clone();
        let mut server =
            MemberServer::new(&settings, metrics, dialer, self.peer_threads, self.io_threads);
        server.tokens = self.tokens.clone();
        server.spans = self.spans.clone();
        server.run(member, ports, signal).await
    }
}

#[doc(hidden)]
impl Ports {
    #[deprecated(note = "use `Ports::listen`")]
    pub fn bind(settings: &Settings, keyrings: &Keyrings) -> Result<Self, String> {
        Self::listen(&settings.into(), keyrings)
    }
}

#[doc(hidden)]
impl Keyrings {
    #[deprecated(note = "use `Keyrings::read`")]
    pub fn open(settings: &Settings) -> Result<Self, String> {
        Self::read(&settings.into())
    }
}
