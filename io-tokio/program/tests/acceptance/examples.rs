//! Runs every example in `docs/examples/` as users do, and checks its visible behaviour.
//!
//! All but one share a cluster and run concurrently, each with its own keys.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;

use crate::support::ctl::Ctl;
use crate::support::following::Following;
use crate::support::round::workspace;
use crate::support::{Cluster, assert_eventually, let_pass, python};

/// Time without output that counts as silence.
const SILENCE: Duration = Duration::from_millis(800);
/// TTL of a session in the examples.
const SESSION: Duration = Duration::from_secs(5);
/// TTL passed to the shell examples, in seconds and as a duration.
const LEASE: &str = "9";
const LEASE_TTL: Duration = Duration::from_secs(9);
/// Seconds that no test waits for.
const LONG: &str = "600";

/// The test of an example.
type Example = fn(&Fixture);

/// A cluster on which examples run.
struct Fixture {
    cluster: Cluster,
    ctl: Ctl,
    python: PathBuf,
}

impl Fixture {
    fn new() -> Self {
        let python = python::find("aetcd");
        let cluster = Cluster::start(1);
        let ctl = Ctl::find(&cluster);
        Self { cluster, ctl, python }
    }

    /// Starts an example.
    fn start(&self, name: &str, args: &[&str]) -> Following {
        let path = workspace().join("docs/examples").join(name);
        let mut command = if name.ends_with(".py") {
            let mut command = Command::new(&self.python);
            command.arg("-B").arg(path);
            command
        } else {
            Command::new(path)
        };
        command.args(args).env("ETCDCTL_ENDPOINTS", self.cluster.endpoints());
        Following::start(command)
    }

    /// Waits until a prefix has this many keys.
    fn wait_for_count(&self, prefix: &str, count: i64) {
        assert_eventually(&count, || {
            let answer = self.ctl.json(&["get", "--prefix", "--keys-only", prefix]);
            answer["count"].as_i64().unwrap_or(0)
        });
    }

    fn path(&self, name: &str) -> PathBuf {
        self.cluster.dir().join(name)
    }
}

fn text(path: &Path) -> &str {
    path.to_str().expect("paths of tests are text")
}

/// Reads up to this line, and returns the lines before it.
fn read_until(example: &Following, line: &str) -> Vec<String> {
    std::iter::repeat_with(|| example.next_lines(1).remove(0)).take_while(|it| it != line).collect()
}

/// Asserts that these are the next lines.
fn assert_lines(example: &Following, lines: &[&str]) {
    assert_eq!(example.next_lines(lines.len()), lines);
}

/// Asserts that it prints nothing more, and succeeds.
fn assert_success(mut example: Following) {
    assert_eq!(example.next_line(), None);
    example.assert_success();
}

#[test]
fn examples_behave_as_documented() {
    let fixture = &Fixture::new();
    let examples: [(&str, Example); 10] = [
        ("service discovery", service_discovery),
        ("configuration", configuration),
        ("load balancing", load_balancing),
        ("a lock in Python", lock_in_python),
        ("a lost lock", lost_lock),
        ("a lock in shell", lock_in_shell),
        ("queue", queue),
        ("barrier", barrier),
        ("leader election", leader_election),
        ("health monitoring", health_monitoring),
    ];
    std::thread::scope(|scope| {
        for (name, example) in examples {
            let thread = std::thread::Builder::new().name(name.into());
            thread.spawn_scoped(scope, move || example(fixture)).expect("a thread");
        }
    });
}

fn service_discovery(fixture: &Fixture) {
    let clients = fixture.start("service_discover.sh", &["web"]);
    let killed = fixture.start("service_register.sh", &["web", "w1", "10.0.0.1:80", LEASE]);
    assert_lines(&clients, &["+ w1 10.0.0.1:80"]);
    let ended = fixture.start("service_register.sh", &["web", "w2", "10.0.0.2:80", LONG]);
    assert_lines(&clients, &["+ w2 10.0.0.2:80"]);
    // It lasts longer than a lease that is not renewed.
    clients.assert_silent(LEASE_TTL + SILENCE);
    let late_client = fixture.start("service_discover.sh", &["web"]);
    assert_lines(&late_client, &["+ w1 10.0.0.1:80", "+ w2 10.0.0.2:80"]);
    killed.signal(Signal::KILL);
    assert_lines(&clients, &["- w1"]);
    ended.signal(Signal::TERM);
    assert_lines(&clients, &["- w2"]);
    assert_lines(&late_client, &["- w1", "- w2"]);
    assert_success(ended);
}

