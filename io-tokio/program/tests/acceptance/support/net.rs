//! A test's own network: places with one address each, connected only through the test.
//!
//! ```text
//!   place 0            place 1            place 2            network namespaces; in each of them
//!   10.77.0.1          10.77.0.2          10.77.0.3          processes, their own TCP, and
//!      | net0             | net0             | net0          an interface without a wire
//!      '------------------+--------------------'
//!                         |  packets
//!               the switch: threads of the test; each link can lose, delay or cut
//! ```
//!
//! - Needs root, `unshare`, `ip`, and a kernel with TUN, but no bridge, firewall or traffic
//!   control. Without them, [`Net::build`] ignores the test.
//! - A place exists as long as a process in it: a `cat` that ends with its input, at the latest
//!   with the test. Nothing outside is changed, and nothing remains.
//! - The number of delayed packets is limited: packets beyond [`DELAYED_MAX`] are lost.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::os::fd::AsFd as _;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use quorate_test_harness::ignore;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tun_rs::{DeviceBuilder, SyncDevice};

use super::{Cluster, Options, find_optional_client, wait_for};

/// Maximum number of delayed packets.
const DELAYED_MAX: usize = 65_536;
const PACKET_BYTES_MAX: usize = 65_536;
const INTERFACE: &str = "net0";

/// Faults of a one-way link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Link {
    /// All packets are lost.
    pub(crate) is_cut: bool,
    /// Percentage of lost packets.
    pub(crate) loss_percent: u64,
    /// Minimum delay.
    pub(crate) delay: Duration,
    /// Maximum additional delay. Packets may overtake each other.
    pub(crate) jitter: Duration,
}

impl Link {
    pub(crate) const CUT: Self =
        Self { is_cut: true, loss_percent: 0, delay: Duration::ZERO, jitter: Duration::ZERO };
}

/// Network namespaces whose packets the test forwards, delays or drops.
pub(crate) struct Net {
    places: Vec<Place>,
    switch: Arc<Switch>,
}

/// A network namespace, kept alive by an idle process.
pub(crate) struct Place {
    holder: Child,
    namespace: File,
}

/// State shared by the threads.
struct Switch {
    devices: Vec<SyncDevice>,
    links: Mutex<Vec<Vec<Link>>>,
    delayed: Mutex<BinaryHeap<Reverse<Delayed>>>,
    has_delayed: Condvar,
    drawn: AtomicU64,
}

/// A delayed packet: time of arrival, number, destination and contents.
type Delayed = (Instant, u64, usize, Vec<u8>);

/// The address of a place.
pub(crate) fn address(place: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, 0, u8::try_from(place + 1).expect("few places"))
}

/// Creates a member for each of the first places, with a short log.
pub(crate) fn prepare_cluster(size: usize) -> Cluster {
    let hosts: Vec<_> = (0..size).map(address).collect();
    Cluster::prepare_at(&hosts, &Options::with_flags(&["--snapshot-count=500"]))
}

impl Net {
    /// Creates places.
    pub(crate) fn build(size: usize) -> Self {
        if !rustix::process::geteuid().is_root() {
            ignore("only root can create network namespaces");
        }
        find_optional_client("unshare");
        find_optional_client("ip");
        let made = (0..size).map(Place::make).collect::<Result<Vec<_>, _>>();
        let made = made.unwrap_or_else(|why| ignore(format!("no network namespace: {why}")));
        let (places, devices) = made.into_iter().unzip();
        let switch = Arc::new(Switch {
            devices,
            links: Mutex::new(vec![vec![Link::default(); size]; size]),
            delayed: Mutex::default(),
            has_delayed: Condvar::new(),
            drawn: AtomicU64::new(0),
        });
        for from in 0..size {
            let switch = Arc::clone(&switch);
            thread::spawn(move || switch.take_packets(from));
        }
        let late = Arc::clone(&switch);
        thread::spawn(move || late.deliver_delayed());
        Self { places, switch }
    }

    /// Runs `work` in a place. Processes and threads that it starts stay there.
    pub(crate) fn within<T: Send>(&self, place: usize, work: impl FnOnce() -> T + Send) -> T {
        self.places[place].within(work)
    }

    /// Starts each member in the place of its number, and waits until all serve.
    pub(crate) fn start(&self, cluster: &mut Cluster) {
        for (place, member) in cluster.members.iter_mut().enumerate() {
            self.within(place, || member.spawn());
        }
        cluster.wait_until_ready();
    }

    /// Sets the faults of the links `from`, `to`.
    pub(crate) fn link(&self, pairs: &[(usize, usize)], link: Link) {
        let mut links = self.switch.links.lock().expect("no thread panics holding it");
        pairs.iter().for_each(|(from, to)| links[*from][*to] = link);
    }

    /// Ends all faults.
    pub(crate) fn heal(&self) {
        let mut links = self.switch.links.lock().expect("no thread panics holding it");
        links.iter_mut().flatten().for_each(|link| *link = Link::default());
    }
}

