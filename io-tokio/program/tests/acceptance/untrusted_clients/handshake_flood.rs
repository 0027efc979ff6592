//! Thousands of incomplete TLS handshakes, while a regular client uses the member.

use std::collections::VecDeque;
use std::io::Write as _;
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use quorate_test_support::tls::client_builder;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{ClientConnection, RootCertStore};

use crate::support::secured::Pki;
use crate::support::{Cluster, let_pass, require_quorate, wait_for_some};

/// The attacker keeps this many connections of each kind. Together they are more than the member
/// lets wait.
const KEPT: usize = 700;

/// Connections send nothing, half a message, or the first message. New ones replace the oldest.
#[test]
fn half_open_handshakes_starve_no_client() {
    super::require_open_files();
    let pki = Pki::new();
    let cluster = Cluster::start_with(1, &pki.options());
    let ctl = pki.ctl(&cluster);
    ctl.run(&["put", "a", "1"]);
    let watch = ctl.follow(&["watch", "a", "--rev=2"]);
    assert_eq!(watch.next_lines(3), ["PUT", "a", "1"]);

    let address = cluster.members[0].client;
    let hello = client_hello();
    let mut kept = VecDeque::new();
    let mut connect = || {
        for bytes in [&[][..], &hello[..40], &hello] {
            let mut stream = TcpStream::connect(address).expect("the member accepts connections");
            // The member may have closed it already.
            let _ = stream.write_all(bytes);
            kept.push_front(stream);
        }
        kept.truncate(3 * KEPT);
    };
    (0..KEPT).for_each(|_| connect());
    for value in (0..10).map(|number| number.to_string()) {
        std::thread::scope(|scope| {
            scope.spawn(|| assert_eq!(ctl.run(&["put", "a", &value]), "OK\n"));
            for _ in 0..KEPT / 10 {
                let_pass(Duration::from_millis(1));
                connect();
            }
        });
        assert_eq!(watch.next_lines(3), ["PUT", "a", value.as_str()]);
    }
    assert_eq!(ctl.run(&["put", "a", "calm"]), "OK\n");
}

/// A client that closes with unread bytes sends a reset, as a killed member does.
#[test]
fn client_that_leaves_during_its_handshake_is_not_logged_as_rejected() {
    require_quorate();
    let pki = Pki::new();
    let cluster = Cluster::start_with(1, &pki.options().and(&["--log-level=debug"]));
    let member = &cluster.members[0];
    let hello = client_hello();
    for bytes in [&hello[..40], &hello] {
        let mut stream = TcpStream::connect(member.client).unwrap();
        stream.write_all(bytes).unwrap();
        if bytes == hello {
            stream.peek(&mut [0]).unwrap();
        }
        let from = format!("\"remote-addr\":\"{}\"", stream.local_addr().unwrap());
        drop(stream);
        let is_about_it = |line: &&str| line.contains(&from) && line.ends_with('}');
        let line =
            wait_for_some(&from, || member.log().lines().find(is_about_it).map(String::from));
        assert!(line.contains("closed a connection before its first request"), "{line}");
    }
}

/// The first message of a TLS client.
fn client_hello() -> Vec<u8> {
    let config = client_builder().with_root_certificates(RootCertStore::empty());
    let config = Arc::new(config.with_no_client_auth());
    let name = ServerName::try_from("localhost").unwrap();
    let mut hello = Vec::new();
    ClientConnection::new(config, name).unwrap().write_tls(&mut hello).unwrap();
    hello
}