fn configuration(fixture: &Fixture) {
    let files = ["reader0.conf", "reader1.conf", "reader2.conf"].map(|name| fixture.path(name));
    let start = |file: &PathBuf| {
        fixture.start("config_follow.sh", &["shop", text(file), "wc", "-l", text(file)])
    };
    let readers = files.each_ref().map(start);
    for (reader, file) in readers.iter().zip(&files) {
        assert!(reader.next_lines(1)[0].starts_with("revision "));
        assert_lines(reader, &[&format!("0 {}", file.display())]);
    }
    let publish = |settings: &[&str]| {
        let args = [&["shop"], settings].concat();
        let publisher = fixture.start("config_publish.sh", &args);
        assert_lines(&publisher, &["SUCCESS", "", "OK"]);
    };
    // Each reader is notified once, and finds all keys of the transaction.
    for (settings, content) in [
        (&["db=10.0.0.3", "name=a b"][..], "db=10.0.0.3\nname=a b\n"),
        (&["db=10.0.0.4", "pool=20"][..], "db=10.0.0.4\nname=a b\npool=20\n"),
    ] {
        publish(settings);
        let count = content.lines().count();
        for (reader, file) in readers.iter().zip(&files) {
            assert!(reader.next_lines(1)[0].starts_with("revision "));
            assert_lines(reader, &[&format!("{count} {}", file.display())]);
            assert_eq!(fs::read_to_string(file).expect("a file"), content);
        }
    }
    for reader in &readers {
        reader.assert_silent(SILENCE);
    }
}

fn load_balancing(fixture: &Fixture) {
    let mut balancer = fixture.start("load_balancing.py", &["api"]);
    assert_lines(&balancer, &["instances:"]);
    balancer.enter("r0");
    assert_lines(&balancer, &["r0 -> nobody"]);
    let lease = fixture.ctl.run(&["lease", "grant", LONG]);
    let lease = lease.split(' ').nth(1).expect("a lease has an id");
    fixture.ctl.run(&["put", "services/api/a", "10.0.0.1:80", "--lease", lease]);
    fixture.ctl.run(&["put", "services/api/b", "10.0.0.2:80"]);
    assert_lines(&balancer, &["instances: 10.0.0.1:80", "instances: 10.0.0.1:80 10.0.0.2:80"]);
    let mut picks = Vec::new();
    for request in ["r1", "r2", "r3", "r4"] {
        balancer.enter(request);
        picks.extend(balancer.next_lines(1));
    }
    let expected = ["r1 -> 10.0.0.2:80", "r2 -> 10.0.0.1:80", "r3 -> 10.0.0.2:80"];
    assert_eq!(picks[..3], expected);
    assert_eq!(picks[3], "r4 -> 10.0.0.1:80");
    fixture.ctl.run(&["lease", "revoke", lease]);
    assert_lines(&balancer, &["instances: 10.0.0.2:80"]);
    for request in ["r5", "r6"] {
        balancer.enter(request);
        assert_lines(&balancer, &[&format!("{request} -> 10.0.0.2:80")]);
    }
}

fn lock_in_python(fixture: &Fixture) {
    let go = fixture.path("go");
    let holder = hold_until(fixture, "order", &go);
    let start = |(place, name): (usize, &&str)| {
        let waiter = fixture.start("lock.py", &["order", name]);
        assert_lines(&waiter, &[&format!("{name} waits")]);
        fixture.wait_for_count("locks/order/", place as i64 + 2);
        waiter
    };
    let names = ["first", "second", "third"];
    let mut waiters: Vec<Following> = names.iter().enumerate().map(start).collect();
    for waiter in &waiters {
        waiter.assert_silent(SILENCE / 4);
    }
    // A waiter that dies delays the others at most for its session.
    drop(waiters.remove(1));
    fs::write(go, "").expect("a file");
    for (waiter, name) in waiters.into_iter().zip(["first", "third"]) {
        read_until(&waiter, &format!("{name} holds the lock"));
        assert_lines(&waiter, &[&format!("{name} is done")]);
        assert_success(waiter);
    }
    assert_eq!(fixture.ctl.run(&["get", "work/order", "--print-value-only"]), "third\n");
    assert_success(holder);
}

/// Holds a lock, in shell, until a file exists.
fn hold_until(fixture: &Fixture, lock: &str, file: &Path) -> Following {
    let script = "echo holds; while ! test -e \"$0\"; do sleep 0.05; done";
    let holder = fixture.start("lock.sh", &[lock, "sh", "-c", script, text(file)]);
    assert_lines(&holder, &["holds"]);
    holder
}

fn lost_lock(fixture: &Fixture) {
    let mut holder = fixture.start("lock.py", &["lost", "holder", LONG]);
    read_until(&holder, "holder holds the lock");
    let entry = fixture.ctl.json(&["get", "--prefix", "locks/lost/"]);
    let lease = entry["kvs"][0]["lease"].as_i64().expect("a lock has a lease");
    fixture.ctl.run(&["lease", "revoke", &format!("{lease:x}")]);
    // It stops without further output.
    assert_eq!(holder.next_line(), None);
    assert!(!holder.wait().success());
}

