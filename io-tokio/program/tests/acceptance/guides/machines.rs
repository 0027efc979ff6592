//! The machines that pages name, as folders and loopback addresses of this one.
//!
//! | In a page | In the test |
//! |---|---|
//! | `/etc/quorate` on machine b | `b/etc/quorate` below the session's folder |
//! | `10.0.0.2:2379` | a free port of `127.0.10.2` |
//! | `127.0.0.1:2379` | a free port of `127.0.0.1`, another one for each machine |

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use crate::support::free_addr;

/// Folders of the system that a page may name.
const FOLDERS: [&str; 4] = ["/etc/", "/srv/", "/usr/local/", "/var/lib/"];

#[derive(Clone, Copy)]
pub(super) struct Machine {
    name: &'static str,
    address: &'static str,
    loopback: &'static str,
}

/// Commands run on the first machine unless a page names others.
pub(super) const MACHINES: [Machine; 4] = [
    Machine { name: "a", address: "10.0.0.1", loopback: "127.0.10.1" },
    Machine { name: "b", address: "10.0.0.2", loopback: "127.0.10.2" },
    Machine { name: "c", address: "10.0.0.3", loopback: "127.0.10.3" },
    Machine { name: "d", address: "10.0.0.4", loopback: "127.0.10.4" },
];

impl Machine {
    /// The machines of a remark such as `a, b and c`.
    pub(super) fn named_in(remark: &str) -> Vec<Self> {
        let is_named = |machine: &Self| remark.split([' ', ',']).any(|word| word == machine.name);
        let machines: Vec<Self> = MACHINES.into_iter().filter(is_named).collect();
        assert!(!machines.is_empty(), "no machine is named: on {remark}");
        machines
    }

    /// The folder that stands for its `/`.
    pub(super) fn root(self, dir: &Path) -> PathBuf {
        dir.join(self.name)
    }

    /// A text for the first machine, with this one's name and address. The list of members stays.
    pub(super) fn adapt(self, text: &str) -> String {
        let line = |line: &str| match line.contains("initial-cluster") || line.contains("join:") {
            true => line.to_owned(),
            false => line
                .replace("name: a", &format!("name: {}", self.name))
                .replace("--name a", &format!("--name {}", self.name))
                .replace(MACHINES[0].address, self.address),
        };
        text.lines().map(line).collect::<Vec<_>>().join("\n")
    }
}

/// Replaces addresses and folders, in the same way throughout a session.
pub(super) struct Network<'a> {
    dir: &'a Path,
    /// Free ports, by the machine's name or address, and the port in the page.
    ports: BTreeMap<(&'static str, String), u16>,
}

impl<'a> Network<'a> {
    pub(super) fn new(dir: &'a Path) -> Self {
        Self { dir, ports: BTreeMap::new() }
    }

    pub(super) fn root(&self, machine: Machine) -> PathBuf {
        machine.root(self.dir)
    }

    /// A command or its output on `machine`, with free ports and the machine's folders.
    pub(super) fn localize(&mut self, text: &str, machine: Machine) -> String {
        let mut text = text.to_owned();
        for host in ["127.0.0.1", "localhost"] {
            text = self.replace_ports(&text, host, machine.name);
        }
        for Machine { address, loopback, .. } in MACHINES {
            text = self.replace_ports(&text, address, address).replace(address, loopback);
        }
        for folder in FOLDERS {
            text = text.replace(folder, &format!("{}{folder}", self.root(machine).display()));
        }
        text
    }

    fn replace_ports(&mut self, text: &str, host: &str, owner: &'static str) -> String {
        let mut rest = text;
        let mut replaced = String::new();
        while let Some((before, after)) = rest.split_once(&format!("{host}:")) {
            let digits = after.find(|letter: char| !letter.is_ascii_digit()).unwrap_or(after.len());
            let (port, after) = after.split_at(digits);
            write!(replaced, "{before}{host}:").unwrap();
            // A page writes `...` for a port that the kernel chooses.
            if !port.is_empty() {
                let key = (owner, port.to_owned());
                let port = self.ports.entry(key).or_insert_with(|| free_addr().port());
                write!(replaced, "{port}").unwrap();
            }
            rest = after;
        }
        replaced + rest
    }
}
