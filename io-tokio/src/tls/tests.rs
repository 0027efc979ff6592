use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_test_support::pki::{Authority, CertificateSpec, Issued, replace, self_signed};
use rcgen::ExtendedKeyUsagePurpose;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_rustls::rustls::CipherSuite;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, pem::PemObject as _};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::*;

fn pair(issued: &Issued) -> Option<Pair> {
    let cert = Source::new("cert-file", &issued.cert);
    Some(Pair { cert, key: Source::new("key-file", &issued.key) })
}

fn secured(own: &Issued, authority: &Path) -> Security {
    Security {
        pair: pair(own),
        trusted_ca: Some(Source::new("trusted-ca-file", authority)),
        ..Security::default()
    }
}

fn keyring(security: Security) -> Arc<Keyring> {
    Arc::new(Keyring::open("test", security).unwrap())
}

fn refusal(security: Security) -> String {
    Keyring::open("test", security).unwrap_err()
}

/// The result of a handshake on each side.
#[derive(Debug)]
struct Met {
    server: Result<Option<CertificateDer<'static>>, String>,
    client: Result<CertificateDer<'static>, String>,
    suite: Option<CipherSuite>,
}

impl Met {
    /// The server's error.
    fn error(self) -> String {
        self.server.unwrap_err()
    }
}

async fn meet_as(server: &Arc<Keyring>, client: &Arc<Keyring>, host: &str) -> Met {
    let (near, far) = tokio::io::duplex(64 << 10);
    let config = server.fresh().await.server.clone().unwrap();
    let serving = async {
        let mut stream = TlsAcceptor::from(config).accept(near).await?;
        let shown = stream.get_ref().1.peer_certificates().map(|chain| chain[0].clone());
        stream.write_all(b"!").await?;
        stream.shutdown().await?;
        Ok::<_, io::Error>(shown.map(CertificateDer::into_owned))
    };
    let name = ServerName::try_from(host.to_owned()).unwrap();
    let connector = TlsConnector::from(client.fresh().await.client.clone());
    let dialing = async {
        let mut stream = connector.connect(name, far).await?;
        // The client learns only now whether the server accepts its certificate.
        stream.read_u8().await?;
        let session = stream.get_ref().1;
        let suite = session.negotiated_cipher_suite().map(|suite| suite.suite());
        Ok::<_, io::Error>((session.peer_certificates().unwrap()[0].clone().into_owned(), suite))
    };
    let (served, dialed) = tokio::join!(serving, dialing);
    let suite = dialed.as_ref().ok().and_then(|(_, suite)| *suite);
    Met {
        server: served.map_err(|error| explain(&error)),
        client: dialed.map(|(shown, _)| shown).map_err(|error| explain(&error)),
        suite,
    }
}

async fn meet(server: &Arc<Keyring>, client: &Arc<Keyring>) -> Met {
    meet_as(server, client, "localhost").await
}

fn der(issued: &Issued) -> CertificateDer<'static> {
    CertificateDer::from_pem_file(&issued.cert).unwrap()
}

