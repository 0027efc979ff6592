//! TLS files of a cluster: an authority, a certificate for all members, and one for a client.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use hyper_util::rt::TokioIo;
use quorate_test_support::tls::client_builder;
use tempfile::TempDir;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use tonic::transport::{Channel, Endpoint};

use super::api::ClientPort;
use super::ctl::Ctl;
use super::pki::{Authority, CertificateSpec, Issued, replace};
use super::{Cluster, Options};

/// An authority, a certificate for all members, and one for the client root.
pub(crate) struct Pki {
    pub(crate) dir: TempDir,
    pub(crate) authority: Authority,
    pub(crate) member: Issued,
    pub(crate) client: Issued,
}

impl Pki {
    pub(crate) fn new() -> Self {
        Self::for_hosts(CertificateSpec::default().hosts)
    }

    /// Like `new`, with these hosts in the members' certificate.
    pub(crate) fn for_hosts(hosts: &[&str]) -> Self {
        let dir = TempDir::with_prefix("pki").expect("a temporary directory");
        let authority = Authority::new(dir.path(), "ca");
        let member = authority
            .issue("member", &CertificateSpec { serial: 10, hosts, ..CertificateSpec::default() });
        let client = authority.issue("client", &as_client(11, "root"));
        Self { dir, authority, member, client }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Flags of a member that uses TLS and requires client certificates.
    pub(crate) fn flags(&self) -> Vec<String> {
        let authority = self.authority.cert();
        vec![
            flag("cert-file", &self.member.cert),
            flag("key-file", &self.member.key),
            flag("trusted-ca-file", &authority),
            "--client-cert-auth".to_owned(),
            flag("peer-cert-file", &self.member.cert),
            flag("peer-key-file", &self.member.key),
            flag("peer-trusted-ca-file", &authority),
            "--peer-client-cert-auth".to_owned(),
        ]
    }

    pub(crate) fn options(&self) -> Options {
        Options { flags: self.flags() }
    }

    /// Options with these flags and an empty revocation list.
    pub(crate) fn options_with_list(&self) -> Options {
        let list = self.path("list");
        replace(&list, &self.authority.revoke(&[99]));
        let lists = [flag("client-crl-file", &list), flag("peer-crl-file", &list)];
        Options { flags: [&self.flags()[..], &lists].concat() }
    }

    pub(crate) fn ctl(&self, cluster: &Cluster) -> Ctl {
        Ctl::find(cluster).with(shown(&self.authority.cert(), &self.client))
    }

    /// A member's client port, called with the client's certificate.
    pub(crate) fn port(&self, addr: SocketAddr) -> TlsPort {
        TlsPort::new(addr, &self.authority.cert(), &self.client)
    }

    /// A connection that trusts the authority, and shows the client's certificate.
    pub(crate) fn secure<T: Read + Write>(&self, io: T) -> StreamOwned<ClientConnection, T> {
        secured(io, &self.authority.cert(), &self.client)
    }

    /// Sets the variables with which a client program trusts the authority and uses this
    /// certificate.
    pub(crate) fn told_to(&self, mut program: Command, shown: &Issued) -> Command {
        program.env("CA_FILE", self.authority.cert());
        program.env("CERT_FILE", &shown.cert).env("KEY_FILE", &shown.key);
        program
    }
}

/// A client port with mutual TLS.
#[derive(Clone)]
pub(crate) struct TlsPort {
    addr: SocketAddr,
    connector: TlsConnector,
}

impl TlsPort {
    pub(crate) fn new(addr: SocketAddr, authority: &Path, client: &Issued) -> Self {
        let mut config = client_config(authority, client);
        config.alpn_protocols = vec![b"h2".to_vec()];
        Self { addr, connector: Arc::new(config).into() }
    }
}

impl ClientPort for TlsPort {
    fn channel(&self) -> Channel {
        let port = self.clone();
        let connect = tower::service_fn(move |_| {
            let Self { addr, connector } = port.clone();
            async move {
                let stream = tokio::net::TcpStream::connect(addr).await?;
                stream.set_nodelay(true)?;
                connector.connect(server_name(), stream).await.map(TokioIo::new)
            }
        });
        // The connector adds TLS, whatever the scheme says.
        let endpoint = Endpoint::from_shared(format!("http://{}", self.addr)).expect("a URL");
        endpoint.connect_with_connector_lazy(connect)
    }
}

/// This machine's name if it stands for 127.0.0.1 only, otherwise `localhost`. A server cannot tell
/// from the former that no other machine reaches it.
pub(crate) fn loopback_name() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let name = name.trim().to_lowercase();
    let is_listed = |line: &str| line.split_whitespace().any(|word| word == name);
    // A name that is not in this file would be sent to a name server.
    let is_local = std::fs::read_to_string("/etc/hosts").is_ok_and(|it| it.lines().any(is_listed));
    let addrs = is_local.then(|| (name.as_str(), 0).to_socket_addrs().ok()).flatten();
    let is_loopback = |addr: SocketAddr| addr.ip() == std::net::Ipv4Addr::LOCALHOST;
    if addrs.is_some_and(|mut addrs| addrs.all(is_loopback)) { name } else { "localhost".into() }
}

