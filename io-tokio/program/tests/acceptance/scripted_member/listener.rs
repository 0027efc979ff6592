//! A listener that fails is logged, but not at each attempt.

use std::future::ready;
use std::io::{self, Write};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use quorate_io_tokio::http::Surface;
use quorate_io_tokio::logging::Lines;
use quorate_io_tokio::logging::{LogFormat, LogLevel};
use quorate_io_tokio::transport::bind::{Accepted, Bound, ConnectionSource};
use quorate_io_tokio::transport::peers::PeerPort;
use rustix::io::Errno;
use tracing_subscriber::Registry;
use tracing_subscriber::layer::SubscriberExt as _;

use super::fake::{Fake, leading, serve};
use crate::support::wait_for_async;

/// Fails, and counts the attempts.
struct OutOfFiles(Arc<AtomicUsize>);

impl ConnectionSource for OutOfFiles {
    fn next(&self) -> Accepted<'_> {
        self.0.fetch_add(1, Ordering::Relaxed);
        Box::pin(ready(Err(Errno::MFILE.into())))
    }
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
async fn descriptor_exhaustion_is_logged_once() {
    let log = Log::default();
    let lines = Lines::new(LogLevel::Warn, LogFormat::Json, log.clone());
    let _subscribed = tracing::subscriber::set_default(Registry::default().with(lines));
    let attempts = Arc::<AtomicUsize>::default();
    let bound = Bound::elsewhere(OutOfFiles(attempts.clone()), "10.0.0.1:2379".to_owned());
    let _served = serve(bound, None::<PeerPort>, Fake::new(leading()).pages(Surface::Peer));
    wait_for_async("several attempts", async || attempts.load(Ordering::Relaxed) > 5).await;
    let log = String::from_utf8(log.0.lock().unwrap().clone()).unwrap();
    assert_eq!(log.lines().count(), 1, "{log}");
    assert!(log.contains("cannot accept a connection") && log.contains("10.0.0.1:2379"), "{log}");
    assert!(log.contains("raise the limit of open files"), "{log}");
}
