//! `quorate register` in front of a server: signals, orphans, terminals and systemd's unit.

use std::fs;
use std::process::Command;

use quorate_test_harness::ignore;
use rustix::process::{Pid, Signal, kill_process};

use super::ADDRESS;
use crate::linked;
use crate::registry::{Tools, WEB};
use crate::support::following::Following;
use crate::support::{Cluster, assert_eventually, find_client, find_optional_client, wait_for};

/// A server that notes each signal in `log`. A stop signal also notes the registered instances, and
/// the server then ends once the file `finish` exists. It ends with its folder, too.
const SERVER: &str = r#"
for name in HUP USR1 USR2 WINCH ALRM TTIN 40; do trap "echo $name >>log" $name; done
stop() {
    echo "$1 with $("$QUORATE" ctl services | wc -l) instances" >>log
    until [ -e finish ] || [ ! -e server ]; do sleep 0.05; done
    echo finished >>log
    exit 7
}
trap 'stop TERM' TERM
trap 'stop QUIT' QUIT
echo $$ >server.pid
while [ -e server ]; do sleep 0.05 & wait; done
"#;

/// A member, and a folder with the script `server`.
struct Host {
    tools: Tools,
    _cluster: Cluster,
}

impl Host {
    fn new() -> Self {
        let cluster = Cluster::start(1);
        let mut tools = Tools::new(&cluster);
        tools.env.push(("QUORATE".into(), linked().program.into()));
        tools.write("server", SERVER);
        Self { tools, _cluster: cluster }
    }

    /// Registers a shell command that starts the server, and waits for both.
    fn register(&self, flags: &str, script: &str) -> Following {
        let line = format!("register {WEB} {ADDRESS} --ttl 600 {flags} -- sh -c \"$0\"");
        let mut command = Command::new("sh");
        command.args(["-c", &format!("echo $$ >register.pid; exec \"$QUORATE\" {line}"), script]);
        let register = self.start(command);
        self.pid("server");
        self.tools.expect_addresses(&[ADDRESS]);
        register
    }

    /// Starts another program in the folder.
    fn start(&self, mut command: Command) -> Following {
        command.current_dir(&self.tools.dir).envs(self.tools.env.clone());
        Following::start(command)
    }

    /// Waits for the process ID in `NAME.pid`.
    fn pid(&self, name: &str) -> Pid {
        let read = || self.tools.read(&format!("{name}.pid"));
        wait_for(name, || read().ends_with('\n'));
        Pid::from_raw(read().trim().parse().unwrap()).unwrap()
    }

    /// Sends the signal with this name or number to `register` alone.
    fn signal_register(&self, name: &str) {
        let line = format!("kill -{name} {}", self.pid("register"));
        assert!(Command::new("sh").args(["-c", &line]).status().unwrap().success());
    }

    /// Waits until this is the only new line of the log.
    fn expect(&self, line: &str) {
        assert_eventually(&format!("{line}\n"), || self.tools.read("log"));
        self.tools.write("log", "");
    }

    /// Lets the stopping server end, and returns the exit code of `register`, which must wait.
    fn finish(&self, mut register: Following) -> Option<i32> {
        self.tools.write("finish", "");
        let code = register.wait().code();
        assert_eq!(self.tools.read("log"), "finished\n");
        code
    }
}

/// The state of a process, such as `Z (zombie)`; empty if there is no such process.
fn state(process: Pid) -> String {
    let text = fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
    let value = text.lines().find_map(|line| line.strip_prefix("State:\t"));
    value.unwrap_or_default().to_owned()
}

fn is_gone(process: Pid) -> bool {
    state(process).is_empty()
}

#[test]
fn signals_reach_the_server_and_spare_its_start_script() {
    let cleans_up = "exec bash -c 'trap : EXIT; sh server; exit $?'";
    for script in ["exec sh server", "sh server; exit $?", "setsid sh server; exit $?", cleans_up] {
        let host = Host::new();
        let register = host.register("", script);
        for name in ["HUP", "USR1", "USR2", "WINCH", "ALRM", "TTIN", "40"] {
            host.signal_register(name);
            host.expect(name);
        }
        register.signal(Signal::QUIT);
        host.expect("QUIT with 0 instances");
        assert_eq!(host.finish(register), Some(7), "{script}");
    }
}

#[test]
fn server_gets_one_sigterm_and_is_awaited_however_it_was_started() {
    for script in ["sh server; :", "setsid sh server; :", "(setsid sh server &); sleep 600"] {
        let host = Host::new();
        let register = host.register("", &format!("echo $$ >script.pid; {script}"));
        register.signal(Signal::TERM);
        host.expect("TERM with 0 instances");
        wait_for("the start script to end", || is_gone(host.pid("script")));
        assert_eq!(host.finish(register), Some(143), "{script}");
    }
}

