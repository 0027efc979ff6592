//! `quorate render`.

mod files;
mod sets;
mod templates;

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;

use super::{Tools, WEB, both, repeating};
use crate::support::go::run;
use crate::support::{Cluster, assert_eventually, let_pass, wait_for};

fn expect_file(tools: &Tools, name: &str, text: &str) {
    assert_eventually(&text.to_owned(), || tools.read(name));
}

/// Tools for templates that name no key.
fn without_cluster() -> Tools {
    Tools::at("127.0.0.1:1")
}

/// A function that sets all these keys to the next number, in one revision.
fn counter(cluster: &Cluster, keys: &'static [&str]) -> impl FnMut() + Send + use<> {
    let api = cluster.members[0].api();
    let mut numbers = 0_u64..;
    move || {
        let value = numbers.next().unwrap().to_string();
        api.put_all(keys.iter().map(|key| (key.to_string(), value.clone().into()))).unwrap();
    }
}

/// The names in the tools' folder that `render` has left behind.
fn hidden_files(tools: &Tools) -> Vec<String> {
    let names = fs::read_dir(&tools.dir).unwrap().map(|it| it.unwrap().file_name());
    names.map(|it| it.into_string().unwrap()).filter(|it| it.starts_with(".quorate")).collect()
}

#[test]
fn file_follows_keys_and_is_written_only_on_a_change() {
    for cluster in both() {
        let tools = Tools::new(&cluster);
        let template = "{% for name, value in keys('/' ~ key('/which') ~ '/') | items %}\n\
                        {{ name }}={{ value }}\n{% endfor %}\n\
                        {{ service('web.example.test') | map(attribute='address') | join(' ') }}\n";
        tools.write("t", template);
        for line in ["/which a", "/a/x 1", "/b/y 2"] {
            tools.run(&format!("ctl put {line}"));
        }
        let render = tools.start("render t out --wait 10ms --reload", &["cat \"$1\" >>reloads"]);
        let mut reloads = String::new();
        let mut expect = |text: &str| {
            reloads += text;
            expect_file(&tools, "reloads", &reloads);
            assert_eq!(tools.read("out"), text);
        };
        expect("x=1\n\n");
        tools.run("ctl put /a/x 1");
        tools.put("db/a", r#"{"host":"192.0.2.1"}"#);
        // Neither change may lead to a reload.
        let_pass(Duration::from_millis(300));
        tools.run("ctl put /which b");
        expect("y=2\n\n");
        tools.run("ctl put /b/z 3");
        expect("y=2\nz=3\n\n");
        let _register = tools.start(&format!("register {WEB} 192.0.2.7:80"), &[]);
        expect("y=2\nz=3\n192.0.2.7:80\n");
        tools.write("t", "{{ services() | list | join(' ') }}");
        render.signal(Signal::HUP);
        expect("db.example.test web.example.test");
    }
}

#[test]
fn keys_come_from_one_revision_and_a_change_waits_for_quiet() {
    let cluster = Cluster::start(1);
    let tools = Tools::new(&cluster);
    let mut put = counter(&cluster, &["a", "b/c", "d"]);
    put();
    tools.write("t", "{{ key('a') }} {{ keys('b/').c }} {{ key('d') }}\n");
    let _eager = tools.start("render t out --wait 1h --wait-max 20ms --reload", &["cat out >>all"]);
    let _calm = tools.start("render t calm --wait 1h --wait-max 1h", &[]);
    expect_file(&tools, "calm", "0 0 0\n");
    repeating(put, || wait_for("many files", || tools.read("all").lines().count() > 20));
    for line in tools.read("all").split_inclusive('\n').filter(|line| line.ends_with('\n')) {
        let values: Vec<_> = line.split_whitespace().collect();
        assert_eq!(values, [values[0]; 3]);
    }
    assert_eq!(tools.read("calm"), "0 0 0\n");
}

#[test]
fn any_error_leaves_the_old_file() {
    let mut cluster = Cluster::start(1);
    let tools = Tools::new(&cluster);
    tools.write("out", "old");
    let fail = |template, flags: &[&str], expected: &str| {
        tools.write("t", template);
        let said = tools.fail("render t out --once", flags);
        assert!(said.contains(expected), "{said}");
        assert_eq!(
            (tools.read("out"), fs::read_dir(&tools.dir).unwrap().count()),
            ("old".into(), 2)
        );
    };
    fail("a\n{{ nmae }}", &[], "(in t:2)");
    fail("\n\n{{ key('/k') | yaml }}", &[], "(in t:3); the key \"/k\" does not exist");
    fail("{{ [nmae] | json }}", &[], "undefined value");
    fail("{% for %}", &[], "syntax error");
    fail("new", &["--check", "grep -q old \"$1\""], "--check failed: exit status: 1");
    fail("new", &["--check", "sleep 600", "--exec-timeout=100ms"], "no end within 100ms");
    fail("new", &["--reload", "exit 3"], "the old file is back");
    cluster.members[0].kill();
    fail("{{ key('/k') }}", &["--command-timeout=3s"], "connection refused");
}

#[test]
fn errors_pass_while_it_runs() {
    let cluster = Cluster::start(1);
    let tools = Tools::new(&cluster);
    tools.write("t", "{{ key('/k') }} {{ key('/other') | default('none') }}");
    let render = tools.start("render t out --reload", &["test -e up && echo yes >reloaded"]);
    render.wait_for_log("does not exist");
    tools.run("ctl put /k 1");
    render.wait_for_log("--reload failed");
    tools.write("up", "");
    expect_file(&tools, "reloaded", "yes\n");
    assert_eq!(tools.read("out"), "1 none");
}

#[test]
fn file_keeps_its_link_owner_and_mode() {
    let tools = without_cluster();
    let path = tools.dir.path().join("real");
    tools.write("real", "old");
    symlink("real", tools.dir.path().join("out")).unwrap();
    if rustix::process::geteuid().is_root() {
        chown(&path, Some(12), Some(34)).unwrap();
    }
    fs::set_permissions(&path, Permissions::from_mode(0o440)).unwrap();
    let before = fs::metadata(&path).unwrap();
    tools.write("t", "new\r\n");
    tools.run("render t out --once");
    let after = fs::metadata(&path).unwrap();
    let kept = |it: &fs::Metadata| (it.uid(), it.gid(), it.mode());
    assert_eq!((tools.read("real"), kept(&after)), ("new\r\n".into(), kept(&before)));
    assert_ne!(after.ino(), before.ino(), "it was replaced, not written in place");
}

#[test]
fn filters_keep_any_value_a_value() {
    let cluster = Cluster::start(1);
    let tools = Tools::new(&cluster);
    let value = "no: '$(touch x)' `touch x` \"\\ #\n- {{ 1 }}\t\u{85}\u{2028}\u{7f}é😀<";
    tools.run_with("ctl put /k", &[value]);
    let render = |template, name: &str| {
        tools.write("t.json", template);
        tools.run(&format!("render t.json {name} --once --check true --reload true"));
        tools.read(name)
    };
    assert_eq!(render("{{ key('/k') }}", "plain"), value);
    assert_eq!(render("{{ key('/k') | json | fromjson }}", "plain"), value);
    let json: Value = serde_json::from_str(&render("{{ keys('/') | json }}", "a.json")).unwrap();
    assert_eq!(json["k"], value);
    render("k={{ key('/k') | shell }}; printf %s \"$k\"", "a.sh");
    assert_eq!(run(Command::new("sh").arg("a.sh").current_dir(&tools.dir)), value.as_bytes());
    // The server's own settings are YAML, and it names the value that it refuses.
    render("log-level: {{ key('/k') | yaml }}\n", "a.yaml");
    let said = String::from_utf8(tools.output("--config-file a.yaml", &[]).stderr).unwrap();
    assert!(said.contains(&format!("{value:?}")), "{said}");
    assert!(!tools.dir.path().join("x").exists());
}
