//! `quorate-sim` refuses what would check nothing or lose a file, and takes the manual's examples.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// An empty folder of this test.
fn folder(name: &str) -> PathBuf {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("command-line-{name}"));
    let _ = fs::remove_dir_all(&folder);
    fs::create_dir_all(&folder).expect("the folder can be made");
    folder
}

/// The exit code and the errors of a command.
fn run(folder: &Path, words: &str) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-sim"));
    let output = command.current_dir(folder).args(words.split_whitespace()).output();
    let output = output.expect("the simulator starts");
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
fn commands_that_cannot_do_what_they_say_are_refused_before_any_run() {
    let folder = folder("refused");
    fs::write(folder.join("a.html"), "a schedule").unwrap();
    for (words, error) in [
        ("run --seeds 0", "select no seed"),
        ("run --start 18446744073709551615", "select no seed"),
        ("run --start 18446744073709551615 --minutes 1", "select no seed"),
        ("run --junit no/such.xml", "no/such.xml: "),
        ("replay 1 --write no/such.schedule", "no/such.schedule: "),
        ("replay --schedule missing", "missing: "),
        ("show --schedule a.html", "would replace the schedule"),
    ] {
        let (code, said) = run(&folder, words);
        assert!(code == Some(2) && said.contains(error), "{words}: {code:?}, {said}");
    }
    assert_eq!(fs::read_to_string(folder.join("a.html")).unwrap(), "a schedule");
}

#[test]
fn flags_without_effect_get_a_warning_and_still_work() {
    let folder = folder("warned");
    for (words, warning) in [
        ("run --seeds 2 --shard 5/8", "this shard has no seed"),
        ("replay 1 --calm --seconds 1 --once --write plan", ""),
        ("replay --schedule plan --once --nodes 5", "do not change a schedule file"),
    ] {
        let (code, said) = run(&folder, words);
        assert!(code == Some(0) && said.contains(warning), "{words}: {code:?}, {said}");
    }
}

#[test]
fn run_without_time_checks_one_seed() {
    let folder = folder("no-time");
    let (code, said) = run(&folder, "run --minutes 0 --calm --seconds 1 --once --json result");
    assert_eq!(code, Some(0), "{said}");
    let result = fs::read_to_string(folder.join("result")).unwrap();
    let result: serde_json::Value = serde_json::from_str(&result).unwrap();
    assert_eq!(result["seeds"], 1);
}

#[test]
fn signal_ends_a_run_with_its_report_and_without_success() {
    for (signal, code) in [("TERM", 143), ("INT", 130)] {
        let folder = folder(signal);
        let words = "run --minutes 3 --calm --seconds 1 --once --junit junit --json json";
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-sim"));
        command.current_dir(&folder).args(words.split(' ')).stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        // The files are emptied once the signals are caught.
        while !folder.join("json").exists() && child.try_wait().unwrap().is_none() {
            std::thread::yield_now();
        }
        let kill = format!("kill -{signal} {}", child.id());
        assert!(Command::new("sh").args(["-c", &kill]).status().unwrap().success());

        let output = child.wait_with_output().unwrap();
        let said = String::from_utf8_lossy(&output.stdout);
        assert_eq!(output.status.code(), Some(code), "{said}");
        assert!(said.contains(&format!("SIG{signal} has ended the run early")), "{said}");
        let [junit, json] =
            ["junit", "json"].map(|name| fs::read_to_string(folder.join(name)).unwrap());
        assert!(junit.contains(&format!("<error message=\"ended by SIG{signal}\"/>")), "{junit}");
        let json: serde_json::Value = serde_json::from_str(&json).unwrap();
        assert_eq!(json["exit_code"], code);
        assert_eq!(json["signal"], format!("SIG{signal}"));
    }
}

#[test]
fn examples_for_ci_have_valid_flags_and_get_signals() {
    let folder = folder("examples");
    let mut examples = 0;
    fs::create_dir_all(folder.join("failure")).unwrap();
    for file in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/ci")).unwrap() {
        let text = fs::read_to_string(file.unwrap().path()).unwrap().replace("\\\n", " ");
        for (start, flags) in text.lines().filter_map(|line| line.split_once("quorate-sim run ")) {
            let gets_signals = start.contains("exec ") && !flags.contains('|');
            assert!(gets_signals, "a shell would keep signals from the run with {flags}");
            let flags = flags.split('>').next().unwrap().split("--").skip(1);
            // Variables get a value of their kind, and no seed is selected.
            let flags = flags.map(|flag| match flag.split_once(' ').unwrap_or((flag, "")) {
                ("seeds" | "minutes", _) => "--seeds 0".into(),
                ("shard", _) => "--shard 0/1".into(),
                (name, value) if value.contains('$') => format!("--{name} 1"),
                _ => format!("--{flag}"),
            });
            let words = format!("run {}", Vec::from_iter(flags).join(" "));
            let (_, said) = run(&folder, &words);
            assert!(said.contains("select no seed"), "{words}: {said}");
            examples += 1;
        }
    }
    assert_eq!(examples, 3);
}
