//! Scripts and alerts look for lines of etcd's log. etcd and Quorate run the same scenario, and
//! both logs must have the messages of `log_lines.txt`, with the same fields.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;

use serde_json::Value;

use crate::support::api::{leader_of, let_all_catch_up};
use crate::support::ctl::Ctl;
use crate::support::{Cluster, Member, Options, free_addr, program, reference_etcd, wait_for};

/// Members whose peer URLs lead elsewhere are learners: nobody needs them for a majority.
const FLAGS: [&str; 2] = ["--strict-reconfig-check=false", "--max-learners=9"];

/// Lines that come by themselves, some seconds after their cause.
const LATE: [&str; 4] = [
    "prober found high clock drift",
    "prober detected unhealthy status",
    "request cluster ID mismatch",
    "\"error\":\"cluster ID mismatch\"",
];

/// A peer URL at which it is always the year 2000. Everything but the time is missing there.
fn start_slow_clock() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("a bound socket");
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            std::thread::spawn(move || answer(stream));
        }
    });
    address
}

fn answer(mut stream: TcpStream) {
    let mut lines = BufReader::new(stream.try_clone().expect("a second handle")).lines();
    let request = lines.next().and_then(Result::ok).unwrap_or_default();
    // The rest of the request.
    while lines.next().and_then(Result::ok).is_some_and(|line| !line.is_empty()) {}
    let (code, body) = match request.contains(" /raft/probing ") {
        true => ("200 OK", "{\"OK\":true,\"Now\":\"2000-01-02T03:04:05.678Z\"}\n"),
        false => ("404 Not Found", ""),
    };
    let length = body.len();
    let head = format!("HTTP/1.1 {code}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n");
    // The member may have closed the connection.
    let _ = stream.write_all((head + body).as_bytes());
}

/// A cluster, a second one whose member has a peer URL of the first, and everything they logged.
struct Scenario {
    cluster: Cluster,
    other: Cluster,
    ctl: Ctl,
}

impl Scenario {
    fn prepare(server: &Path) -> Self {
        let [mut cluster, mut other] =
            [3, 1].map(|it| Cluster::prepare(it, &Options::calm(&FLAGS)));
        for member in cluster.members.iter_mut().chain(&mut other.members) {
            member.program = server.to_owned();
        }
        let ctl = Ctl::newest(&cluster);
        Self { cluster, other, ctl }
    }

    /// Adds a learner, and returns its ID.
    fn add(&self, name: &str, at: SocketAddr) -> String {
        let urls = format!("--peer-urls=http://{at}");
        let added = self.ctl.json(&["member", "add", name, &urls, "--learner"]);
        format!("{:x}", added["member"]["ID"].as_u64().expect("an ID"))
    }

    fn joiner(&self, number: usize) -> Member {
        let mut member = self.cluster.prepare_joiner(number);
        member.program = self.cluster.members[0].program.clone();
        member.join(&self.cluster.members);
        member
    }

    /// A member joins, becomes a voter, gets a second URL and is removed. Another one was not
    /// added.
    fn join_and_leave(&self) -> [Member; 2] {
        let mut outsider = self.joiner(8);
        outsider.spawn();
        wait_for("the outsider to give up", || outsider.has_ended());
        let mut new = self.joiner(3);
        let id = self.add(&new.name, new.peer);
        // A new etcd ends if it asks a member that does not know it yet.
        let_all_catch_up(&self.cluster);
        new.start();
        let run = |args: &[&str]| self.ctl.output(args).status.success();
        wait_for("the learner to catch up", || run(&["member", "promote", &id]));
        let urls = format!("--peer-urls=http://{},http://{}", new.peer, free_addr());
        self.ctl.run(&["member", "update", &id, &urls]);
        // A member that hears of the removal as well does not mention the update.
        wait_for("the others to notice", || {
            let mut logs = self.cluster.members.iter().map(|it| fs::read_to_string(&it.log_path));
            logs.any(|log| log.expect("a log").contains("updated remote peer"))
        });
        self.ctl.run(&["member", "remove", &id]);
        wait_for("the removed member to end", || new.has_ended());
        [outsider, new]
    }

