//! The service registry: `register`, `discover`, `render` and `ctl services`, with real programs.

mod datacenters;
mod discover;
mod learner;
mod operator;
mod patroni;
mod preservation;
mod programs;
mod register;
mod render;
mod resolvers;

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::process::{Command, Output};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use domain::base::iana::Rtype;
use domain::base::{Message, MessageBuilder, Name, ParsedName};
use domain::rdata::AllRecordData;
use serde_json::Value;
use tempfile::TempDir;

use crate::linked;
use crate::support::background::repeat_during;
use crate::support::ctl::long_timeouts;
use crate::support::following::Following;
use crate::support::wire::get;
use crate::support::{
    Cluster, DEADLINE, Options, assert_eventually, free_addr, is_quick, reference_etcd, wait_for,
};

const WEB: &str = "web.example.test";
/// The tools give a login only two seconds.
const CHEAP_PASSWORDS: &str = "--bcrypt-cost=4";

/// Runs the tools with the endpoints of a cluster, in a folder of their own.
struct Tools {
    dir: TempDir,
    env: Vec<(String, String)>,
}

impl Tools {
    fn new(cluster: &Cluster) -> Self {
        Self::at(&cluster.endpoints())
    }

    fn at(endpoints: &str) -> Self {
        let env = vec![("ETCDCTL_ENDPOINTS".into(), endpoints.into())];
        Self { dir: TempDir::with_prefix("registry").unwrap(), env }
    }

    /// The words of `line` are split at spaces, those of `more` are not.
    fn command(&self, line: &str, more: &[&str]) -> Command {
        let mut command = Command::new(linked().program);
        command.args(line.split_whitespace()).args(more).current_dir(&self.dir);
        command.envs(self.env.clone()).env("STATE_DIRECTORY", self.dir.path());
        command
    }

    fn output(&self, line: &str, more: &[&str]) -> Output {
        self.command(line, more).output().unwrap()
    }

    /// The output of a command that must succeed.
    fn run(&self, line: &str) -> String {
        self.run_with(line, &[])
    }

    fn run_with(&self, line: &str, more: &[&str]) -> String {
        let mut command = self.command(line, more);
        command.envs(long_timeouts());
        String::from_utf8(crate::support::go::run(&mut command)).unwrap()
    }

    /// Makes all further commands log in with this `name:password`.
    fn log_in(&mut self, user: &str) {
        self.env.push(("ETCDCTL_USER".into(), user.into()));
    }

    /// The errors of a command that must fail.
    fn fail(&self, line: &str, more: &[&str]) -> String {
        let output = self.output(line, more);
        assert_eq!(output.status.code(), Some(1), "{line}: {output:?}");
        String::from_utf8(output.stderr).unwrap()
    }

    fn start(&self, line: &str, more: &[&str]) -> Following {
        Following::start(self.command(line, more))
    }

    /// Puts a key below `/skydns/test/example/`.
    fn put(&self, path: &str, value: &str) {
        self.run_with("ctl put", &[&key(path), value]);
    }

    /// Waits until exactly these addresses are registered.
    fn expect_addresses(&self, expected: &[&str]) {
        let address = |line: &str| line.split(", ").nth(2).unwrap().to_owned();
        let listed = || self.run("ctl services").lines().map(address).collect::<Vec<_>>();
        assert_eventually(&expected.iter().map(|it| it.to_string()).collect(), listed);
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.dir.path().join(name), text).unwrap();
    }

    /// The text of a file; empty if there is none.
    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.dir.path().join(name)).unwrap_or_default()
    }

    /// Starts `discover` for `example.test`, and waits until it has services.
    fn discover(&self, flags: &str) -> Discover {
        let dns = free_addr();
        let http = free_addr();
        let line =
            format!("discover --zone example.test --listen-dns {dns} --listen-http {http} {flags}");
        let process = self.start(&line, &[]);
        wait_for("discover to listen", || TcpStream::connect(http).is_ok());
        wait_for("discover to have services", || get(http, "/health").0 == 200);
        Discover { dns, http, process }
    }
}

fn key(path: &str) -> String {
    format!("/skydns/test/example/{path}")
}

/// One member of etcd, and one of Quorate.
fn both() -> [Cluster; 2] {
    reference_etcd::start_both(&reference_etcd::find(), &[CHEAP_PASSWORDS.into()])
}

/// Like `both`, for tests that wait long: short runs leave etcd out.
fn both_in_long_runs() -> Vec<Cluster> {
    match is_quick() {
        true => vec![Cluster::start_with(1, &Options::with_flags(&[CHEAP_PASSWORDS]))],
        false => both().into(),
    }
}

struct Discover {
    dns: SocketAddr,
    http: SocketAddr,
    process: Following,
}

