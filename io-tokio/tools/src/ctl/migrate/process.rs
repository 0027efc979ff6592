//! The process of a member on this machine: what it was started with, and what it really uses.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use procfs::net::TcpState;
use procfs::process::{FDTarget, Process, all_processes};
use quorate_io_tokio::address::{Address, Url};
use quorate_io_tokio::cli::{self, CliError, Review};
use quorate_io_tokio::disk::{MemberIdentity, wal};

/// A process that has a member's log open. Its paths are those that it sees itself.
#[derive(Clone, Debug)]
pub(super) struct Local {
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
pub(super) fn find_all() -> Vec<Local> {
    all_processes().into_iter().flatten().flatten().filter_map(|it| Local::of(&it)).collect()
}

impl Local {
    fn of(process: &Process) -> Option<Self> {
        let (mut files, mut sockets) = (Vec::new(), BTreeSet::new());
        for descriptor in process.fd().ok()?.flatten() {
            match descriptor.target {
                FDTarget::Path(path) => files.push(path),
                FDTarget::Socket(inode) => _ = sockets.insert(inode),
                _ => {}
            }
        }
        let segment = files.iter().find(|path| path.extension().is_some_and(|it| it == "wal"))?;
        let wal_dir = segment.parent()?.to_owned();
        let identity = wal::read_identity(&locate(process.pid, &wal_dir)).ok()?;
        let tcp = process.tcp().into_iter().chain(process.tcp6()).flatten();
        let listening =
            tcp.filter(|it| it.state == TcpState::Listen && sockets.contains(&it.inode));
        let text = |word: std::ffi::OsString| word.to_string_lossy().into_owned();
        let variables = process.environ().ok()?.into_iter();
        Some(Self {
            pid: process.pid,
            identity,
            words: read_words(process.pid)?,
            variables: variables.map(|(name, value)| (text(name), text(value))).collect(),
            working_dir: process.cwd().ok()?,
            wal_dir,
            database: files.into_iter().find(|path| path.ends_with("snap/db")),
            listeners: listening.map(|socket| describe(socket.local_address)).collect(),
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
        let mounts_of = |pid| Process::new(pid).and_then(|it| it.mountinfo()).into_iter().flatten();
        let on_device = mounts_of(self.pid).filter_map(|mount| {
            Some(Path::new(&mount.root).join(path.strip_prefix(&mount.mount_point).ok()?))
        });
        let own: Vec<_> = mounts_of(std::process::id().cast_signed()).collect();
        let mut candidates = on_device.flat_map(|path| {
            own.iter()
                .filter_map(move |it| Some(it.mount_point.join(path.strip_prefix(&it.root).ok()?)))
        });
        let found = candidates.find(|candidate| identify(candidate) == Some(file));
        found.map(|path| path.components().collect())
    }

    /// What Quorate makes of its command line, variables and file.
    pub(super) fn review(&self) -> Result<Review, CliError> {
        cli::review(&self.words, self.variables.clone(), &|path| self.locate(path))
    }
}

/// The library would leave out empty arguments, which are values of flags.
fn read_words(pid: i32) -> Option<Vec<String>> {
    let line = std::fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    Some(String::from_utf8_lossy(&line).split_terminator('\0').skip(1).map(Into::into).collect())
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
