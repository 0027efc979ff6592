//! The process of a member on this machine: what it was started with, and what it really uses.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use quorate_io_tokio::address::{Address, Url};
use quorate_io_tokio::cli::{self, CliError, Review};
use quorate_io_tokio::disk::{MemberIdentity, wal};
use quorate_io_tokio::platform::{self, Process};

/// A process that has a member's log open. Its paths are those that it sees itself.
#[derive(Clone, Debug)]
pub(super) struct LocalProcess {
    pub(super) pid: i32,
    pub(super) identity: MemberIdentity,
    /// Its arguments, without the program.
    pub(super) words: Vec<String>,
    variables: Vec<(String, String)>,
    pub(super) working_dir: PathBuf,
    pub(super) wal_dir: PathBuf,
    /// The database of etcd.
    pub(super) database: Option<PathBuf>,
    /// Its listening TCP sockets, in the form of [`listener`].
    pub(super) listeners: BTreeSet<String>,
}

/// Finds those of all processes that this user may examine.
pub(super) fn find_all() -> Vec<LocalProcess> {
    platform::processes_with(is_segment).into_iter().filter_map(LocalProcess::of).collect()
}

fn is_segment(path: &Path) -> bool {
    path.extension().is_some_and(|it| it == "wal")
}

impl LocalProcess {
    fn of(process: Process) -> Option<Self> {
        let segment = process.open_files.iter().find(|path| is_segment(path))?;
        let wal_dir = segment.parent()?.to_owned();
        Some(Self {
            pid: process.pid,
            identity: wal::read_identity(&locate(process.pid, &wal_dir)).ok()?,
            words: process.words,
            variables: process.variables,
            working_dir: process.working_dir,
            wal_dir,
            database: process.open_files.into_iter().find(|path| path.ends_with("snap/db")),
            listeners: process.listeners.into_iter().map(describe).collect(),
        })
    }

    /// Where this process finds a path of that one, which may run in a container.
    pub(super) fn locate(&self, path: impl AsRef<Path>) -> PathBuf {
        locate(self.pid, path.as_ref())
    }

    /// Device and inode of one of its paths, which are equal by whatever path a file is reached.
    pub(super) fn identify(&self, path: &Path) -> Option<(u64, u64)> {
        identify(&self.locate(path))
    }

    /// The path that leads to one of its folders also after its container has ended, if any does.
    pub(super) fn outside(&self, path: &Path) -> Option<PathBuf> {
        let file = self.identify(path)?;
        if identify(path) == Some(file) {
            return Some(path.to_owned());
        }
        let on_device = platform::mounts(self.pid)
            .into_iter()
            .filter_map(|mount| Some(mount.folder.join(path.strip_prefix(&mount.seen_at).ok()?)));
        let own = platform::mounts(std::process::id().cast_signed());
        let mut candidates = on_device.flat_map(|path| {
            own.iter()
                .filter_map(move |it| Some(it.seen_at.join(path.strip_prefix(&it.folder).ok()?)))
        });
        let found = candidates.find(|candidate| identify(candidate) == Some(file));
        found.map(|path| path.components().collect())
    }

    /// What Quorate makes of its command line, variables and file.
    pub(super) fn review(&self) -> Result<Review, CliError> {
        cli::review(&self.words, self.variables.clone(), &|path| self.locate(path))
    }
}

fn identify(path: &Path) -> Option<(u64, u64)> {
    path.metadata().ok().map(|found| (found.dev(), found.ino()))
}

fn locate(pid: i32, path: &Path) -> PathBuf {
    match path.strip_prefix("/") {
        Ok(inside) => Path::new(&format!("/proc/{pid}/root")).join(inside),
        Err(_) => Path::new(&format!("/proc/{pid}/cwd")).join(path),
    }
}

/// The socket that a URL leads to, in words that are equal for both programs. `None` for a file.
pub(super) fn listener(url: &Url) -> Option<String> {
    let Address::Port { host, port } = &url.place else { return None };
    Some(match host.parse::<IpAddr>() {
        Ok(ip) => describe(SocketAddr::new(ip, *port)),
        Err(_) if host.is_empty() => format!("*:{port}"),
        Err(_) => format!("127.0.0.1:{port}"),
    })
}

/// The programs differ in whether `localhost` and `0.0.0.0` get a socket of IPv6.
fn describe(address: SocketAddr) -> String {
    let port = address.port();
    match address.ip().to_canonical() {
        ip if ip.is_unspecified() => format!("*:{port}"),
        ip if ip.is_ipv6() && ip.is_loopback() => format!("127.0.0.1:{port}"),
        ip => SocketAddr::new(ip, port).to_string(),
    }
}

/// Lists listeners for a sentence.
pub(super) fn list(listeners: &BTreeSet<String>) -> String {
    listeners.iter().map(String::as_str).collect::<Vec<_>>().join(", ")
}
