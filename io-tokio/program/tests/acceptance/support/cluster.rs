//! Clusters of real processes, each in a temporary folder of its own.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use tempfile::TempDir;

use super::held::{Held, has_test_points};
use super::{Member, free_addr};

/// The addresses for clients and for peers, at etcd's ports.
fn default_ports(host: Ipv4Addr) -> (SocketAddr, SocketAddr) {
    (SocketAddr::from((host, 2379)), SocketAddr::from((host, 2380)))
}

/// Options of members, in addition to the necessary ones.
#[derive(Clone, Default)]
pub(crate) struct Options {
    /// Additional flags for all members.
    pub(crate) flags: Vec<String>,
}

impl Options {
    pub(crate) fn with_flags(flags: &[&str]) -> Self {
        Self { flags: flags.iter().map(ToString::to_string).collect() }
    }

    /// These flags, and an election timeout that a slow disk does not reach: the first member stays
    /// the leader, and requests get 25 s. Leases last at least 15 s, and a dead leader is replaced
    /// late. Another server lacks the short start, and would wait that long at its first.
    pub(crate) fn steady(flags: &[&str]) -> Self {
        let timeout = has_test_points().then_some("--election-timeout=10000");
        Self::with_flags(&[timeout.as_slice(), flags].concat())
    }

    /// These flags, and an election timeout for tests that lose a leader: a slow disk seldom
    /// reaches it, and an election still comes soon. Leases last at least 5 s.
    pub(crate) fn calm(flags: &[&str]) -> Self {
        Self::with_flags(&["--election-timeout=3000"]).and(flags)
    }

    /// Adds flags.
    pub(crate) fn and(mut self, flags: &[impl ToString]) -> Self {
        self.flags.extend(flags.iter().map(ToString::to_string));
        self
    }

    /// `https` if the members have certificates.
    pub(super) fn scheme(&self) -> &'static str {
        let is_given = |flag: &String| {
            flag.starts_with("--cert-file")
                || flag.starts_with("--secret-file")
                || flag == "--auto-tls"
        };
        if self.flags.iter().any(is_given) { "https" } else { "http" }
    }
}

/// The members of a cluster in one temporary folder, which is removed when dropped.
pub(crate) struct Cluster {
    pub(crate) members: Vec<Member>,
    options: Options,
    dir: TempDir,
}

impl Cluster {
    /// Starts members with default flags, and waits until they serve.
    pub(crate) fn start(size: usize) -> Self {
        Self::start_with(size, &Options::default())
    }

    /// Starts members, and waits until they serve. As in `quorate dev`, the files of their logs are
    /// small, and the first member stands for election at once. A test of the start uses `prepare`.
    pub(crate) fn start_with(size: usize, options: &Options) -> Self {
        let mut cluster = Self::prepare(size, options);
        cluster.start_prepared();
        cluster
    }

    /// Like `start_with`, with [`Options::steady`].
    pub(crate) fn start_steady(size: usize, flags: &[&str]) -> Self {
        Self::start_with(size, &Options::steady(flags))
    }

    /// Like `start_with`, with another program as the server.
    pub(crate) fn start_program(program: &Path, size: usize, flags: &[&str]) -> Self {
        let mut cluster = Self::prepare(size, &Options::with_flags(flags));
        cluster.members.iter_mut().for_each(|member| member.program = program.to_owned());
        cluster.start_prepared();
        cluster
    }

    /// Starts all members of a prepared cluster in the way of `start_with`. Those without data
    /// found the cluster at once, and do not look for a running one.
    pub(crate) fn start_prepared(&mut self) {
        let new_urls = self.members.iter().map(|it| Held::at(it.points.join("new-urls")));
        let _new_urls: Vec<_> = new_urls.collect();
        let _first = Held::at(self.members[0].points.join("stand-first"));
        for member in &mut self.members {
            fs::write(member.points.join("short-start"), "").expect("a folder of ours");
            member.spawn();
        }
        self.wait_until_ready();
    }

    /// Starts all members in the ordinary way, and waits until they serve.
    pub(crate) fn start_all(&mut self) {
        self.members.iter_mut().for_each(Member::spawn);
        self.wait_until_ready();
    }

    /// Waits until all members serve.
    pub(crate) fn wait_until_ready(&mut self) {
        self.members.iter_mut().for_each(Member::wait_until_ready);
    }

    /// Kills all members as in a power failure.
    pub(crate) fn kill_all(&mut self) {
        self.members.iter_mut().for_each(Member::kill);
    }

    /// Creates members without starting them.
    pub(crate) fn prepare(size: usize, options: &Options) -> Self {
        let addrs: Vec<_> = (0..size).map(|_| (free_addr(), free_addr())).collect();
        Self::prepare_on(&addrs, options)
    }

    /// Like `prepare`, with one member on each of these hosts, at the default ports.
    pub(crate) fn prepare_at(hosts: &[Ipv4Addr], options: &Options) -> Self {
        let addrs: Vec<_> = hosts.iter().copied().map(default_ports).collect();
        Self::prepare_on(&addrs, options)
    }

    /// Like `prepare`, at these addresses for clients and for peers.
    fn prepare_on(addrs: &[(SocketAddr, SocketAddr)], options: &Options) -> Self {
        let dir = TempDir::with_prefix("accept").expect("a temporary directory");
        let place = |(number, addrs)| Member::place(dir.path(), number, addrs, options);
        let mut members: Vec<Member> = addrs.iter().copied().enumerate().map(place).collect();
        let everyone: Vec<String> = members.iter().map(Member::initial).collect();
        let everyone = format!("--initial-cluster={}", everyone.join(","));
        for member in &mut members {
            member.flags.extend([everyone.clone(), "--initial-cluster-state=new".into()]);
        }
        Self { members, options: options.clone(), dir }
    }

    /// Creates another member, not started, which will join this cluster.
    pub(crate) fn prepare_joiner(&self, number: usize) -> Member {
        Member::place(self.dir.path(), number, (free_addr(), free_addr()), &self.options)
    }

    /// Like `prepare_joiner`, on this host, at the default ports.
    pub(crate) fn prepare_joiner_at(&self, number: usize, host: Ipv4Addr) -> Member {
        Member::place(self.dir.path(), number, default_ports(host), &self.options)
    }

    /// The client URLs of all members, separated by commas.
    pub(crate) fn endpoints(&self) -> String {
        let urls: Vec<String> = self.members.iter().map(Member::url).collect();
        urls.join(",")
    }

    /// The client addresses of all members.
    pub(crate) fn clients(&self) -> Vec<SocketAddr> {
        self.members.iter().map(|member| member.client).collect()
    }

    /// The folder that contains everything of this cluster.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for member in &self.members {
                eprintln!("--- end of the log of {}:\n{}", member.name, member.log_tail(25));
            }
        }
    }
}
