//! Servers as child processes, on free ports of this machine.

use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Child;

/// Larger than the default quota, because some stores are.
const QUOTA_BYTES: u64 = 64 << 30;

/// A server that is killed when it is dropped.
#[derive(Debug)]
pub struct Running(pub Child);

impl Drop for Running {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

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
    let (client, peer) = (clients[number], peers[number]);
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