impl Discover {
    /// Waits until a name has exactly these records, in the order of their texts.
    fn expect(&self, name: &str, kind: Rtype, expected: &[&str]) {
        assert_eventually(&expected.join(", "), || resolve(self.dns, name, kind).join(", "));
    }

    #[track_caller]
    fn expect_metric(&self, name: &str, value: u64) {
        assert_eventually(&value, || self.metric(name));
    }

    fn page(&self, path: &str) -> Value {
        serde_json::from_str(&get(self.http, path).1).unwrap()
    }

    fn metric(&self, name: &str) -> u64 {
        let page = get(self.http, "/metrics").1;
        let start = format!("quorate_discover_{name} ");
        page.lines().find_map(|line| line.strip_prefix(&start)).unwrap().parse().unwrap()
    }
}

/// Sends one query over UDP, which must be answered by that address.
fn exchange(server: SocketAddr, name: &str, kind: Rtype) -> Message<Vec<u8>> {
    let mut query = MessageBuilder::new_vec().question();
    query.push((name.parse::<Name<Vec<u8>>>().unwrap(), kind)).unwrap();
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(DEADLINE)).unwrap();
    socket.connect(server).unwrap();
    socket.send(&query.finish()).unwrap();
    let mut answer = vec![0; 512];
    let bytes = socket.recv(&mut answer).unwrap();
    answer.truncate(bytes);
    Message::from_octets(answer).unwrap()
}

/// The sorted data of a name's records, or the code of an error.
fn resolve(server: SocketAddr, name: &str, kind: Rtype) -> Vec<String> {
    let answer = exchange(server, name, kind);
    let records = answer.answer().unwrap().limit_to::<AllRecordData<_, ParsedName<_>>>();
    let mut texts: Vec<_> = records
        .map(|record| record.unwrap().data().to_string().trim_end_matches('.').to_owned())
        .collect();
    texts.extend(answer.is_error().then(|| answer.header().rcode().to_string()));
    texts.sort();
    texts
}

/// A TCP server with a thread for each connection, and a switch for its handler.
struct Listener {
    address: SocketAddr,
    is_on: Arc<AtomicBool>,
    is_over: Arc<AtomicBool>,
}

impl Listener {
    fn start(serve: impl Fn(TcpStream, &AtomicBool) + Clone + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let is_on = Arc::new(AtomicBool::new(true));
        let is_over = Arc::<AtomicBool>::default();
        let this = Self {
            address: listener.local_addr().unwrap(),
            is_on: is_on.clone(),
            is_over: is_over.clone(),
        };
        thread::spawn(move || {
            for stream in
                listener.incoming().flatten().take_while(|_| !is_over.load(Ordering::SeqCst))
            {
                let serve = serve.clone();
                let is_on = is_on.clone();
                thread::spawn(move || serve(stream, &is_on));
            }
        });
        this
    }

    /// An HTTP server that answers with its name: with status 200, or 503 while it is off.
    fn web(name: &'static str) -> Self {
        Self::start(move |mut stream, is_on| {
            let mut request = Vec::new();
            let mut byte = [0];
            while !request.ends_with(b"\r\n\r\n") && stream.read_exact(&mut byte).is_ok() {
                request.extend(byte);
            }
            let code = if is_on.load(Ordering::SeqCst) { 200 } else { 503 };
            let headers = format!("Connection: close\r\nContent-Length: {}", name.len());
            // A check may leave early.
            let _ = write!(stream, "HTTP/1.1 {code} X\r\n{headers}\r\n\r\n{name}");
        })
    }

    /// A relay. While it is off it swallows all data. Connections that lose some stay silent.
    fn relay(target: SocketAddr) -> Self {
        Self::start(move |client, is_on| {
            let Ok(server) = TcpStream::connect(target) else { return };
            let copy = |mut from: &TcpStream, mut to: &TcpStream| {
                let mut buffer = [0; 4096];
                let mut is_whole = true;
                while let Ok(bytes @ 1..) = from.read(&mut buffer) {
                    is_whole &= is_on.load(Ordering::SeqCst);
                    is_whole = is_whole && to.write_all(&buffer[..bytes]).is_ok();
                }
                let _ = to.shutdown(std::net::Shutdown::Both);
            };
            thread::scope(|scope| {
                scope.spawn(|| copy(&client, &server));
                copy(&server, &client);
            });
        })
    }

    fn set(&self, is_on: bool) {
        self.is_on.store(is_on, Ordering::SeqCst);
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::SeqCst);
        // Wakes its thread.
        let _ = TcpStream::connect(self.address);
    }
}

/// Repeats a call before, during and after some work, and returns its results.
fn repeating<T: Send>(call: impl FnMut() -> T + Send, work: impl FnOnce()) -> Vec<T> {
    repeat_during(Duration::from_millis(10), call, work)
}
