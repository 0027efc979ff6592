//! A cluster of etcd in one style, and an operator who does only what `migrate` prints.

use std::process::Command;

use rustix::process::Signal;
use tonic::transport::Channel;

use super::styles::{Style, release};
use crate::support::api::{Api, ClientPort};
use crate::support::offline::{Tool, ctl_command, outcome};
use crate::support::secured::{Pki, TlsPort, shown};
use crate::support::{Cluster, Member, Options, assert_eventually, program, require_quorate};

pub(super) struct Site {
    pub(super) cluster: Cluster,
    pub(super) style: Style,
    /// The members run etcd 3.`minor`.
    pub(super) minor: u32,
    pki: Pki,
}

pub(super) struct Port(std::net::SocketAddr, Option<TlsPort>);

impl ClientPort for Port {
    fn channel(&self) -> Channel {
        self.1.as_ref().map_or_else(|| self.0.channel(), ClientPort::channel)
    }
}

impl Site {
    /// The members are not started yet.
    pub(super) fn prepare(style: Style, minor: u32) -> Self {
        require_quorate();
        let pki = Pki::new();
        let options = if style.has_tls() { pki.options() } else { Options::default() };
        let mut site =
            Self { cluster: Cluster::prepare(style.size(), &options), style, minor, pki };
        let mut members = std::mem::take(&mut site.cluster.members);
        members.iter_mut().for_each(|member| site.equip(member));
        site.cluster.members = members;
        site
    }

    pub(super) fn start(style: Style) -> Self {
        let mut site = Self::prepare(style, style.minor());
        site.cluster.start_all();
        site
    }

    pub(super) fn equip(&self, member: &mut Member) {
        self.style.apply(member, &self.pki);
        member.program = release(self.minor);
        if self.minor > 4 {
            member.flags.extend(self.style.newer_flags());
        }
    }

    pub(super) fn ports(&self) -> Vec<Port> {
        let tls = |member: &Member| self.style.has_tls().then(|| self.pki.port(member.client));
        self.cluster.members.iter().map(|member| Port(member.client, tls(member))).collect()
    }

    pub(super) fn apis(&self) -> Vec<Api> {
        self.ports().into_iter().map(Api::new).collect()
    }

    pub(super) fn command(&self, words: &str) -> Command {
        let mut command = ctl_command(&self.cluster.endpoints(), words);
        command.env("XDG_STATE_HOME", self.cluster.dir());
        if self.style.has_tls() {
            command.envs(shown(&self.pki.authority.cert(), &self.pki.client));
        }
        command
    }

    /// Repeats a command until it succeeds.
    #[track_caller]
    pub(super) fn ctl(&self, words: &str) -> String {
        let mut printed = String::new();
        assert_eventually(&Ok(()), || outcome(&mut self.command(words)).map(|out| printed = out));
        printed
    }

    /// Repeats a command until it fails with this reason, and returns all that it has printed.
    #[track_caller]
    pub(super) fn refusal(&self, words: &str, reason: &str) -> String {
        let mut printed = String::new();
        assert_eventually(&None, || match outcome(&mut self.command(words)) {
            Err(text) if text.contains(reason) => {
                printed = text;
                None
            }
            other => Some(other),
        });
        printed
    }

    pub(super) fn stop_all(&mut self) {
        self.cluster.members.iter().for_each(|member| member.signal(Signal::TERM));
        self.cluster.members.iter_mut().for_each(|member| _ = member.wait_for_exit());
    }

    /// Replaces all members by Quorate. Returns the lines of the check afterwards.
    pub(super) fn migrate(&mut self) -> Vec<String> {
        let command = match self.minor {
            ..6 => "migrate --all-at-once",
            _ => "migrate --in-place --do",
        };
        let mut checked = Vec::new();
        loop {
            let printed = self.ctl(command);
            checked
                .extend(printed.lines().filter(|it| it.starts_with("checked:")).map(String::from));
            if printed.contains("next: nothing") {
                return checked;
            }
            self.follow(&printed);
        }
    }

    /// Adopts the members whose directories are in the printed steps.
    pub(super) fn follow(&mut self, printed: &str) {
        let commands = printed.lines().filter_map(|line| line.split_once("quorate utl "));
        let commands: Vec<Vec<&str>> =
            commands.map(|(_, words)| words.split(' ').collect()).collect();
        let is_due =
            |it: &&mut Member| commands.iter().any(|words| it.data_dir.as_os_str() == words[1]);
        let mut due: Vec<&mut Member> = self.cluster.members.iter_mut().filter(is_due).collect();
        assert_eq!(due.len(), commands.len(), "{printed}");
        due.iter().for_each(|member| member.signal(Signal::TERM));
        due.iter_mut().for_each(|member| _ = member.wait_for_exit());
        commands.iter().for_each(|words| eprint!("{}", Tool::ours().run(words).1));
        for member in &mut due {
            member.flags.retain(|flag| !is_named(flag, printed));
            member.program = program();
            member.spawn();
        }
        due.iter_mut().for_each(|member| member.wait_until_ready());
    }
}

/// Whether the table says that Quorate must not get this flag.
fn is_named(flag: &str, table: &str) -> bool {
    let name = flag.split('=').next().unwrap().trim_start_matches('-');
    let variable = format!("ETCD_{}", name.to_uppercase().replace('-', "_"));
    let rows = [
        format!("refuse the flag --{name}"),
        format!("ignore {variable}"),
        format!("ignore {name}"),
    ];
    let is_log = name == "wal-dir" && table.contains("remove it from Quorate's settings");
    is_log || rows.iter().any(|row| table.contains(&format!("Quorate would {row}\n")))
}
