use std::io::{Read as _, Write as _};
use std::net::TcpListener;

use quorate_core::ids::ClusterId;
use quorate_core::membership::MemberRecord;

use super::*;
use crate::cli::settings::Settings;
use crate::tls::{Keyring, Security};

/// The settings of member c, with members a and b at those ports.
fn settings(a: u16, b: u16) -> Settings {
    crate::bootstrap::tests::settings(&[
        "--name=c",
        "--initial-advertise-peer-urls=http://127.0.0.1:3",
        &format!(
            "--initial-cluster=a=http://127.0.0.1:{a},b=http://localhost:{b},c=http://127.0.0.1:3"
        ),
        "--initial-cluster-state=existing",
    ])
}

/// The members at these ports. Those at `published` have served.
fn members(ports: &[u16], published: &[u16]) -> Vec<MemberRecord> {
    let url = |port: &u16| format!("http://127.0.0.1:{port}");
    let member = |port: &u16| MemberRecord {
        id: u64::from(*port) + 10,
        peer_urls: vec![url(port)],
        client_urls: published.contains(port).then(|| url(&4)).into_iter().collect(),
        ..MemberRecord::default()
    };
    ports.iter().map(member).collect()
}

/// Two listeners, and their ports.
fn listen() -> ([TcpListener; 2], [u16; 2]) {
    let listeners = [(); 2].map(|()| TcpListener::bind(("127.0.0.1", 0)).unwrap());
    let ports = listeners.each_ref().map(|listener| listener.local_addr().unwrap().port());
    (listeners, ports)
}

/// Joins two members that both answer with the list for their ports.
fn join_with(list: impl Fn(u16, u16) -> Vec<MemberRecord>) -> Result<Bootstrap, BootstrapError> {
    let (listeners, [a, b]) = listen();
    listeners.into_iter().for_each(|listener| tell(listener, vec![list(a, b)]));
    join_by(&settings(a, b))
}

#[test]
fn a_member_finds_itself_by_its_urls() {
    for own in ["http://127.0.0.1:3", "http://localhost:3"] {
        let found = join_with(|a, b| {
            let mut members = members(&[3, a, b], &[]);
            members[0].peer_urls = vec![own.to_owned()];
            members
        });
        let Bootstrap { member, cluster, is_new, peers, .. } = found.unwrap();
        assert_eq!((member, cluster, is_new, peers.len()), (MemberId(13), ClusterId(7), false, 3));
    }
}

#[test]
fn mismatch_error_shows_both_member_lists() {
    let few = join_with(|a, b| members(&[a, b], &[])).unwrap_err().to_string();
    assert!(few.contains("member count is unequal"), "{few}");
    let other = join_with(|a, b| members(&[a, b, 4], &[])).unwrap_err().to_string();
    assert!(other.contains("http://127.0.0.1:3"), "{other}");
}

/// Answers each request with the next of these lists of members.
fn tell(listener: TcpListener, lists: Vec<Vec<MemberRecord>>) {
    std::thread::spawn(move || {
        for list in lists.iter().map(|list| serde_json::to_string(list).unwrap()) {
            let (mut asker, _) = listener.accept().unwrap();
            assert!(asker.read(&mut [0; 1024]).unwrap() > 0);
            let head = "HTTP/1.1 200 OK\r\nconnection: close\r\nx-etcd-cluster-id: 7";
            let answer = format!("{head}\r\ncontent-length: {}\r\n\r\n{list}", list.len());
            asker.write_all(answer.as_bytes()).unwrap();
        }
    });
}

fn join_by(settings: &Settings) -> Result<Bootstrap, BootstrapError> {
    let dialer = Dialer::new(Keyring::open("peer", Security::default()).unwrap().into());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(Bootstrap::determine(settings, &dialer))
}

#[test]
fn outdated_member_list_is_ignored() {
    let ([old, new], [a, b]) = listen();
    tell(old, vec![members(&[a, b], &[])]);
    tell(new, vec![members(&[a, b, 3], &[])]);
    assert_eq!(join_by(&settings(a, b)).unwrap().member, MemberId(13));
}

#[test]
fn members_that_are_still_starting_are_asked_again() {
    let ([down, starting], [a, b]) = listen();
    drop(down);
    tell(starting, vec![Vec::new(), Vec::new(), members(&[a, b, 3], &[])]);
    assert_eq!(join_by(&settings(a, b)).unwrap().member, MemberId(13));
}

#[test]
fn a_member_has_served_if_others_know_where_clients_reach_it() {
    for published in [&[][..], &[3]] {
        let found = join_with(|a, b| members(&[a, b, 3], published)).unwrap();
        assert_eq!(found.has_served, !published.is_empty());
    }
}
