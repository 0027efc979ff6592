//! Flags, ports and certificates for members that a benchmark starts on this machine.

use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};

use quorate_io_tokio::client::connector::Secure;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

use super::Outcome;

/// Larger than the default quota, because some stores are.
const QUOTA_BYTES: u64 = 64 << 30;

/// The data directory of a member.
pub fn data_dir(dir: &Path, number: usize) -> PathBuf {
    dir.join(format!("m{number}"))
}

/// The flags of a member of a new cluster, which suit Quorate and etcd.
pub fn member_flags(
    number: usize,
    clients: &[SocketAddr],
    peers: &[SocketAddr],
    dir: &Path,
) -> Vec<String> {
    let client = clients[number];
    let peer = peers[number];
    let everyone = peers.iter().enumerate().map(|(n, peer)| format!("m{n}=http://{peer}"));
    vec![
        format!("--name=m{number}"),
        format!("--data-dir={}", data_dir(dir, number).display()),
        format!("--listen-client-urls=http://{client}"),
        format!("--advertise-client-urls=http://{client}"),
        format!("--listen-peer-urls=http://{peer}"),
        format!("--initial-advertise-peer-urls=http://{peer}"),
        format!("--initial-cluster={}", everyone.collect::<Vec<_>>().join(",")),
        "--initial-cluster-token=compare".into(),
        format!("--quota-backend-bytes={QUOTA_BYTES}"),
        "--initial-cluster-state=new".into(),
    ]
}

/// Writes an authority to that folder, and one certificate for all members and clients.
///
/// # Errors
/// The files cannot be written.
pub fn write_certificates(dir: &Path) -> Outcome<Secure> {
    let issue = || {
        let mut authority = CertificateParams::default();
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate()?)?;
        let mut own = CertificateParams::new(["127.0.0.1".into()])?;
        let key = KeyPair::generate()?;
        own.distinguished_name.push(DnType::CommonName, "bench");
        Ok([authority.pem(), own.signed_by(&key, &authority)?.pem(), key.serialize_pem()])
    };
    let paths = ["ca.crt", "tls.crt", "tls.key"].map(|name| dir.join(name).display().to_string());
    for (path, text) in paths.iter().zip(issue().map_err(|it: rcgen::Error| it.to_string())?) {
        std::fs::write(path, text).map_err(|error| format!("cannot write {path}: {error}"))?;
    }
    let [cacert, cert, key] = paths;
    Ok(Secure { cacert, cert, key, ..Secure::default() })
}

/// Turns a member's flags into those for mutual TLS, with clients and between members.
pub fn with_tls(flags: &[String], Secure { cacert, cert, key, .. }: &Secure) -> Vec<String> {
    let of_side = |side| {
        [
            format!("--{side}cert-file={cert}"),
            format!("--{side}key-file={key}"),
            format!("--{side}trusted-ca-file={cacert}"),
            format!("--{side}client-cert-auth"),
        ]
    };
    let secured = flags.iter().map(|flag| flag.replace("=http://", "=https://"));
    secured.chain(["", "peer-"].into_iter().flat_map(of_side)).collect()
}

/// Free local addresses. All are bound at once, so that they differ.
pub fn free_ports(count: usize) -> std::io::Result<Vec<SocketAddr>> {
    let held: Vec<TcpListener> =
        (0..count).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<_, _>>()?;
    held.iter().map(TcpListener::local_addr).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_flag_weakens_durability() {
        let ports = free_ports(6).unwrap();
        let flags = member_flags(1, &ports[..3], &ports[3..], Path::new("data"));
        assert!(flags.contains(&"--data-dir=data/m1".to_string()));
        assert!(flags.iter().all(|flag| !flag.contains("unsafe") && !flag.contains("fsync")));
    }

    #[test]
    fn ports_differ() {
        let mut ports = free_ports(6).unwrap();
        ports.sort();
        ports.dedup();
        assert_eq!(ports.len(), 6);
    }
}
