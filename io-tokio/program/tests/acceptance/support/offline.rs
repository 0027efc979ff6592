//! The offline tools of Quorate and etcd, and the contents of a server, for comparisons.

use std::env;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use bytes::Bytes;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::cluster_client::ClusterClient;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_proto::mvccpb::KeyValue;
use tonic::transport::Channel;

use super::api::channel;
use super::{DEADLINE, Member};

use crate::linked;

/// An offline tool.
pub(crate) struct Tool {
    program: PathBuf,
    first: &'static [&'static str],
}

impl Tool {
    pub(crate) fn ours() -> Self {
        Self { program: linked().program.into(), first: &["utl"] }
    }

    /// The tool in the server under test, which must be Quorate.
    pub(crate) fn of_server() -> Self {
        Self { program: super::program(), ..Self::ours() }
    }

    /// etcdutl of the version whose file formats Quorate uses.
    pub(crate) fn etcdutl() -> Self {
        let named = env::var_os("QUORATE_COMPAT_ETCDUTL").map(PathBuf::from);
        let built = super::round::workspace().join("target/reference-etcd/etcdutl");
        let program =
            super::find_at(named.unwrap_or(built), "no etcdutl 3.7: .ci/clients builds it");
        Self { program, first: &[] }
    }

    pub(crate) fn output(&self, args: &[&str]) -> Output {
        let mut command = Command::new(&self.program);
        command.args(self.first).args(args).stdin(Stdio::null());
        command.output().expect("the tool runs")
    }

    /// Runs a command, which must succeed, and returns its output and its messages.
    pub(crate) fn run(&self, args: &[&str]) -> (String, String) {
        let output = self.output(args);
        let remarks = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{args:?} failed: {remarks}");
        (String::from_utf8_lossy(&output.stdout).into_owned(), remarks)
    }

    /// Runs a command, which must fail, and returns the exit code and the error.
    pub(crate) fn fail(&self, args: &[&str]) -> (i32, String) {
        let output = self.output(args);
        assert!(!output.status.success(), "{args:?} should have failed");
        let error_output = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(!error_output.contains("panicked"), "{args:?}: {error_output}");
        (output.status.code().expect("it ends by itself"), error_output)
    }

    /// Restores `file` for a member that was never started.
    pub(crate) fn restore(&self, file: &Path, member: &Member, more: &[&str]) {
        let flags = restore_flags(member);
        let flags = flags.each_ref().map(String::as_str);
        self.run(&[&["snapshot", "restore", text(file)], &flags[..], more].concat());
    }
}

/// The flags of a member that a restore needs as well.
pub(crate) fn restore_flags(member: &Member) -> [String; 5] {
    ["name", "data-dir", "initial-cluster", "initial-cluster-token", "initial-advertise-peer-urls"]
        .map(|name| format!("--{name}={}", member.flag(name).expect("every member has it")))
}

/// `quorate ctl` with these words. Its calls wait until the [`DEADLINE`].
pub(crate) fn ctl_command(endpoints: &str, words: &str) -> Command {
    let tool = if super::is_quorate() { Tool::of_server() } else { Tool::ours() };
    let timeouts = ["dial", "command"].map(|it| format!("--{it}-timeout={DEADLINE:?}"));
    let mut command = Command::new(tool.program);
    command.args(["ctl", "--endpoints", endpoints]).args(timeouts).args(words.split(' '));
    command.env("XDG_STATE_HOME", state_dir());
    command
}

/// The folder for the records of `migrate`. Each test has its own, since ports are used again.
pub(crate) fn state_dir() -> PathBuf {
    let own = format!("{}-{:?}", std::process::id(), std::thread::current().id());
    super::round::workspace().join("target/tmp/state").join(own)
}

/// Runs `quorate ctl` with these words.
pub(crate) fn ctl(endpoints: &str, words: &str) -> Result<String, String> {
    outcome(&mut ctl_command(endpoints, words))
}

/// Runs `quorate ctl` for each of these commands, which must succeed.
pub(crate) fn ctl_all(endpoints: &str, commands: &[&str]) {
    commands.iter().for_each(|words| drop(ctl(endpoints, words).expect(words)));
}