#[test]
fn reader_of_the_log_outlives_the_server() {
    let slow = "sh server | { cat >held; sleep 0.3; cat held >out; }";
    for script in ["exec > >(cat >out); exec sh server", "sh server | cat >out", slow] {
        let host = Host::new();
        host.tools.write("server", &format!("trap \"echo last\" EXIT{SERVER}"));
        let register = host.register("", &format!("exec bash -c '{script}'"));
        register.signal(Signal::TERM);
        host.expect("TERM with 0 instances");
        host.finish(register);
        assert_eq!(host.tools.read("out"), "last\n", "{script}");
    }
}

#[test]
fn start_script_with_a_trap_is_left_to_stop_its_server() {
    for shell in ["sh", "bash"] {
        let host = Host::new();
        // The script sends another signal, so that a SIGTERM from `register` would show.
        let script = "trap 'kill -HUP $!' TERM; sh server & wait; read -r line";
        host.tools.write("start", script);
        let mut register = host.register("", &format!("exec {shell} start"));
        register.signal(Signal::TERM);
        host.expect("HUP");
        register.enter("");
        host.expect("TERM with 0 instances");
        assert_eq!(host.finish(register), Some(0), "{shell}");
    }
}

#[test]
fn no_process_waits_for_the_timeout() {
    for script in [
        "sleep 600 & sh server",
        "sh server & sleep 600 | cat",
        "trap : TERM; sh server; :",
        "trap : TERM; sh server & sleep 600; wait",
        "trap : EXIT; sleep 600 & sh server & wait",
    ] {
        let host = Host::new();
        let register = host.register("--stop-timeout 1h", &format!("exec bash -c '{script}'"));
        register.signal(Signal::TERM);
        host.expect("TERM with 0 instances");
        host.finish(register);
    }
}

#[test]
fn stop_signal_follows_the_withdrawal() {
    for signal in [Signal::USR1, Signal::TERM] {
        let host = Host::new();
        host.tools.write("server", &SERVER.replace("QUIT", "USR1"));
        let register = host.register("--stop-signal SIGUSR1", "sh server; exit $?");
        register.signal(signal);
        host.expect("USR1 with 0 instances");
        assert_eq!(host.finish(register), Some(7));
    }
}

#[test]
fn stop_signal_passes_wrappers_and_sigterm_follows_for_the_rest() {
    let server = "import os, signal, sys
def stop(*_):
    print('stopped', file=open('log', 'a'), flush=True)
    sys.exit(7)
signal.signal(signal.SIGINT, stop)
print(os.getpid(), file=open('server.pid', 'w'), flush=True)
signal.pause()";
    let python = find_client("python3");
    for (script, code) in
        [("\"$PYTHON\" s.py; exit $?", 7), ("\"$PYTHON\" s.py & exec sleep 600", 143)]
    {
        let mut host = Host::new();
        host.tools.write("s.py", server);
        host.tools.env.push(("PYTHON".into(), python.display().to_string()));
        let register = host.register("--stop-signal INT --stop-timeout 1h", script);
        register.signal(Signal::TERM);
        host.expect("stopped");
        assert_eq!({ register }.wait().code(), Some(code), "{script}");
    }
}

#[test]
fn program_that_switches_the_user_gets_no_signal() {
    let host = Host::new();
    // Like `su`, this shell would kill the server.
    host.tools.write("wrapper", "trap 'kill -9 $!' TERM; sh server & wait $!");
    let register = host.register("", "cp /bin/sh su; exec ./su wrapper");
    register.signal(Signal::TERM);
    host.expect("TERM with 0 instances");
    assert_eq!(host.finish(register), Some(7));
}

#[test]
fn processes_that_the_command_leaves_behind_are_stopped() {
    let host = Host::new();
    let mut register = host.register("", "(setsid sh server &); read -r code; exit $code");
    register.enter("3");
    host.expect("TERM with 0 instances");
    assert_eq!(host.finish(register), Some(3));
}

#[test]
fn daemon_is_killed_after_the_timeout_and_with_either_process_of_register() {
    let script = "echo $PPID >supervisor.pid; (setsid sh server &); exec sleep 600";
    for (signal, code) in
        [(Some(Signal::TERM), Some(143)), (Some(Signal::KILL), None), (None, Some(137))]
    {
        let host = Host::new();
        let mut register = host.register("--stop-timeout 100ms", script);
        match signal {
            Some(signal) => register.signal(signal),
            None => kill_process(host.pid("supervisor"), Signal::KILL).unwrap(),
        }
        wait_for("the daemon to end", || is_gone(host.pid("server")));
        assert_eq!(register.wait().code(), code);
    }
}