/// A flag with a path.
pub(crate) fn flag(name: &str, path: &Path) -> String {
    format!("--{name}={}", path.display())
}

/// Specification of a client certificate with this name.
pub(crate) fn as_client(serial: u64, common_name: &str) -> CertificateSpec<'_> {
    let purposes = &[rcgen::ExtendedKeyUsagePurpose::ClientAuth];
    CertificateSpec { serial, common_name, hosts: &[], purposes, ..CertificateSpec::default() }
}

/// Variables with which etcdctl trusts the authority and uses this certificate.
pub(crate) fn shown(authority: &Path, client: &Issued) -> Vec<(String, String)> {
    let variable = |name: &str, path: &Path| (name.to_owned(), path.display().to_string());
    vec![
        variable("ETCDCTL_CACERT", authority),
        variable("ETCDCTL_CERT", &client.cert),
        variable("ETCDCTL_KEY", &client.key),
    ]
}

/// A TLS connection that trusts this authority and uses this certificate.
pub(crate) fn secured<T: Read + Write>(
    io: T,
    authority: &Path,
    shown: &Issued,
) -> StreamOwned<ClientConnection, T> {
    let config = Arc::new(client_config(authority, shown));
    StreamOwned::new(ClientConnection::new(config, server_name()).expect("a configuration"), io)
}

pub(crate) fn server_name() -> ServerName<'static> {
    ServerName::try_from("localhost").expect("a name")
}

pub(crate) fn client_config(authority: &Path, shown: &Issued) -> ClientConfig {
    let mut roots = RootCertStore::empty();
    for one in CertificateDer::pem_file_iter(authority).expect("a file") {
        roots.add(one.expect("a certificate")).expect("an authority");
    }
    let cert = CertificateDer::from_pem_file(&shown.cert).expect("a certificate");
    let key = PrivateKeyDer::from_pem_file(&shown.key).expect("a key");
    let config = client_builder().with_root_certificates(roots);
    config.with_client_auth_cert(vec![cert], key).expect("a pair")
}

/// The certificate that a port presents.
pub(crate) fn served_certificate(addr: SocketAddr, authority: &Path, shown: &Issued) -> Vec<u8> {
    let stream = TcpStream::connect(addr).expect("somebody listens");
    let mut stream = secured(stream, authority, shown);
    stream.flush().expect("a handshake");
    stream.conn.peer_certificates().expect("a certificate")[0].to_vec()
}

/// The answer to a health request; empty if the client is refused.
pub(crate) fn health(mut stream: impl Read + Write) -> String {
    let mut answer = String::new();
    let asked = b"GET /health HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    // A refusal may become visible at any of these steps.
    let _ = stream.write_all(asked).and_then(|()| stream.read_to_string(&mut answer).map(drop));
    answer
}
