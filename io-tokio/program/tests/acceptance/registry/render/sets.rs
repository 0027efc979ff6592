//! Several files that change together, and changes that are interrupted.

use std::fs;
use std::os::unix::process::ExitStatusExt as _;

use super::super::{Tools, repeating};
use super::{counter, expect_file, hidden_files, without_cluster};
use crate::support::go::run;
use crate::support::{Cluster, wait_for};

const SET: &str = "render a.j2 a b.j2 b c.j2 c --once";

/// The templates change `a` and `c`, and leave `b` as it is.
fn three_files() -> Tools {
    let tools = without_cluster();
    for (name, old, new) in [("a", "a1", "a2"), ("b", "b1", "b1"), ("c", "c1", "c2")] {
        tools.write(name, old);
        tools.write(&format!("{name}.j2"), new);
    }
    tools
}

fn texts(tools: &Tools) -> String {
    ["a", "b", "c"].map(|name| tools.read(name)).concat()
}

#[test]
fn files_are_checked_together_and_reloaded_once() {
    let tools = three_files();
    let commands = ["--check", "cat \"$@\" a b c >>checked", "--reload", "cat \"$@\" >>loaded"];
    for _ in 0..2 {
        tools.run_with(SET, &commands);
        assert_eq!([tools.read("checked"), tools.read("loaded")], ["a2b1c2a1b1c1", "a2b1c2"]);
        assert_eq!(hidden_files(&tools), [""; 0]);
    }
}

#[test]
fn files_come_from_one_revision() {
    let cluster = Cluster::start(1);
    let tools = Tools::new(&cluster);
    let mut put = counter(&cluster, &["a", "b"]);
    put();
    tools.write("a.j2", "{{ key('a') }}");
    tools.write("b.j2", "{{ key('b') }}");
    let line = "render a.j2 a b.j2 b --wait-max 20ms --reload";
    let _render = tools.start(line, &["cmp a b >>differences; echo >>reloads"]);
    repeating(put, || wait_for("many reloads", || tools.read("reloads").len() > 20));
    assert_eq!(tools.read("differences"), "");
}

#[test]
fn any_error_leaves_all_old_files() {
    let tools = three_files();
    tools.write("bad.j2", "{{ nmae }}");
    for (more, expected) in [
        (&["bad.j2", "d"][..], "(in bad.j2:1)"),
        (&["a.j2", "no/d"], "cannot write no/d"),
        (&["a.j2", "d", "--check", "false"], "--check failed"),
        (&["a.j2", "d", "--reload", "false"], "the old files are back"),
        (&["a.j2"], "each template needs a file"),
        (&["a.j2", "./c"], "two templates have the file"),
        (&["a.j2", "b.j2"], "would replace its template"),
        (&["a.j2", "bad.j2"], "looks like a template"),
        (&["--mode=600", "--mode=644"], "once for each"),
    ] {
        let said = tools.fail(SET, more);
        assert!(said.contains(expected), "{said}");
        assert_eq!((texts(&tools), hidden_files(&tools)), ("a1b1c1".into(), vec![]), "{more:?}");
        assert!(!tools.dir.path().join("d").exists(), "{more:?}");
    }
}

#[test]
fn change_that_was_killed_is_undone_and_repeated() {
    for flag in ["--check", "--reload"] {
        let tools = three_files();
        assert_eq!(tools.output(SET, &[flag, "kill -9 $PPID"]).status.signal(), Some(9));
        // A kill between the renames leaves this.
        tools.write("c", "c1");
        tools.write("b.j2", "{{ key('away') }}");
        tools.fail(SET, &["--command-timeout=200ms"]);
        assert_eq!(texts(&tools), "a1b1c1");
        tools.write("b.j2", "b1");
        tools.run_with(SET, &["--reload", "cat a b c >>loaded"]);
        assert_eq!((tools.read("loaded"), hidden_files(&tools)), ("a2b1c2".into(), vec![]));
    }
}

#[test]
fn killed_change_is_found_from_any_of_its_files() {
    for pairs in ["c.j2 c b.j2 b a.j2 a", "b.j2 b a.j2 a c.j2 c", "b.j2 d c.j2 c"] {
        let tools = three_files();
        tools.output(SET, &["--reload", "kill -9 $PPID"]);
        tools.write("d", "b1");
        let line = format!("render {pairs} --once --reload");
        tools.run_with(&line, &["cat c >>loaded"]);
        assert_eq!(tools.read("loaded"), "c2", "{pairs}");
        // Nothing is left that would undo the finished change.
        tools.write("b.j2", "{% wrong %}");
        tools.fail(SET, &[]);
        assert_eq!(tools.read("c"), "c2", "{pairs}");
    }
}