fn lock_in_shell(fixture: &Fixture) {
    let go = fixture.path("go too");
    let diary = fixture.path("diary");
    let holder = hold_until(fixture, "backup", &go);
    let start = |(place, name): (usize, &&str)| {
        let script = "echo in $1 >>$0; sleep 0.2; echo out $1 >>$0";
        let args = ["backup", "sh", "-c", script, text(&diary), name];
        let waiter = fixture.start("lock.sh", &args);
        fixture.wait_for_count("locks/backup/", place as i64 + 2);
        waiter
    };
    let waiters: Vec<Following> = ["a", "b", "c"].iter().enumerate().map(start).collect();
    fs::write(go, "").expect("a file");
    assert_success(holder);
    waiters.into_iter().for_each(assert_success);
    let diary = fs::read_to_string(diary).expect("a diary");
    assert_eq!(diary, "in a\nout a\nin b\nout b\nin c\nout c\n");
}

fn queue(fixture: &Fixture) {
    let queue = |args: &[&str]| fixture.start("work_queue.py", args);
    assert_success(queue(&["put", "pictures", "1.png", "2.png"]));
    let first = queue(&["work", "pictures", "first"]);
    first.assert_silent(SILENCE * 2);
    assert_success(queue(&["put", "pictures", "3.png"]));
    assert_success(queue(&["open", "pictures"]));
    assert_lines(&first, &["first does 1.png", "first does 2.png", "first does 3.png"]);
    // It prints the job before it takes it: if it were killed at once, the job would go to another
    // worker.
    fixture.wait_for_count("queues/pictures/", 1);
    drop(first);

    // The job of a dead worker goes to another one.
    let killed = queue(&["work", "pictures", "killed", LONG]);
    assert_success(queue(&["put", "pictures", "4.png", "5.png"]));
    assert_lines(&killed, &["killed does 4.png"]);
    let other = queue(&["work", "pictures", "other"]);
    assert_lines(&other, &["other does 5.png"]);
    other.assert_silent(SESSION);
    killed.signal(Signal::KILL);
    assert_lines(&other, &["other does 4.png"]);
    fixture.wait_for_count("queues/pictures/", 1);
}

fn barrier(fixture: &Fixture) {
    let arrive = |name: &str| {
        let example = fixture.start("barrier.py", &["start", "3", name]);
        assert_lines(&example, &[&format!("{name} waits")]);
        example
    };
    let first = arrive("first");
    let killed = arrive("killed");
    killed.signal(Signal::KILL);
    fixture.wait_for_count("barriers/start/", 1);
    let second = arrive("second");
    first.assert_silent(SILENCE);
    second.assert_silent(SILENCE);
    let third = arrive("third");
    for (example, name) in [(first, "first"), (second, "second"), (third, "third")] {
        assert_lines(&example, &[&format!("{name} goes on")]);
        assert_success(example);
    }
    let late = arrive("late");
    assert_lines(&late, &["late goes on"]);
    assert_success(late);
}

fn leader_election(fixture: &Fixture) {
    let stand = |name: &str, leader: &str| {
        let example = fixture.start("leader_election.py", &["office", name]);
        read_until(&example, &format!("{name} sees {leader} lead"));
        example
    };
    let mut candidates = vec![stand("a", "a")];
    for (place, name) in [(2, "b"), (3, "c")] {
        candidates.push(stand(name, "a"));
        fixture.wait_for_count("elections/office/", place);
    }
    let [killed, ended, last] = candidates.try_into().unwrap_or_else(|_| unreachable!());
    killed.signal(Signal::KILL);
    assert_lines(&last, &["c sees b lead"]);
    let term = take_office(&ended, "b");
    ended.signal(Signal::INT);
    assert_success(ended);
    let left = fixture.ctl.json(&["get", "--prefix", "elections/office/"]);
    assert_eq!(left["count"], 1, "it has not waited for the end of its session");
    assert!(take_office(&last, "c") > term);
}

/// The term in which this candidate leads, according to its own output.
fn take_office(candidate: &Following, name: &str) -> u64 {
    let mut lines = [(); 2].map(|()| candidate.next_line().expect("it goes on"));
    // It reports its victory and the observed leader at the same time.
    lines.sort();
    assert_eq!(lines[1], format!("{name} sees {name} lead"));
    let term = lines[0].strip_prefix(&format!("{name} leads in term ")).expect("a term");
    term.parse().expect("a number")
}

