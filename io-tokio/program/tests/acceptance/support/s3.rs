//! A real S3 server on loopback: SeaweedFS, without its telemetry.

use std::fs::{self, File};
use std::io::Write as _;
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::{free_addr, wait_for};

/// The variables of the only user.
pub(crate) const KEYS: [(&str, &str); 2] =
    [("AWS_ACCESS_KEY_ID", "tester"), ("AWS_SECRET_ACCESS_KEY", "only-for-tests")];

/// The server, which has the bucket `backups`.
pub(crate) struct S3 {
    addr: SocketAddr,
    child: Child,
    dir: TempDir,
}

fn program() -> PathBuf {
    let built = super::round::workspace().join("target/seaweedfs/bin/weed");
    super::find_at(built, "no SeaweedFS: .ci/clients installs it with micromamba")
}

impl S3 {
    pub(crate) fn start() -> Self {
        let dir = TempDir::with_prefix("s3").unwrap();
        let credentials = [serde_json::json!({ "accessKey": KEYS[0].1, "secretKey": KEYS[1].1 })];
        let user =
            serde_json::json!({ "name": "a", "credentials": credentials, "actions": ["Admin"] });
        let users = serde_json::json!({ "identities": [user] });
        fs::write(dir.path().join("users.json"), users.to_string()).unwrap();
        let mut command = Command::new(program());
        command.current_dir(dir.path()).arg("server").args([
            "-master.telemetry=false",
            "-ip=127.0.0.1",
            "-ip.bind=127.0.0.1",
            "-dir=.",
            "-master.volumeSizeLimitMB=256",
            "-volume.max=32",
            "-volume.minFreeSpace=0",
            "-filer.localSocket=filer.sock",
            "-s3",
            "-s3.config=users.json",
            "-s3.localSocket=s3.sock",
            "-s3.port.iceberg=0",
        ]);
        let ports = ["master", "filer", "volume", "s3"].map(|part| {
            let http = free_addr();
            let grpc = free_addr();
            command.arg(format!("-{part}.port={}", http.port()));
            command.arg(format!("-{part}.port.grpc={}", grpc.port()));
            (http, grpc)
        });
        let log = File::create(dir.path().join("log")).unwrap();
        let child = command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();
        let this = Self { addr: ports[3].0, child, dir };
        wait_for("S3 to listen", || TcpStream::connect(this.addr).is_ok());
        this.create_bucket(ports[0]);
        this
    }

    fn create_bucket(&self, (master, grpc): (SocketAddr, SocketAddr)) {
        let mut shell = Command::new(program());
        shell.current_dir(self.dir.path()).env("HOME", self.dir.path());
        shell.args(["shell", &format!("-master={master}.{}", grpc.port())]);
        shell.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut shell = shell.spawn().unwrap();
        shell.stdin.take().unwrap().write_all(b"s3.bucket.create -name backups\n").unwrap();
        let said = String::from_utf8(shell.wait_with_output().unwrap().stdout).unwrap();
        assert!(said.contains("created bucket backups"), "{said}");
    }

    /// The URL of a place in a bucket of this server.
    pub(crate) fn url(&self, path: &str) -> String {
        format!("s3://{path}?endpoint=http://{}", self.addr)
    }

    /// Freezes the server, or lets it go on.
    pub(crate) fn set_away(&self, is_away: bool) {
        let signal = if is_away { Signal::STOP } else { Signal::CONT };
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }
}

impl Drop for S3 {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