#[test]
fn only_what_the_killed_change_wrote_is_put_back() {
    for (flag, left, expected) in [
        ("--once", "edited", "a1b1edited"),
        ("--in-place", "edited", "a1b1edited"),
        ("--in-place", "c2\nger", "a1b1longer"),
        ("--in-place", "c2\n\n\n\n", "a1b1longer"),
    ] {
        let tools = three_files();
        tools.write("c", "longer");
        tools.output(SET, &[flag, "--reload", "kill -9 $PPID"]);
        tools.write("c", left);
        tools.write("b.j2", "{% wrong %}");
        tools.fail(SET, &[]);
        assert_eq!(texts(&tools), expected);
    }
}

#[test]
fn kill_between_the_removals_of_journals_puts_nothing_back() {
    let tools = three_files();
    tools.output(SET, &["--reload", "rm $(grep -l a1 .quorate*.journal); kill -9 $PPID"]);
    tools.write("b.j2", "{% wrong %}");
    tools.fail(SET, &[]);
    assert_eq!(texts(&tools), "a2b1c2");
}

#[test]
fn reload_dies_with_render_but_a_daemon_that_it_has_left_does_not() {
    let tools = three_files();
    run(std::process::Command::new("mkfifo").arg("pipe").current_dir(&tools.dir));
    // Each `cat` lasts until the test closes the pipe.
    let pipe = fs::File::options().read(true).write(true).open(tools.dir.path().join("pipe"));
    let pipe = pipe.unwrap();
    let start = "exec 3<pipe >/dev/null 2>&1; (cat <&3; printf alive >daemon) &";
    let hang = "exec 3<pipe >/dev/null 2>&1; cat <&3 & echo $! >pid; kill -9 $PPID; wait";
    tools.output(SET, &["--reload", start, "--reload", hang]);
    let stat = format!("/proc/{}/stat", tools.read("pid").trim());
    let has_ended = || fs::read_to_string(&stat).ok().is_none_or(|it| it.contains(") Z "));
    wait_for("the end of the reload's child", has_ended);
    drop(pipe);
    expect_file(&tools, "daemon", "alive");
}

#[test]
fn repeated_commands_run_in_order_until_one_fails() {
    let tools = three_files();
    let said = tools.fail(SET, &["--check=false", "--check=touch log"]);
    assert!(said.contains("\"false\" of --check failed"), "{said}");
    let flags = ["check=printf 1,", "reload=printf 3", "check=printf 2", "reload=printf 4"];
    let flags = flags.map(|it| format!("--{it} >>log"));
    tools.run_with(SET, &flags.each_ref().map(String::as_str));
    assert_eq!(tools.read("log"), "1,234");
}

#[test]
fn reloads_that_passed_are_repeated_with_the_old_files() {
    let tools = three_files();
    tools.fail(SET, &["--reload=cat a b c >>loaded", "--reload=false"]);
    assert_eq!((tools.read("loaded"), hidden_files(&tools)), ("a2b1c2a1b1c1".into(), vec![]));
}

#[test]
fn missed_reload_is_made_up_for_by_the_next_process() {
    for (old, reload) in [(Some("old"), "kill -9 $PPID"), (None, "kill -9 $PPID"), (None, "false")]
    {
        let tools = without_cluster();
        tools.write("t", "new");
        old.inspect(|old| tools.write("out", old));
        assert!(!tools.output("render t out --once --reload", &[reload]).status.success());
        assert_eq!(tools.read("out"), "new");
        for _ in 0..2 {
            tools.run_with("render t out --once --reload", &["cat out >>loaded"]);
            assert_eq!(tools.read("loaded"), "new", "{old:?} {reload}");
        }
    }
}

#[test]
fn processes_for_the_same_files_take_turns() {
    let tools = three_files();
    let reload = "mkdir busy && grep -q a2 a && rmdir busy && echo >>reloads";
    let processes = [(); 8].map(|()| tools.start(SET, &["--reload", reload]));
    for mut process in processes {
        process.assert_success();
    }
    assert_eq!((texts(&tools), hidden_files(&tools)), ("a2b1c2".into(), vec![]));
}

#[test]
fn files_of_separate_processes_that_only_fit_together_are_loaded() {
    let tools = without_cluster();
    let start = |name: &str| {
        tools.write(&format!("{name}.j2"), "2");
        let line = format!("render {name}.j2 {name} --reload");
        let render = tools.start(&line, &["test -e go && cmp -s cert key && cp cert loaded"]);
        render.wait_for_log("the old file is back");
        render
    };
    tools.write("cert", "1");
    tools.write("key", "1");
    let _processes = ["cert", "key"].map(start);
    // The first attempt of the second process must fail even if it meets a retry of the first.
    tools.write("go", "");
    for name in ["loaded", "cert", "key"] {
        expect_file(&tools, name, "2");
    }
}

#[test]
fn dry_run_prints_and_changes_nothing() {
    let tools = three_files();
    assert_eq!(tools.run("render a.j2 --dry-run"), "a2");
    let printed = tools.run("render a.j2 a c.j2 d --dry-run --check false --reload false");
    assert_eq!(printed, "==> a <==\na2\n==> d <==\nc2");
    assert_eq!(texts(&tools) + &tools.read("d"), "a1b1c1");
}
