//! `quorate dev --chaos`: each fault, what is reported, and what is not.
//!
//! The clients are shell scripts whose results do not depend on the speed of the machine.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output};

use rustix::process::Signal;
use tempfile::TempDir;

use super::{Sandbox, linked, text};
use crate::support::following::Following;
use crate::support::round::workspace;
use crate::support::{Cluster, find_client, find_optional_client, free_addr, python, wait_for};

/// The functions that scripts begin with.
const PRELUDE: &str = r#"
export ETCDCTL_COMMAND_TIMEOUT=3m ETCDCTL_DIAL_TIMEOUT=3m
calm() { ETCDCTL_ENDPOINTS=$CALM_ENDPOINTS quorate ctl "$@"; }
post() { curl --silent --no-buffer --noproxy '*' "$ETCDCTL_ENDPOINTS/v3/$1" --data "$2"; }
"#;
/// It resumes after a broken stream, and ends after a compaction.
const WATCHER: &str = "calm put k/ one; { quorate ctl watch k/ --rev 1 & } | grep -qx one";

/// A working directory, beside a sandbox that must be empty after each search.
struct Project {
    sandbox: Sandbox,
    folder: TempDir,
}

impl Project {
    fn new() -> Self {
        Self { sandbox: Sandbox::new(), folder: TempDir::new().unwrap() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn chaos(&self, flags: &str, command: &[&str]) -> Command {
        let flags: Vec<&str> = flags.split_whitespace().collect();
        let mut chaos = self.sandbox.dev(&[&["--chaos"], &flags[..], &["--"], command].concat());
        chaos.current_dir(self.folder.path());
        chaos
    }

    fn script(&self, flags: &str, script: &str) -> Command {
        fs::write(self.path("test"), format!("{PRELUDE}{script}")).unwrap();
        self.chaos(flags, &["sh", "test"])
    }

    fn search(&self, flags: &str, script: &str) -> Said {
        let said = Said::of(self.script(&format!("--timeout=10m {flags}"), script));
        assert_eq!(self.sandbox.remaining(), (0, 0));
        said
    }

    fn replay(&self, schedule: &str, script: &str) -> Said {
        fs::write(self.path("given.chaos"), schedule).unwrap();
        self.search("--schedule=given.chaos", script)
    }
}

/// The exit code, and both outputs.
struct Said(i32, String);

impl Said {
    fn of(mut command: Command) -> Self {
        let Output { status, stdout, stderr } = command.output().unwrap();
        Self(status.code().unwrap(), format!("{}{}", text(&stderr), text(&stdout)))
    }

    fn expect(&self, code: i32, texts: &[&str]) {
        let Self(actual, said) = self;
        assert_eq!(*actual, code, "{said}");
        texts.iter().for_each(|text| assert!(said.contains(text), "no {text:?} in:\n{said}"));
    }
}

#[test]
fn deaf_watcher_is_found_confirmed_saved_and_replayed() {
    let project = Project::new();
    fs::write(project.path("compact-k.chaos"), "another file").unwrap();
    project.search("--seeds=0 --junit=result.xml", WATCHER).expect(
        1,
        &[
            "run 3 of 7 fails, and again in 5 of 5 repeats:  compact at event 1 of watch k/\n",
            "watch k/ is canceled: compacted up to revision 4",
            "docs/chaos.md#compact",
            "replay: quorate dev --chaos --timeout=600s --schedule compact-k-2.chaos -- sh test\n",
            "Failures:\n  compact at event 1 of watch k/\nRuns: 7,",
            "Faults that happened: 6 of 6.",
        ],
    );
    let junit = fs::read_to_string(project.path("result.xml")).unwrap();
    assert!(junit.contains(r#"tests="2" failures="1" errors="0""#), "{junit}");
    assert_eq!(fs::read_to_string(project.path("compact-k.chaos")).unwrap(), "another file");
    project.search("--schedule=compact-k-2.chaos", WATCHER).expect(1, &["The replay fails"]);
}

#[test]
fn search_goes_on_after_the_program_is_replaced() {
    let project = Project::new();
    let program = project.path("quorate");
    // A file that this process has written may stay open in the child of another test.
    assert!(Command::new("cp").arg(linked().program).arg(&program).status().unwrap().success());
    let script = "cp quorate new && mv new quorate && until quorate ctl put a 1; do :; done";
    let words = ["dev", "--chaos", "--seeds=0", "--timeout=10m", "--", "sh", "-c", script];
    let mut search = project.sandbox.command(program.to_str().unwrap(), &words);
    search.current_dir(project.folder.path());
    Said::of(search).expect(0, &["Nothing failed"]);
}

#[test]
fn seed_is_shrunk_to_the_faults_that_it_needs() {
    // It fails only if both `a` and `b` lose their answers.
    let script = "quorate ctl put a 1; a=$?; quorate ctl put c 1; quorate ctl put b 1 || exit $a";
    let said = Project::new().search("--seeds=30", script);
    let list = "has returned an error:\n  lose at write 1 to a, and lose at write 1 to b\nRuns";
    said.expect(1, &["with fewer faults", "| Error: etcdserver: request timed out", list]);
}

#[test]
fn json_clients_get_the_faults_too() {
    find_client("curl");
    let project = Project::new();
    let put = r#"post kv/put '{"key":"aw==","value":"b25l"}'; calm get k"#;
    let lost = ["{\"code\":14,\"message\":\"etcdserver: request timed out\"}k\none\n"];
    project.replay("lose at write 1 to k", put).expect(0, &lost);
    let watch =
        r#"calm put k one; post watch '{"create_request":{"key":"aw==","start_revision":1}}'"#;
    project.replay("break at event 1 of watch k", watch).expect(0, &["has broken this stream"]);
    project.replay("cut at event 1 of watch k", watch).expect(1, &["The replay fails"]);
}

#[test]
fn every_call_of_locks_and_elections_can_lose_its_answer() {
    find_client("curl");
    // The lease 7 gives both of them the key `k/7`.
    let script = r#"post lease/grant '{"ID":7,"TTL":600}'
        post lock/lock '{"name":"aw==","lease":7}'; post lock/unlock '{"key":"ay83"}'
        post election/campaign '{"name":"aw==","lease":7}'
        leader='{"leader":{"name":"aw==","key":"ay83","rev":4,"lease":7}}'
        post election/proclaim "$leader"; post election/resign "$leader""#;
    let schedule: String = (1..=5).map(|it| format!("lose at write {it} to k/*\n")).collect();
    let said = Project::new().replay(&schedule, script);
    said.expect(0, &["Faults that happened: 5 of 5"]);
    assert_eq!(said.1.matches("request timed out").count(), 5);
}

#[test]
fn failure_is_listed_if_a_signal_comes_before_its_repeats() {
    let project = Project::new();
    let script = "quorate ctl put k 1 || { mkdir once || { touch up; sleep 999; }; false; }";
    let mut chaos = Following::start(project.script("--timeout=10m", script));
    wait_for("the first repeat runs", || project.path("up").exists());
    chaos.signal(Signal::TERM);
    let listed = "  lose at write 1 to k: the search has ended before that";
    assert_eq!(chaos.next_lines(2), ["Failed runs that are not confirmed:", listed]);
    assert_eq!(chaos.wait().code(), Some(143));
}

#[test]
fn clients_find_only_the_proxy_in_the_list_of_members() {
    let script = "quorate ctl put k 1; quorate ctl member list | grep -F \", $ETCDCTL_ENDPOINTS,\"";
    Project::new().replay("lose at write 1 to k", script).expect(0, &["Nothing failed"]);
}

#[test]
fn client_that_trusts_the_ttl_is_cleared_by_a_pause() {
    let script = r#"trap 'paused=1' CONT
        lease=$(calm lease grant 12 | cut -d' ' -f2)
        quorate ctl put --lease "$lease" held 1
        calm get held | grep held || [ "$paused" ]"#;
    let lines =
        ["expire at attach 1 of held: FAILS", "with a pause: expire at attach 1 of held: pass"];
    Project::new().search("--seeds=0", script).expect(0, &lines);
}

#[test]
fn renewals_can_break_or_come_too_late() {
    let project = Project::new();
    let script = r#"lease=$(calm lease grant 12 | cut -d' ' -f2)
        quorate ctl put --lease "$lease" held 1
        post lease/keepalive "{\"ID\":$((0x$lease))}" | grep '"TTL"'"#;
    find_client("curl");
    let ended = ["the lease of held has ended"];
    project.replay("expire at renewal 1 of held", script).expect(1, &ended);
    project.replay("break at renewal 1 of held", script).expect(1, &["FAULT: break at renewal"]);
    project.replay("cut at renewal 1 of held", script).expect(1, &["FAULT: cut at renewal"]);
}

#[test]
fn replay_in_which_a_fault_is_missing_has_not_passed() {
    let project = Project::new();
    for (second, listed) in [("b", "to b: no run has got there\n"), ("a", "has got there again")] {
        let schedule = format!("lose at write 1 to a\nlose at write 1 to {second}");
        fs::write(project.path("given.chaos"), schedule).unwrap();
        let said = project.search("--schedule=given.chaos --junit=xml", "quorate ctl put a 1; :");
        said.expect(2, &["only 1 of the schedule's 2 faults", listed]);
        assert!(fs::read_to_string(project.path("xml")).unwrap().contains("<skipped/>"));
    }
}

#[test]
fn closed_outputs_change_neither_the_exit_code_nor_the_report() {
    let project = Project::new();
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut chaos = project.script("--seeds=0 --timeout=10m --junit=xml", "quorate ctl put a 1");
    let status = chaos.stdout(writer.try_clone().unwrap()).stderr(writer).status().unwrap();
    assert_eq!(status.code(), Some(1));
    assert!(fs::read_to_string(project.path("xml")).unwrap().contains("<failure "));
}

#[test]
fn watcher_that_never_resumes_is_not_blamed_for_the_compaction() {
    find_client("curl");
    let create = r#"'{"create_request":{"key":"aw==","start_revision":1}}'"#;
    let script = format!("calm put k one; {{ post watch {create} & }} | grep -q events");
    let said = Project::new().search("--seeds=0", &script);
    said.expect(1, &["Failures:\n  break at event 1 of watch k\nFailures after"]);
}

#[test]
fn missed_change_is_a_warning_that_fails_only_on_request() {
    let project = Project::new();
    let script = format!("{WATCHER}; sleep 3");
    let warning = ["k/ changed at revision 2, and the client was never told"];
    project.replay("compact at event 1 of watch k/", &script).expect(0, &warning);
    project.search("--schedule=given.chaos --fail-on-warning", &script).expect(1, &warning);
}

#[test]
fn failures_that_no_fault_explains_are_not_reported_as_findings() {
    for (script, code, expected) in [
        ("echo why; exit 7", 2, "fails without any fault; make it pass"),
        ("calm put k 1", 2, "no fault can hit this command"),
        ("quorate ctl put k 1; mkdir once", 5, "sometimes fails without any fault"),
        ("quorate ctl put k 1 || ! mkdir once", 5, "it failed again in 0 of 5 repeats"),
        ("[ ! -e broken ] || exit 1; quorate ctl put k 1 || ! touch broken", 5, "sometimes fails"),
    ] {
        let project = Project::new();
        project.search("--seeds=0", script).expect(code, &[expected]);
        assert!(!project.path("lose-k.chaos").exists());
    }
}

#[test]
fn hang_and_crash_have_their_own_codes_and_leave_no_process() {
    let project = Project::new();
    let daemon = "(setsid sleep 999 &); quorate ctl put k 1";
    project.replay("lose at write 1 to k", &format!("{daemon} || kill -9 $$")).expect(4, &[]);
    let hang = format!("{daemon}; sleep 999");
    Said::of(project.script("--schedule=given.chaos --timeout=15s", &hang)).expect(3, &["killed"]);
    assert_eq!(project.sandbox.remaining(), (0, 0));
}

#[test]
fn signal_to_the_tool_leaves_nothing() {
    for signal in [Signal::INT, Signal::KILL] {
        let project = Project::new();
        let mut chaos = Following::start(project.script("", "setsid sleep 999 & touch up; wait"));
        wait_for("the command runs", || project.path("up").exists());
        chaos.signal(signal);
        assert_eq!(chaos.wait().code(), (signal == Signal::INT).then_some(130));
        project.sandbox.wait_until_empty();
    }
}

#[test]
fn other_store_is_used_only_with_consent_and_if_it_is_empty() {
    let cluster = Cluster::start(1);
    let project = Project::new();
    let endpoints = cluster.endpoints();
    fs::write(project.path("given.chaos"), "compact at event 1 of watch k/").unwrap();
    let flags = format!("--schedule=given.chaos --endpoints={endpoints}");
    let ctl = |words: &[&str]| {
        let words = [&["ctl", "--command-timeout=3m", "--endpoints", &endpoints], words].concat();
        Said::of(project.sandbox.command(crate::linked().program, &words))
    };
    project.search(&flags, WATCHER).expect(2, &["add --yes"]);
    project.search(&format!("{flags} --yes"), WATCHER).expect(1, &["The replay fails"]);
    assert_eq!(ctl(&["get", "--prefix", ""]).1, "");
    ctl(&["put", "precious", "data"]).expect(0, &[]);
    project.search(&format!("{flags} --yes"), WATCHER).expect(2, &["it has keys or leases"]);
    ctl(&["get", "precious"]).expect(0, &["data"]);
}

#[test]
fn wrong_arguments_do_not_look_like_a_finding() {
    let project = Project::new();
    fs::write(project.path("wrong.chaos"), "lose at event 1 of watch k").unwrap();
    for (flags, expected) in [
        ("--minutes=0", "above 0"),
        ("--seeds=1 --minutes=1", "cannot be used with"),
        ("--schedule=none.chaos", "none.chaos: "),
        ("--schedule=wrong.chaos", "wrong.chaos: line 1: "),
        ("--junit=no/such.xml", "no/such.xml: "),
    ] {
        project.search(flags, "true").expect(2, &[expected]);
    }
    Said::of(project.sandbox.dev(&["--seeds=1", "--", "true"])).expect(1, &["--chaos"]);
}

/// Writes the files of the page's example in this language, with its wrong or its right client.
fn write_example(project: &Project, language: &str, variant: &str) {
    let page = fs::read_to_string(workspace().join("docs/chaos.md")).unwrap();
    for block in page.split(&format!("```{language}\n")).skip(1) {
        let code = block.split("```").next().unwrap();
        let words: Vec<&str> = code.lines().next().unwrap().split([' ', ':']).collect();
        if let [_, name] | [_, _, _, name] = words[..]
            && (words.len() == 2 || words[1] == variant)
        {
            fs::write(project.path(name), code).unwrap();
        }
    }
}

#[test]
#[release_tier(covered_by = "dev::chaos::renewals_can_break_or_come_too_late")]
fn python_example_of_the_page_is_wrong_and_right_as_it_says() {
    let python = python::find("etcd3gw");
    let command = [python.to_str().unwrap(), "-B", "-m", "unittest", "test_register"];
    let found = ["expire at attach 1 of services/web", "the client never wrote it again"];
    for (variant, code, texts) in [("wrong", 1, &found[..]), ("right", 0, &["Nothing failed"])] {
        let project = Project::new();
        write_example(&project, "python", variant);
        Said::of(project.chaos("--seeds=5", &command)).expect(code, texts);
    }
}

#[test]
#[release_tier(covered_by = "dev::chaos::deaf_watcher_is_found_confirmed_saved_and_replayed")]
fn go_example_of_the_page_is_wrong_and_right_as_it_says() {
    find_optional_client("go");
    let module = workspace().join("io-tokio/program/tests/acceptance/go");
    let found = ["compact at event 1 of watch config", "delay at start 1", "was never told"];
    for (variant, code, texts) in [("wrong", 1, &found[..]), ("right", 0, &["Nothing failed"])] {
        let project = Project::new();
        write_example(&project, "go", variant);
        for file in ["go.mod", "go.sum"] {
            fs::copy(module.join(file), project.path(file)).unwrap();
        }
        let mut build = Command::new("sh");
        build.args(["-c", "go vet && go test -c -o test"]).current_dir(project.folder.path());
        Said::of(build).expect(0, &[]);
        Said::of(project.chaos("--seeds=5", &["./test"])).expect(code, texts);
    }
}

#[test]
#[ignore = "its leases of 3 s need a quiet machine: .ci/release runs it alone"]
fn own_tools_and_examples_pass() {
    find_client("dig");
    find_client("etcdctl");
    let script = workspace().join("io-tokio/program/tests/acceptance/dev/own_clients");
    let source = fs::read_to_string(&script).unwrap();
    let cases = source.lines().filter_map(|line| line.strip_prefix("case_")?.split('(').next());
    let cases: Vec<&str> = cases.collect();
    assert_eq!(cases.len(), 15);
    let python = python::find("aetcd");
    let search = |case| {
        let project = Project::new();
        let mut chaos = project.chaos("--seeds=10", &[script.to_str().unwrap(), case]);
        chaos.env("PYTHON", &python).env("DNS_PORT", free_addr().port().to_string());
        Said::of(chaos).expect(0, &["Nothing failed"]);
    };
    for some in cases.chunks(5) {
        std::thread::scope(|scope| some.iter().for_each(|case| _ = scope.spawn(|| search(case))));
    }
}