fn health_monitoring(fixture: &Fixture) {
    let well = fixture.path("well");
    let monitor = fixture.start("health_monitor.py", &["web", "db"]);
    assert_lines(&monitor, &["db is not healthy", "web is not healthy", "0 of 2"]);
    let _web = fixture.start("health_agent.sh", &["web", LEASE, "test", "-e", text(&well)]);
    let killed = fixture.start("health_agent.sh", &["db", LEASE, "true"]);
    assert_lines(&monitor, &["db is healthy", "1 of 2"]);
    fs::write(&well, "").expect("a file");
    assert_lines(&monitor, &["web is healthy", "2 of 2"]);
    monitor.assert_silent(LEASE_TTL + SILENCE);
    // The test keeps the lease alive, so the key goes only if the agent revokes it.
    let lease = fixture.ctl.json(&["get", "health/web"])["kvs"][0]["lease"].as_i64().unwrap();
    let _renewals = fixture.ctl.follow(&["lease", "keep-alive", &format!("{lease:x}")]);
    fs::remove_file(&well).expect("a file");
    assert_lines(&monitor, &["web is not healthy"]);
    assert_lines(&monitor, &["1 of 2"]);
    fs::write(&well, "").expect("a file");
    assert_lines(&monitor, &["web is healthy", "2 of 2"]);
    killed.signal(Signal::KILL);
    assert_lines(&monitor, &["db is not healthy"]);
    assert_lines(&monitor, &["1 of 2"]);
}

#[test]
#[release_tier(covered_by = "examples::examples_behave_as_documented")]
fn watching_examples_survive_member_restart() {
    let mut fixture = Fixture::new();
    let file = fixture.path("reader.conf");
    let position = fixture.path("position");
    let clients = fixture.start("service_discover.sh", &["web"]);
    let reader = fixture.start("config_follow.sh", &["shop", text(&file)]);
    let balancer = fixture.start("load_balancing.py", &["web"]);
    let listener = fixture.start("notification.py", &["news", text(&position)]);
    let monitor = fixture.start("health_monitor.py", &["web"]);
    assert!(reader.next_lines(1)[0].starts_with("revision "));
    assert_lines(&balancer, &["instances:"]);
    assert_lines(&listener, &["listening"]);
    assert_lines(&monitor, &["web is not healthy", "0 of 1"]);
    let web = fixture.start("service_register.sh", &["web", "w1", "10.0.0.1:80"]);
    assert_lines(&clients, &["+ w1 10.0.0.1:80"]);
    assert_lines(&balancer, &["instances: 10.0.0.1:80"]);

    fixture.cluster.members[0].kill();
    let_pass(SILENCE);
    fixture.cluster.members[0].start();
    for (key, value) in [
        ("services/web/w2", "10.0.0.2:80"),
        ("config/shop/pool", "20"),
        ("topics/news", "back again"),
        ("health/web", "healthy"),
    ] {
        fixture.ctl.run(&["put", key, value]);
    }
    // The instance may have registered again, which changes nothing.
    let is_known = |lines: Vec<String>| lines.iter().all(|line| line == "+ w1 10.0.0.1:80");
    assert!(is_known(read_until(&clients, "+ w2 10.0.0.2:80")));
    assert!(reader.next_lines(1)[0].starts_with("revision "));
    assert_eq!(fs::read_to_string(file).expect("a file"), "pool=20\n");
    assert_lines(&balancer, &["instances: 10.0.0.1:80 10.0.0.2:80"]);
    assert_lines(&listener, &["back again"]);
    assert_lines(&monitor, &["web is healthy", "1 of 1"]);
    web.signal(Signal::TERM);
    assert!(is_known(read_until(&clients, "- w1")));
    assert_success(web);
}

#[test]
fn notifications_reach_reader_that_was_down() {
    // This example compacts the history, so it needs its own cluster.
    let fixture = Fixture::new();
    let tell = |text: &str| {
        let put = fixture.ctl.json(&["put", "topics/news", text]);
        put["header"]["revision"].to_string()
    };
    let position = fixture.path("position");
    let listen = || fixture.start("notification.py", &["news", text(&position)]);
    tell("before anybody listened");
    let listener = listen();
    let other = fixture.start("notification.py", &["news", text(&fixture.path("other"))]);
    assert_lines(&listener, &["listening"]);
    assert_lines(&other, &["listening"]);
    let first = tell("one");
    assert_lines(&listener, &["one"]);
    // If it is killed before it saves the position, it prints the event again.
    let noted = || fs::read_to_string(&position).unwrap_or_default();
    assert_eventually(&first, noted);
    drop(listener);
    tell("two");
    let third = tell("three");
    let listener = listen();
    assert_lines(&listener, &["two", "three"]);
    assert_eventually(&third, noted);
    drop(listener);
    tell("four");
    let fifth = tell("five");
    tell("six");
    fixture.ctl.run(&["compact", &fifth]);
    let listener = listen();
    assert_lines(&listener, &["messages were lost to compaction", "five", "six"]);
    tell("seven");
    assert_lines(&listener, &["seven"]);
    assert_lines(&other, &["one", "two", "three", "four", "five", "six", "seven"]);
}