    /// Runs all of it, and returns everything that was logged.
    fn run(mut self) -> String {
        let both = self.cluster.members.iter_mut().chain(&mut self.other.members);
        both.for_each(Member::spawn);
        let both = self.cluster.members.iter_mut().chain(&mut self.other.members);
        both.for_each(Member::wait_until_ready);
        let others = self.join_and_leave();
        self.add("late", start_slow_clock());
        self.add("down", free_addr());
        self.add("other", self.other.members[0].peer);
        let follower = (leader_of(&self.cluster) + 1) % 3;
        self.cluster.members[follower].stop();
        self.cluster.members[follower].start();
        for late in LATE {
            wait_for(late, || self.logs(&others).contains(late));
        }
        // The leader hands over, so it goes first.
        let leader = leader_of(&self.cluster);
        self.cluster.members[leader].hand_over_patiently();
        self.cluster.members[leader].stop();
        self.cluster.members[(leader + 1) % 3].stop();
        self.cluster.members[(leader + 2) % 3].stop();
        self.other.members[0].stop();
        self.logs(&others)
    }

    fn logs(&self, others: &[Member]) -> String {
        let all = self.cluster.members.iter().chain(&self.other.members).chain(others);
        all.map(|it| fs::read_to_string(&it.log_path).expect("a log")).collect()
    }
}

/// Replaces what differs between any two clusters.
fn normalize(message: &str) -> String {
    let mut words: Vec<&str> = message.split(' ').collect();
    for place in 0..words.len() {
        let is_hex = words[place].chars().all(|it| it.is_ascii_hexdigit());
        if is_hex && words[place].len() > 12 {
            words[place] = "ID";
        } else if place > 0 && words[place - 1] == "term" {
            words[place] = "N";
        }
    }
    words.join(" ")
}

/// Level and fields of a line, with the kinds of their values.
type Shape = BTreeMap<String, String>;

fn shape(line: &Value) -> Shape {
    let fields = line.as_object().expect("an object").iter();
    let kind = |(name, value): (&String, &Value)| {
        let kind = match value {
            Value::String(level) if name == "level" => level,
            Value::String(_) => "text",
            Value::Array(_) => "list",
            Value::Bool(_) => "bool",
            _ => "number",
        };
        (name.clone(), kind.to_owned())
    };
    fields.filter(|(name, _)| *name != "stacktrace").map(kind).collect()
}

/// All shapes of each message.
fn shapes(log: &str) -> BTreeMap<String, Vec<Shape>> {
    let mut all: BTreeMap<String, Vec<Shape>> = BTreeMap::new();
    for line in log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()) {
        let message = normalize(line["msg"].as_str().expect("a message"));
        all.entry(message).or_default().push(shape(&line));
    }
    all
}

#[test]
fn well_known_log_lines_match_etcd() {
    let [etcd, ours] = [reference_etcd::find(), program()].map(|it| Scenario::prepare(&it));
    let (theirs, ours) = std::thread::scope(|scope| {
        let theirs = scope.spawn(|| shapes(&etcd.run()));
        let ours = shapes(&ours.run());
        (theirs.join().expect("etcd completes the scenario"), ours)
    });
    let mut differences = Vec::new();
    let rows = include_str!("log_lines.txt").lines();
    for row in rows.filter(|row| !row.is_empty() && !row.starts_with('#')) {
        let (message, left_out) = row.split_once(" -- ").unwrap_or((row, ""));
        let left_out: Vec<&str> = left_out.split(' ').collect();
        let find = |log: &BTreeMap<_, _>| log.get(message).cloned().unwrap_or_else(Vec::new);
        let (wanted, found): (Vec<Shape>, Vec<Shape>) = (find(&theirs), find(&ours));
        let has = |found: &Shape, wanted: &Shape| {
            let mut wanted = wanted.iter().filter(|(name, _)| !left_out.contains(&name.as_str()));
            wanted.all(|(name, kind)| found.get(name) == Some(kind))
        };
        if !wanted.iter().any(|wanted| found.iter().any(|found| has(found, wanted))) {
            let wanted = wanted.first();
            let found = found.first();
            differences.push(format!("{message}\n  etcd: {wanted:?}\n  ours: {found:?}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Members of different clusters refuse each other, also if one runs etcd.
#[test]
fn etcd_of_another_cluster_is_recognized() {
    let other = Cluster::start_program(&reference_etcd::find(), 1, &[]);
    let mut cluster = Cluster::prepare(1, &Options::default());
    let member = &mut cluster.members[0];
    let other = &other.members[0];
    let both = format!("{}=http://{},other=http://{}", member.name, member.peer, other.peer);
    member.replace_flag("initial-cluster", &both);
    member.spawn();
    member.wait_for_log("\"error\":\"cluster ID mismatch\",\"advice\":");
}
