//! Which certificates in a trusted CA file may issue others. etcd passes these tests as well.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use quorate_io_tokio::address::Url;
use quorate_io_tokio::tls::{Keyring, Pair, Security, Source};
use quorate_io_tokio::transport::Dialer;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, CustomExtension, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose,
};
use tokio_rustls::rustls::{ClientConnection, StreamOwned};

use crate::support::http2::connect;
use crate::support::pki::Issued;
use crate::support::secured::{Pki, health};
use crate::support::{Cluster, require_quorate};

/// A change to the certificate of an ordinary authority.
type Change = fn(&mut CertificateParams);

const AS_IS: Change = |_| {};
const NO_CA: Change = |it| it.is_ca = IsCa::ExplicitNoCa;
const NO_SIGNING: Change = |it| it.key_usages = vec![KeyUsagePurpose::DigitalSignature];
const LENGTH_0: Change = |it| it.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
const LENGTH_1: Change = |it| it.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
const NO_FLAG: Change = |it| it.is_ca = IsCa::NoCa;
const NO_USAGE: Change = |it| it.key_usages.clear();
const EXPIRED: Change = |it| it.not_after = rcgen::date_time_ymd(2001, 1, 1);
const FOR_MAIL: Change =
    |it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::EmailProtection];
const CRITICAL: Change = |it| {
    let mut extension = CustomExtension::from_oid_content(&[2, 999, 1], vec![5, 0]);
    extension.set_criticality(true);
    it.custom_extensions.push(extension);
};

/// Issuers, the trusted one first; and why a leaf below them is refused, if it is.
const CHAINS: [(&[Change], Option<&str>); 14] = [
    (&[AS_IS], None),
    (&[NO_USAGE], None),
    (&[LENGTH_0], None),
    (&[LENGTH_1, AS_IS], None),
    // The leaf itself is trusted.
    (&[], None),
    (&[NO_CA], Some("cannot sign")),
    (&[NO_FLAG], Some("cannot sign")),
    (&[NO_SIGNING], Some("cannot sign")),
    (&[AS_IS, NO_SIGNING], Some("cannot sign")),
    (&[LENGTH_0, AS_IS], Some("too many intermediates")),
    (&[LENGTH_1, AS_IS, AS_IS], Some("too many intermediates")),
    (&[EXPIRED], Some("has expired")),
    (&[FOR_MAIL], Some("incompatible key usage")),
    (&[CRITICAL], Some("unhandled critical extension")),
];

/// Writes a leaf with its intermediates. Returns it, and the certificate to trust.
fn issue(dir: &Path, number: usize, changes: &[Change]) -> (Issued, String) {
    let mut chain: Vec<CertifiedIssuer<'static, KeyPair>> = Vec::new();
    let leaf: Change = |it| {
        NO_CA(it);
        NO_SIGNING(it);
    };
    for (place, change) in changes.iter().chain([&leaf]).enumerate() {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, format!("{number}.{place}"));
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        change(&mut params);
        let key = KeyPair::generate().unwrap();
        let made = match chain.last() {
            Some(issuer) => CertifiedIssuer::signed_by(params, key, issuer),
            None => CertifiedIssuer::self_signed(params, key),
        };
        chain.push(made.unwrap());
    }
    let [cert, key] = ["pem", "key"].map(|end| dir.join(format!("{number}.{end}")));
    let shown = chain.iter().rev().take(changes.len().max(1));
    fs::write(&cert, shown.map(|one| one.pem()).collect::<String>()).unwrap();
    fs::write(&key, chain.last().unwrap().key().serialize_pem()).unwrap();
    (Issued { cert, key }, chain[0].pem())
}

/// Issues all chains, and adds their first certificates to the trusted CA file.
fn issue_all(pki: &Pki) -> Vec<(Issued, Option<&'static str>)> {
    let mut trusted = pki.authority.pem();
    let mut all = Vec::new();
    for (number, (changes, refusal)) in CHAINS.into_iter().enumerate() {
        let (issued, anchor) = issue(pki.dir.path(), number, changes);
        trusted.push_str(&anchor);
        all.push((issued, refusal));
    }
    fs::write(pki.authority.cert(), trusted).unwrap();
    all
}

fn keyring(pki: &Pki, own: &Issued) -> Arc<Keyring> {
    let source = |path| Source::new("file", path);
    let pair = Some(Pair { cert: source(&own.cert), key: source(&own.key) });
    let trusted_ca = Some(Source::new("file", pki.authority.cert()));
    Arc::new(Keyring::open("test", Security { pair, trusted_ca, ..Security::default() }).unwrap())
}

async fn is_admitted(keyring: &Arc<Keyring>, port: SocketAddr) -> bool {
    let config = keyring.fresh().await.client.clone();
    let connection = ClientConnection::new(config, port.ip().into()).unwrap();
    health(StreamOwned::new(connection, connect(port))).starts_with("HTTP/1.1")
}

#[test]
async fn only_authorities_issue_certificates_of_clients_and_peers() {
    let pki = Pki::new();
    let all = issue_all(&pki);
    let cluster = Cluster::start_with(1, &pki.options());
    let member = &cluster.members[0];
    for (issued, refusal) in &all {
        for port in [member.client, member.peer] {
            let is_admitted = is_admitted(&keyring(&pki, issued), port).await;
            assert_eq!(is_admitted, refusal.is_none(), "{issued:?} at {port}");
        }
    }
}

#[test]
async fn only_authorities_issue_certificates_of_servers() {
    require_quorate();
    let pki = Pki::new();
    let all = issue_all(&pki);
    let dialer = Dialer::new(keyring(&pki, &pki.client));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = Url::parse(&format!("https://{}", listener.local_addr().unwrap())).unwrap();
    for (issued, refusal) in &all {
        let config = keyring(&pki, issued).fresh().await.server.clone().unwrap();
        let serving = async {
            let (stream, _) = listener.accept().await.unwrap();
            tokio_rustls::TlsAcceptor::from(config).accept(stream).await
        };
        match (tokio::join!(dialer.check(&url), serving).0, refusal) {
            (Ok(()), None) => {}
            (Err(error), Some(why)) if error.contains(why) => {}
            (outcome, _) => panic!("{issued:?}: {outcome:?}"),
        }
    }
}