/// Repeats the handshake until the outcome is as expected.
async fn meet_until(server: &Arc<Keyring>, client: &Arc<Keyring>, is_so: impl Fn(&Met) -> bool) {
    let begun = Instant::now();
    loop {
        let met = meet(server, client).await;
        if is_so(&met) {
            return;
        }
        assert!(begun.elapsed() < Duration::from_secs(10), "{met:?}");
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}

#[tokio::test]
async fn mutual_tls_works_with_every_key_type() {
    let dir = TempDir::new().unwrap();
    let authority = Authority::new(dir.path(), "ca");
    for algorithm in [
        &rcgen::PKCS_ECDSA_P256_SHA256,
        &rcgen::PKCS_ECDSA_P384_SHA384,
        &rcgen::PKCS_ECDSA_P521_SHA512,
        &rcgen::PKCS_ED25519,
        &rcgen::PKCS_RSA_SHA256,
    ] {
        let own = authority.issue(
            "own",
            &CertificateSpec { algorithm, common_name: "me", ..CertificateSpec::default() },
        );
        let keyring = keyring(secured(&own, &authority.cert()));
        for host in ["localhost", "127.0.0.1", "::1"] {
            let met = meet_as(&keyring, &keyring, host).await;
            assert_eq!(met.server.unwrap().unwrap(), der(&own));
            assert_eq!(met.client.unwrap(), der(&own));
        }
        assert_eq!(common_name(&der(&own)).as_deref(), Some("me"));
    }
}

#[tokio::test]
async fn files_that_change_are_used_and_broken_ones_are_not() {
    let dir = TempDir::new().unwrap();
    let authority = Authority::new(dir.path(), "ca");
    let first = authority.issue("server", &CertificateSpec::default());
    let client =
        authority.issue("client", &CertificateSpec { serial: 2, ..CertificateSpec::default() });
    let list = dir.path().join("crl");
    replace(&list, &authority.revoke(&[77]));
    let server = keyring(Security {
        crl: Some(Source::new("client-crl-file", &list)),
        ..secured(&first, &authority.cert())
    });
    let caller = keyring(secured(&client, &authority.cert()));
    assert!(meet(&server, &caller).await.client.is_ok());

    let old = der(&first);
    authority.issue("server", &CertificateSpec { serial: 3, ..CertificateSpec::default() });
    meet_until(&server, &caller, |met| met.client.as_ref().is_ok_and(|shown| *shown != old)).await;

    let renewed = der(&first);
    for broken in ["", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"] {
        replace(&first.cert, broken.as_bytes());
        tokio::time::sleep(3 * LOOK_INTERVAL).await;
        assert_eq!(meet(&server, &caller).await.client.unwrap(), renewed);
    }
    fs::remove_file(&first.cert).unwrap();
    tokio::time::sleep(3 * LOOK_INTERVAL).await;
    assert_eq!(meet(&server, &caller).await.client.unwrap(), renewed);

    let third =
        authority.issue("server", &CertificateSpec { serial: 4, ..CertificateSpec::default() });
    let third = der(&third);
    meet_until(&server, &caller, |met| met.client.as_ref().is_ok_and(|shown| *shown == third))
        .await;

    replace(&list, &authority.revoke(&[77, 2]));
    meet_until(&server, &caller, |met| met.server.is_err()).await;
    assert!(meet(&server, &caller).await.error().starts_with("certificate revoked"));

    replace(&list, &authority.revoke(&[77]));
    let other = Authority::new(dir.path(), "other");
    meet_until(&server, &caller, |met| met.server.is_ok()).await;
    replace(&authority.cert(), other.pem().as_bytes());
    meet_until(&server, &caller, |met| met.server.is_err()).await;
    let both = [other.pem(), authority.pem()].concat();
    replace(&authority.cert(), both.as_bytes());
    meet_until(&server, &caller, |met| met.server.is_ok()).await;
}

#[tokio::test]
async fn concurrent_callers_share_one_reload() {
    let dir = TempDir::new().unwrap();
    let authority = Authority::new(dir.path(), "ca");
    let own = authority.issue("own", &CertificateSpec { serial: 1, ..CertificateSpec::default() });
    let keyring = keyring(secured(&own, &authority.cert()));
    let before = keyring.fresh().await;
    // No handshake for more than a second.
    tokio::time::sleep(Duration::from_millis(1_100)).await;
    authority.issue("own", &CertificateSpec { serial: 2, ..CertificateSpec::default() });
    let (first, second) = tokio::join!(keyring.fresh(), keyring.fresh());
    assert!(!Arc::ptr_eq(&first, &before));
    assert!(Arc::ptr_eq(&first, &second));
}

#[tokio::test]
async fn missing_or_wrong_client_certificate_is_refused_with_advice() {
    let dir = TempDir::new().unwrap();
    let authority = Authority::new(dir.path(), "ca");
    let own = authority.issue("own", &CertificateSpec::default());
    let server = keyring(secured(&own, &authority.cert()));
    let nameless = Security { pair: None, ..secured(&own, &authority.cert()) };
    let met = meet(&server, &keyring(nameless)).await;
    let cure = "remote error: tls: certificate required; the other side asks for a client ";
    assert!(met.client.as_ref().unwrap_err().starts_with(cure));
    assert!(met.error().starts_with("client didn't provide a certificate; give it one"));

    let other_ca = Authority::new(dir.path(), "other");
    let server_only = [ExtendedKeyUsagePurpose::ServerAuth];
    let any = [ExtendedKeyUsagePurpose::Any];
    for (issuer, wanted, expected) in [
        (
            &other_ca,
            CertificateSpec::default(),
            "x509: certificate signed by unknown authority; add its",
        ),
        (
            &authority,
            CertificateSpec { lasts: (-9, -1), ..CertificateSpec::default() },
            "x509: certificate has expired: it was valid until ",
        ),
        (
            &authority,
            CertificateSpec { lasts: (1, 9), ..CertificateSpec::default() },
            "x509: certificate is not valid ",
        ),
        (
            &authority,
            CertificateSpec { purposes: &server_only, ..CertificateSpec::default() },
            "x509: certificate specifies an incompatible key usage; issue one whose extended",
        ),
        (
            &authority,
            CertificateSpec { is_authority: true, ..CertificateSpec::default() },
            "x509: a CA certificate is used as a host's certificate; add this very certificate",
        ),
        (&authority, CertificateSpec { purposes: &any, ..CertificateSpec::default() }, ""),
        (&authority, CertificateSpec { purposes: &[], ..CertificateSpec::default() }, ""),
    ] {
        let shown = issuer.issue("shown", &wanted);
        let met = meet(&server, &keyring(secured(&shown, &authority.cert()))).await;
        let error = met.server.err().unwrap_or_default();
        assert!(error.starts_with(expected), "{error}");
        assert_eq!(error.is_empty(), expected.is_empty(), "{error}");
    }
}

#[tokio::test]
async fn server_certificate_must_match_the_name() {
    let dir = TempDir::new().unwrap();
    let authority = Authority::new(dir.path(), "ca");
    let own = authority
        .issue("own", &CertificateSpec { hosts: &["127.0.0.1"], ..CertificateSpec::default() });
    let keyring = keyring(secured(&own, &authority.cert()));
    let met = meet_as(&keyring, &keyring, "localhost").await;
    let error = met.client.unwrap_err();
    let expected = "x509: certificate is valid for 127.0.0.1, not localhost; issue one";
    assert!(error.starts_with(expected), "{error}");
    assert!(met.server.unwrap_err().starts_with("remote error: tls: bad certificate;"));
}

#[tokio::test]
async fn one_self_signed_ca_can_be_every_members_certificate() {
    let dir = TempDir::new().unwrap();
    for is_authority in [true, false] {
        let wanted =
            CertificateSpec { is_authority, common_name: "all", ..CertificateSpec::default() };
        let own = self_signed(dir.path(), "all", &wanted);
        let everybody = keyring(secured(&own, &own.cert));
        assert!(meet(&everybody, &everybody).await.server.unwrap().is_some());
        let expired =
            self_signed(dir.path(), "old", &CertificateSpec { lasts: (-9, -1), ..wanted });
        let everybody = keyring(secured(&expired, &expired.cert));
        let error = meet(&everybody, &everybody).await.client.unwrap_err();
        assert!(error.starts_with("x509: certificate has expired"), "{error}");
    }
}

#[tokio::test]
async fn ca_is_trusted_only_while_it_is_valid() {
    let dir = TempDir::new().unwrap();
    let old = Authority::lasting(dir.path(), "ca", (-9, -1));
    let own = old.issue("own", &CertificateSpec::default());
    let expired = keyring(secured(&own, &old.cert()));
    let error = meet(&expired, &expired).await.client.unwrap_err();
    assert!(error.starts_with("x509: certificate has expired"), "{error}");
    // Two certificates of one authority: the renewed one before or after the old one.
    let renewed = old.renewed();
    for both in [[old.pem(), renewed.clone()], [renewed, old.pem()]] {
        replace(&old.cert(), both.concat().as_bytes());
        let keyring = keyring(secured(&own, &old.cert()));
        assert!(meet(&keyring, &keyring).await.server.is_ok());
    }
}

#[tokio::test]
async fn allowed_names_are_checked_on_both_sides() {
    let dir = TempDir::new().unwrap();
    let authority = Authority::new(dir.path(), "ca");
    let wanted = CertificateSpec {
        common_name: "alice",
        hosts: &["alice.test", "localhost"],
        ..CertificateSpec::default()
    };
    let own = authority.issue("own", &wanted);
    let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    for (allowed, is_in) in [
        (Allowed::CommonNames(names(&["bob", "alice"])), true),
        (Allowed::CommonNames(names(&["bob"])), false),
        (Allowed::Hostnames(names(&["bob.test", "alice.test"])), true),
        (Allowed::Hostnames(names(&["alice"])), false),
    ] {
        let open = keyring(secured(&own, &authority.cert()));
        let choosy = keyring(Security { allowed, ..secured(&own, &authority.cert()) });
        for (server, client) in [(&choosy, &open), (&open, &choosy)] {
            let met = meet(server, client).await;
            assert_eq!(met.server.is_ok(), is_in);
            let complaints = [met.server.err(), met.client.err()].map(Option::unwrap_or_default);
            let says = |words: &str| complaints.iter().any(|one| one.starts_with(words));
            assert_eq!(says("client certificate authentication failed:"), !is_in);
            assert_eq!(says("remote error: tls: bad certificate;"), !is_in);
        }
    }
}

#[tokio::test]
async fn revocation_lists_are_read_in_der_and_in_pem_however_old_they_are() {
    let dir = TempDir::new().unwrap();
    let authority = Authority::new(dir.path(), "ca");
    let own = authority
        .issue("own", &CertificateSpec { serial: 0x8000_0000, ..CertificateSpec::default() });
    let der = authority.revoke(&[5, 0x8000_0000]);
    let encoded = base64::Engine::encode(&base64::engine::general_purpose::STANDARD, &der);
    let pem = format!("-----BEGIN X509 CRL-----\n{encoded}\n-----END X509 CRL-----\n");
    let list = dir.path().join("crl");
    for (bytes, is_in) in [(der, false), (pem.into_bytes(), false), (authority.revoke(&[]), true)] {
        replace(&list, &bytes);
        let crl = Some(Source::new("client-crl-file", &list));
        let server = keyring(Security { crl, ..secured(&own, &authority.cert()) });
        let met = meet(&server, &keyring(secured(&own, &authority.cert()))).await;
        assert_eq!(met.server.is_ok(), is_in, "{met:?}");
    }
    replace(&list, b"nothing");
    let crl = Some(Source::new("client-crl-file", &list));
    let why = refusal(Security { crl, ..secured(&own, &authority.cert()) });
    assert!(why.contains("is no certificate revocation list: it holds none; write one"), "{why}");
}

#[tokio::test]
async fn suites_and_versions_are_those_of_the_flags() {
    let dir = TempDir::new().unwrap();
    let authority = Authority::new(dir.path(), "ca");
    let own = authority.issue("own", &CertificateSpec::default());
    let speaking = |min, max, suites| {
        let suites: Option<&str> = suites;
        let suites = suites.map(|names| Protocol::parse_suites(names).unwrap().0);
        let protocol = Protocol { min, max, suites };
        keyring(Security { protocol, ..secured(&own, &authority.cert()) })
    };
    use Version::{Tls12, Tls13};
    let aes = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
    let chacha = "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305";
    let any = speaking(Tls12, Tls13, None);
    let only_12 = speaking(Tls12, Tls12, None);
    let only_13 = speaking(Tls13, Tls13, None);
    let met = meet(&any, &any).await;
    assert!(met.suite.unwrap().as_str().unwrap().starts_with("TLS13_"));
    let met = meet(&speaking(Tls12, Tls12, Some(chacha)), &any).await;
    assert_eq!(met.suite, Some(CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256));
    let met = meet(&only_13, &only_12).await;
    assert!(met.error().starts_with("tls: client offered only unsupported versions;"));
    let met = meet(&speaking(Tls12, Tls12, Some(aes)), &speaking(Tls12, Tls12, Some(chacha))).await;
    assert!(met.error().starts_with("tls: no cipher suite supported by both"));
    // Suites of 1.3 cannot be chosen.
    assert!(meet(&speaking(Tls12, Tls13, Some(aes)), &only_13).await.server.is_ok());
}

#[tokio::test]
async fn members_with_self_signed_certificates_trust_each_other() {
    let dir = TempDir::new().unwrap();
    let made = |name: &str| Security {
        self_made: Some(SelfMade {
            flag: "peer-auto-tls",
            dir: dir.path().join(name).join("peer"),
            hosts: vec!["localhost".to_owned(), "10.0.0.1".to_owned()],
            validity_years: 2,
        }),
        ..Security::default()
    };
    let a = keyring(made("a"));
    let b = keyring(made("b"));
    let met = meet_as(&a, &b, "elsewhere.test").await;
    assert_eq!(met.server.unwrap(), None);
    let shown = met.client.unwrap();
    assert!(check_address(&shown, [10, 0, 0, 1].into()).is_ok());
    let again = meet(&keyring(made("a")), &b).await;
    assert_eq!(again.client.unwrap(), shown, "made once");
    let key = dir.path().join("a/peer/key.pem");
    let mode = std::os::unix::fs::PermissionsExt::mode(&fs::metadata(key).unwrap().permissions());
    assert_eq!(mode & 0o777, 0o600);
}

#[test]
fn unusable_files_are_refused_with_advice() {
    let dir = TempDir::new().unwrap();
    let authority = Authority::new(dir.path(), "ca");
    let a = authority.issue("a", &CertificateSpec::default());
    let b = authority.issue("b", &CertificateSpec::default());
    let file = |name: &str, bytes: &[u8]| {
        let path = dir.path().join(name);
        fs::write(&path, bytes).unwrap();
        path
    };
    let encrypted = b"-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n";
    for (cert, key, expected) in [
        (a.cert.clone(), b.key.clone(), "does not belong to the certificate in --cert-file"),
        (a.cert.clone(), dir.path().join("none"), "cannot read --key-file"),
        (a.cert.clone(), file("locked", encrypted), "is encrypted; write it without a passphrase"),
        (a.cert.clone(), a.cert.clone(), "holds no private key in PEM"),
        (a.key.clone(), a.key.clone(), "holds no certificate in PEM; write one into it"),
        (file("der", &der(&a)), a.key.clone(), "is DER, not PEM; convert it: openssl x509"),
    ] {
        let why = refusal(secured(&Issued { cert, key }, &authority.cert()));
        assert!(why.contains(expected), "{why}");
    }
    let why = refusal(secured(&a, &file("empty", b"")));
    assert!(why.contains("--trusted-ca-file") && why.contains("holds no certificate"), "{why}");
}

#[test]
fn a_certificate_that_names_hosts_comes_from_one_of_them() {
    let dir = TempDir::new().unwrap();
    let authority = Authority::new(dir.path(), "ca");
    let loopback = [127, 0, 0, 1].into();
    for (hosts, is_in) in [
        (&[][..], true),
        (&["127.0.0.1"], true),
        (&["10.1.2.3", "localhost"], true),
        (&["10.1.2.3"], false),
        (&["localhost.invalid"], false),
    ] {
        let cert =
            der(&authority.issue("host", &CertificateSpec { hosts, ..CertificateSpec::default() }));
        assert_eq!(check_address(&cert, loopback).is_ok(), is_in, "{hosts:?}");
        let mapped: std::net::IpAddr = "::ffff:127.0.0.1".parse().unwrap();
        assert_eq!(check_address(&cert, mapped).is_ok(), is_in, "{hosts:?}");
    }
    let cert = der(&authority
        .issue("host", &CertificateSpec { hosts: &["10.1.2.3"], ..CertificateSpec::default() }));
    let why = check_address(&cert, loopback).unwrap_err();
    assert!(why.contains("does not match any of DNSNames") && why.contains("; issue one"), "{why}");
}