#[test]
fn instance_without_a_command_is_withdrawn_on_sigquit_and_survives_sigusr1() {
    let host = Host::new();
    let mut register = host.tools.start(&format!("register {WEB} {ADDRESS} --ttl 600"), &[]);
    register.wait_for_log("registered");
    register.signal(Signal::USR1);
    register.signal(Signal::QUIT);
    register.assert_success();
    assert_eq!(host.tools.run("ctl services"), "");
}

/// Runs a program as the first process of a PID namespace.
fn unshare() -> Command {
    let unshare = || {
        let mut command = Command::new(find_optional_client("unshare"));
        command.args(["--pid", "--fork", "--kill-child"]);
        command
    };
    if !unshare().arg("true").status().unwrap().success() {
        ignore("no right to make a PID namespace");
    }
    unshare()
}

#[test]
fn first_process_ignores_ctrl_z_and_stops_the_helpers_that_it_inherits() {
    let mut command = unshare();
    let host = Host::new();
    let script = "trap 'echo suspended >>log' TSTP
                  trap 'echo 40 >>log' 40; trap 'exit 3' TERM
                  echo $$ >command.pid; while :; do sleep 0.05 & wait; done";
    let entry = format!(
        "read -r id rest </proc/self/stat; echo $id >register.pid
         sh server & exec \"$QUORATE\" register {WEB} {ADDRESS} -- sh -c \"$0\""
    );
    command.args(["sh", "-c", &entry, script]);
    let register = host.start(command);
    host.pid("server");
    host.pid("command");
    host.signal_register("TSTP");
    host.signal_register("40");
    host.expect("40");
    kill_process(host.pid("register"), Signal::TERM).unwrap();
    host.expect("TERM with 0 instances");
    assert_eq!(host.finish(register), Some(3));
}

#[test]
fn first_process_reaps_orphans_and_checks_keep_their_status() {
    let host = Host::new();
    // The namespace has no `/proc` of its own, so this notes the IDs that the test sees.
    host.tools.write("note", "read -r id rest </proc/self/stat; echo $id >>$1");
    let script = "(sh note orphans &); sh server; exit $?";
    let mut command = unshare();
    command.args([
        linked().program,
        "register",
        WEB,
        ADDRESS,
        "--check-interval=1ms",
        "--check-timeout=1h",
    ]);
    command.args(["--check=cmd:sh note orphans &", "--check=cmd:true", "--", "sh", "-c", script]);
    let register = host.start(command);
    wait_for("many checks", || host.tools.read("orphans").lines().count() > 50);
    for id in host.tools.read("orphans").lines() {
        let orphan = Pid::from_raw(id.parse().unwrap()).unwrap();
        wait_for("an orphan to be reaped", || is_gone(orphan));
    }
    assert!(!register.error_output().contains("a check failed"), "{}", register.error_output());
    host.pid("server");
    // `unshare` itself ignores this signal.
    register.signal(Signal::TERM);
    host.expect("TERM with 0 instances");
    assert_eq!(host.finish(register), Some(143));
}

#[test]
fn command_reads_the_terminal_and_obeys_job_control() {
    let host = Host::new();
    let script = "read -r line; echo $line >>log; exec sh server";
    let job = format!("\"$QUORATE\" register {WEB} {ADDRESS} --ttl 600 -- sh -c '{script}'");
    host.tools.write("job", &format!("{job}\necho suspended >>log; read -r; read -r; fg"));
    let mut command = Command::new(find_client("script"));
    command.args(["-qefc", "exec bash -m job", "/dev/null"]);
    let mut terminal = host.start(command);
    terminal.enter("typed");
    host.expect("typed");
    let server = host.pid("server");
    host.tools.expect_addresses(&[ADDRESS]);
    let is_stopped = || state(server).starts_with('T');
    terminal.enter("\x1a");
    host.expect("suspended");
    wait_for("Ctrl-Z to stop the server", is_stopped);
    terminal.enter("");
    wait_for("the server to continue", || !is_stopped());
    terminal.enter("\x03");
    host.expect("TERM with 0 instances");
    assert_eq!(host.finish(terminal), Some(7));
}

#[test]
fn command_serves_during_the_drain_under_the_systemd_unit() {
    let unit = include_str!("../../../../../packaging/systemd/quorate-register@.service");
    let host = Host::new();
    let register = host.register("--drain 1h", "exec sh server");
    // systemd signals the main process, by default all others too, and continues them.
    register.signal(Signal::TERM);
    if !unit.contains("\nKillMode=mixed\n") {
        kill_process(host.pid("server"), Signal::TERM).unwrap();
    }
    register.signal(Signal::CONT);
    host.tools.expect_addresses(&[]);
    register.signal(Signal::HUP);
    host.expect("HUP");
    // A second request ends the drain.
    register.signal(Signal::TERM);
    host.expect("TERM with 0 instances");
    assert_eq!(host.finish(register), Some(7));
}
