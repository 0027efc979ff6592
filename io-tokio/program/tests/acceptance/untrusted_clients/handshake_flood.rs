//! Thousands of incomplete TLS handshakes, while a regular client uses the member.

use std::io::Write as _;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{ClientConfig, ClientConnection, RootCertStore};

use super::attacks::take_turn;
use crate::support::Cluster;
use crate::support::secured::Pki;

/// Ends a storm when dropped, also after a failed assertion; the test would otherwise wait for its
/// threads for ever.
struct StopGuard<'a>(&'a AtomicBool);

impl Drop for StopGuard<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Connections that send nothing, and some that send half a message, thousands per second.
#[test]
fn half_open_handshakes_starve_no_client() {
    let _turn = take_turn();
    let pki = Pki::new();
    super::use_memory_for_data();
    let cluster = Cluster::start_with(1, &pki.options());
    let ctl = pki.ctl(&cluster);
    ctl.run(&["put", "a", "1"]);
    let watch = ctl.follow(&["watch", "a", "--rev=2"]);
    assert_eq!(watch.next_lines(3), ["PUT", "a", "1"]);

    let address = cluster.members[0].client;
    let is_over = AtomicBool::new(false);
    let hello = client_hello();
    std::thread::scope(|scope| {
        let calm = StopGuard(&is_over);
        for words in [&[][..], &hello[..40], &hello] {
            let is_over = &is_over;
            scope.spawn(move || storm(address, words, is_over));
        }
        // There are more connections than the member keeps, and all are still waiting.
        std::thread::sleep(Duration::from_secs(2));
        let mut slowest = Duration::ZERO;
        for number in 0..10 {
            let begun = Instant::now();
            let value = number.to_string();
            assert_eq!(ctl.run(&["put", "a", &value]), "OK\n");
            slowest = slowest.max(begun.elapsed());
            assert_eq!(watch.next_lines(3), ["PUT", "a", value.as_str()]);
        }
        drop(calm);
        assert!(slowest < Duration::from_secs(5), "{slowest:?}");
        eprintln!("the slowest of ten in the storm took {slowest:?}");
    });
    assert_eq!(ctl.run(&["put", "a", "calm"]), "OK\n");
}

/// Keeps hundreds of connections open that have sent these bytes, and replaces the oldest by new
/// ones.
fn storm(address: SocketAddr, words: &[u8], is_over: &AtomicBool) {
    const KEPT: usize = 700;
    let mut kept = std::collections::VecDeque::new();
    while !is_over.load(Ordering::Relaxed) {
        let Ok(mut stream) = TcpStream::connect_timeout(&address, Duration::from_secs(1)) else {
            continue;
        };
        // Rejected connections are replaced, too.
        let _ = stream.write_all(words);
        kept.push_back(stream);
        if kept.len() > KEPT {
            kept.pop_front();
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

/// The first message of a TLS client.
fn client_hello() -> Vec<u8> {
    let config = ClientConfig::builder().with_root_certificates(RootCertStore::empty());
    let config = Arc::new(config.with_no_client_auth());
    let name = ServerName::try_from("localhost").unwrap();
    let mut hello = Vec::new();
    ClientConnection::new(config, name).unwrap().write_tls(&mut hello).unwrap();
    hello
}