/// Runs a program. Returns its output, or all that it has printed if it fails.
pub(crate) fn outcome(command: &mut Command) -> Result<String, String> {
    let output = command.stdin(Stdio::null()).output().expect("the program runs");
    let [out, error] = [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
    assert!(!error.contains("panicked"), "{command:?}: {error}");
    if output.status.success() { Ok(out) } else { Err(out + &error) }
}

/// A path as text.
pub(crate) fn text(path: &Path) -> &str {
    path.to_str().expect("a path of ours")
}

/// The contents of a server.
#[derive(Debug, PartialEq)]
pub(crate) struct Contents {
    pub(crate) revision: i64,
    pub(crate) kvs: Vec<KeyValue>,
    /// The compacted revision, and the HashKV of every later revision.
    pub(crate) hashes: Vec<(i64, u32, i64)>,
    /// Leases: ID, granted TTL, keys.
    pub(crate) leases: Vec<(i64, i64, Vec<Bytes>)>,
}

/// A server, called from a thread that may block.
pub(crate) struct BlockingClient {
    runtime: tokio::runtime::Runtime,
    addr: SocketAddr,
}

impl BlockingClient {
    pub(crate) fn new(addr: SocketAddr) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        Self { runtime: runtime.expect("a runtime"), addr }
    }

    /// A new channel for each call, because servers are restarted.
    fn channel(&self) -> Channel {
        let _entered = self.runtime.enter();
        channel(self.addr)
    }

    /// Puts keys of many sizes, changes and deletes some, attaches some to leases, and compacts in
    /// between.
    pub(crate) fn fill(&self) {
        self.runtime.block_on(async {
            let mut kv = KvClient::new(self.channel());
            let mut leases = LeaseClient::new(self.channel());
            for id in [77, 78] {
                let grant = pb::LeaseGrantRequest { ttl: 1_000 * id, id };
                leases.lease_grant(grant).await.expect("a lease");
            }
            for number in 0..150_usize {
                if number == 100 {
                    let delete =
                        pb::DeleteRangeRequest { key: "key/3".into(), ..Default::default() };
                    kv.delete_range(delete).await.expect("a deletion");
                    let compact = pb::CompactionRequest { revision: 60, physical: true };
                    kv.compact(compact).await.expect("a compaction");
                }
                let bytes = if number == 120 { 200_000 } else { number * 97 % 900 };
                let put = pb::PutRequest {
                    key: format!("key/{}", number % 40).into(),
                    value: vec![b'v'; bytes].into(),
                    lease: if number % 7 == 0 { 77 + (number % 2) as i64 } else { 0 },
                    ..Default::default()
                };
                kv.put(put).await.expect("a put");
            }
        });
    }

    pub(crate) fn put(&self, key: &str) {
        let mut kv = KvClient::new(self.channel());
        let request =
            pb::PutRequest { key: Bytes::copy_from_slice(key.as_bytes()), ..Default::default() };
        self.runtime.block_on(async { kv.put(request).await.expect("a put") });
    }

    /// IDs of cluster and members, with peer URLs.
    pub(crate) fn members(&self) -> (u64, Vec<(u64, Vec<String>)>) {
        let mut cluster = ClusterClient::new(self.channel());
        let request = pb::MemberListRequest { linearizable: false };
        let answer = self.runtime.block_on(cluster.member_list(request)).expect("members");
        let answer = answer.into_inner();
        let id = answer.header.map_or(0, |header| header.cluster_id);
        (id, answer.members.into_iter().map(|member| (member.id, member.peer_ur_ls)).collect())
    }

    pub(crate) fn contents(&self) -> Contents {
        self.runtime.block_on(self.read()).expect("what the server holds")
    }

    async fn read(&self) -> Result<Contents, tonic::Status> {
        let all = Bytes::from_static(b"\0");
        let range = pb::RangeRequest { key: all.clone(), range_end: all, ..Default::default() };
        let kv = KvClient::new(self.channel());
        let mut kv = kv.max_decoding_message_size(1 << 30);
        let found = kv.range(range).await?.into_inner();
        let revision = found.header.map_or(0, |header| header.revision);
        let mut maintenance = MaintenanceClient::new(self.channel());
        let newest = maintenance.hash_kv(pb::HashKvRequest { revision: 0 }).await?.into_inner();
        let mut hashes = Vec::new();
        // The server may have cached the hash of the compacted revision itself.
        for revision in (newest.compact_revision + 1).max(1)..=revision {
            let hash = maintenance.hash_kv(pb::HashKvRequest { revision }).await?.into_inner();
            hashes.push((revision, hash.hash, hash.compact_revision));
        }
        let mut client = LeaseClient::new(self.channel());
        let listed = client.lease_leases(pb::LeaseLeasesRequest {}).await?.into_inner().leases;
        let mut leases = Vec::new();
        for lease in listed {
            let ask = pb::LeaseTimeToLiveRequest { id: lease.id, keys: true };
            let mut lease = client.lease_time_to_live(ask).await?.into_inner();
            lease.keys.sort();
            leases.push((lease.id, lease.granted_ttl, lease.keys));
        }
        leases.sort();
        Ok(Contents { revision, kvs: found.kvs, hashes, leases })
    }

    /// Downloads a snapshot, and checks every message.
    pub(crate) fn save(&self, to: &Path) {
        self.runtime.block_on(async {
            let mut client = MaintenanceClient::new(self.channel());
            let answer = client.snapshot(pb::SnapshotRequest {}).await.expect("a snapshot");
            let mut messages = answer.into_inner();
            let mut file = Vec::new();
            let mut before = None;
            while let Some(message) = messages.message().await.expect("a message") {
                assert!((1..=32 << 10).contains(&message.blob.len()));
                assert_eq!(message.version, "3.7.0");
                let bytes = message.blob.len() as u64;
                match before {
                    Some(0) => assert_eq!((message.remaining_bytes, bytes), (0, 32)),
                    Some(before) => assert_eq!(message.remaining_bytes + bytes, before),
                    None => {}
                }
                before = Some(message.remaining_bytes);
                file.extend_from_slice(&message.blob);
            }
            assert_eq!(file.len() % 512, 32);
            fs::write(to, file).expect("a file");
        });
    }
}