impl Place {
    fn make(number: usize) -> Result<(Self, SyncDevice), String> {
        let mut command = Command::new("unshare");
        command.args(["--net", "cat"]).stdin(Stdio::piped()).stdout(Stdio::null());
        let holder = command.spawn().map_err(|error| format!("unshare: {error}"))?;
        let link = format!("/proc/{}/ns/net", holder.id());
        let ours = fs::read_link("/proc/self/ns/net").map_err(|error| error.to_string())?;
        let namespace = File::open(&link).map_err(|error| format!("{link}: {error}"))?;
        let mut place = Self { holder, namespace };
        let mut has_left = true;
        wait_for("a network namespace", || {
            has_left = !matches!(place.holder.try_wait(), Ok(None));
            has_left || fs::read_link(&link).is_ok_and(|theirs| theirs != ours)
        });
        if has_left {
            return Err("unshare --net was refused".into());
        }
        place.namespace = File::open(&link).map_err(|error| format!("{link}: {error}"))?;
        let device = place.within(|| plug_in(number))?;
        Ok((place, device))
    }

    fn within<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let enter = || {
            let kind = Some(LinkNameSpaceType::Network);
            move_into_link_name_space(self.namespace.as_fd(), kind).expect("root may enter");
            work()
        };
        // A new thread, because a thread cannot leave a namespace again.
        let name = thread::current().name().unwrap_or("a test").to_owned();
        thread::scope(|scope| {
            let inside = thread::Builder::new().name(name).spawn_scoped(scope, enter);
            let done = inside.expect("a thread").join();
            done.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}

/// Creates the network interface of the current thread's place.
fn plug_in(number: usize) -> Result<SyncDevice, String> {
    let device = DeviceBuilder::new().name(INTERFACE).mtu(1_400).enable(false).build_sync();
    let device = device.map_err(|error| format!("TUN: {error}"))?;
    let address = format!("{}/24", address(number));
    for arguments in [
        vec!["addr", "add", &address, "dev", INTERFACE],
        vec!["link", "set", INTERFACE, "up"],
        vec!["link", "set", "lo", "up"],
    ] {
        let status = Command::new("ip").args(&arguments).status();
        if !status.as_ref().is_ok_and(|status| status.success()) {
            return Err(format!("ip {arguments:?}: {status:?}"));
        }
    }
    Ok(device)
}

impl Switch {
    /// Forwards the packets from a place until the test ends.
    fn take_packets(&self, from: usize) {
        let mut packet = vec![0; PACKET_BYTES_MAX];
        while let Ok(size) = self.devices[from].recv(&mut packet) {
            if let Some(to) = receiver(&packet[..size]).filter(|to| *to < self.devices.len()) {
                self.pass(from, to, &packet[..size]);
            }
        }
    }

    fn pass(&self, from: usize, to: usize, packet: &[u8]) {
        let link = self.links.lock().expect("no thread panics holding it")[from][to];
        let number = self.drawn.fetch_add(1, Ordering::Relaxed);
        let rng = quorate_core::rng::sample(1, 0, from as u64, number);
        if link.is_cut || rng % 100 < link.loss_percent {
            return;
        }
        if link.delay.is_zero() && link.jitter.is_zero() {
            return self.put_out(to, packet);
        }
        let jitter_us = u64::try_from(link.jitter.as_micros()).unwrap_or(u64::MAX);
        let more = Duration::from_micros((rng >> 32) % (jitter_us + 1));
        let mut delayed = self.delayed.lock().expect("no thread panics holding it");
        if delayed.len() < DELAYED_MAX {
            let at = Instant::now() + link.delay + more;
            delayed.push(Reverse((at, number, to, packet.to_vec())));
            self.has_delayed.notify_one();
        }
    }

    fn deliver_delayed(&self) {
        let mut delayed = self.delayed.lock().expect("no thread panics holding it");
        loop {
            let next = delayed.peek().map(|Reverse((at, ..))| at.duration_since(Instant::now()));
            let timeout = next.unwrap_or(Duration::from_secs(1));
            if next.is_none() || !timeout.is_zero() {
                let waited = self.has_delayed.wait_timeout(delayed, timeout);
                delayed = waited.expect("no thread panics holding it").0;
            } else if let Some(Reverse((_, _, to, packet))) = delayed.pop() {
                self.put_out(to, &packet);
            }
        }
    }

    fn put_out(&self, to: usize, packet: &[u8]) {
        // If the receiver's queue is full, the packet is lost, as in real networks.
        self.devices[to].send(packet).ok();
    }
}

/// The destination of a packet, if it is an IPv4 packet to one of the places.
fn receiver(packet: &[u8]) -> Option<usize> {
    let is_v4 = packet.first()? >> 4 == 4;
    let to: [u8; 4] = packet.get(16..20)?.try_into().ok()?;
    let is_ours = is_v4 && to[..3] == address(0).octets()[..3];
    usize::from(to[3]).checked_sub(1).filter(|_| is_ours)
}
