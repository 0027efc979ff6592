//! Where templates and their variables come from. The language itself has a table of cases beside
//! its code.

use std::fs::{self, File};
use std::io::Write as _;
use std::process::Stdio;

use rustix::process::Signal;

use super::super::Tools;
use super::{expect_file, without_cluster};
use crate::support::go::run;
use crate::support::round::workspace;
use crate::support::{Cluster, find_client};

#[test]
fn parts_and_variables_are_found() {
    let cluster = Cluster::start(1);
    let mut tools = Tools::new(&cluster);
    tools.env.push(("ZONE".into(), "z".into()));
    tools.run("ctl put /shop/hosts a,b");
    tools.run("ctl put /shop/debug false");
    fs::create_dir_all(tools.dir.path().join("in/parts")).unwrap();
    tools.write("in/t", "{% extends 'base' %}{% block b %}{% include 'parts/p' %}{% endblock %}");
    tools.write("in/base", "{% block b %}{% endblock %}{% include 'no' ignore missing %}.");
    tools.write("in/macros", "{% macro get(name) %}{{ key(root ~ name) }}{% endmacro %}");
    let part = "{% import 'macros' as m %}{{ m.get('hosts').split(',')[1] }} \
                {{ m.get('debug') | bool }} {{ env('ZONE') }}{{ env.ZONE }} \
                {{ env('UNSET') | default(text) }}";
    tools.write("in/parts/p", part);
    let line = "render in/t --dry-run --var root=/shop/ --var text={{1}}=$x";
    assert_eq!(tools.run(line), "b False zz {{1}}=$x.");
    for (part, expected) in [
        ("\n{{ key('/no') }}", "(in parts/p:2); the key \"/no\" does not exist"),
        ("{% if key('/shop/hosts') > 1 %}{% endif %}", "cannot compare string and number"),
        ("{{ key('/no') | indent }}", "the key \"/no\" does not exist"),
        ("{{ env('UNSET') }}", "undefined"),
        ("{% include 'no' %}", "not found"),
        ("{% include '../in/base' %}", "not below the template's folder"),
        ("{% for %}", "(in in/parts/p:1)"),
    ] {
        tools.write("in/parts/p", part);
        let said = tools.fail(line, &[]);
        assert!(said.contains(expected), "{said}");
    }
    assert!(tools.fail(line, &["--var", "a-b=1"]).contains("NAME=VALUE"));
}

#[test]
fn template_from_a_pipe_is_read_once_and_an_empty_one_is_refused() {
    let cluster = Cluster::start(1);
    let tools = Tools::new(&cluster);
    tools.write("out", "old");
    tools.write("part", "k=");
    let output = tools.command("render /dev/stdin out --once", &[]).stdin(Stdio::piped()).output();
    let said = String::from_utf8(output.unwrap().stderr).unwrap();
    assert!(said.contains("is empty") && tools.read("out") == "old", "{said}");

    run(std::process::Command::new("mkfifo").arg("pipe").current_dir(&tools.dir));
    let render = tools.start("render pipe out --wait 10ms", &[]);
    tools.write("pipe", "{% include 'part' %}{{ key('k') | default(0) }}");
    expect_file(&tools, "out", "k=0");
    render.signal(Signal::HUP);
    tools.run("ctl put k 1");
    expect_file(&tools, "out", "k=1");
}

#[test]
fn template_is_used_only_when_its_writer_has_finished() {
    let cluster = Cluster::start(1);
    let tools = Tools::new(&cluster);
    let begin = |text: &str| {
        let mut file = File::create(tools.dir.path().join("t")).unwrap();
        file.write_all(text.as_bytes()).unwrap();
        file
    };
    let mut file = begin("old ");
    let render = tools.start("render t out --wait 10ms", &[]);
    render.wait_for_log("waiting for the program that writes the template");
    file.write_all(b"{{ key('k') | default(0) }}").unwrap();
    drop(file);
    expect_file(&tools, "out", "old 0");
    for (value, text) in [(1, ""), (2, "new ")] {
        let _file = begin(text);
        tools.run(&format!("ctl put k {value}"));
        expect_file(&tools, "out", &format!("old {value}"));
    }
    tools.write("t", "new {{ key('k') }}");
    expect_file(&tools, "out", "new 2");
}

#[test]
fn template_is_never_its_own_file() {
    let tools = without_cluster();
    tools.write("t", "{{ 1 }}");
    std::os::unix::fs::symlink("t", tools.dir.path().join("link")).unwrap();
    assert!(tools.fail("render t link --once", &[]).contains("would replace its template"));
    assert!(tools.fail("render no out --once", &[]).contains("cannot read no"));
    for (name, text) in [("a.j2", "{% include 'link' %}"), ("b.j2", "b")] {
        tools.write(name, text);
    }
    for pair in ["a.j2 b.j2", "a.tmpl b.tmpl", "b b.j2"] {
        assert!(tools.fail(&format!("render {pair} --once"), &[]).contains("looks like"), "{pair}");
    }
    assert!(tools.fail("render a.j2 t --once", &[]).contains("would replace the part"));
    assert_eq!([tools.read("t"), tools.read("b.j2")], ["{{ 1 }}", "b"]);
    tools.run("render t made.j2 --once");
}

#[test]
fn nginx_accepts_the_manuals_template_with_and_without_instances() {
    let nginx = find_client("nginx");
    let cluster = Cluster::start(1);
    let tools = Tools::new(&cluster);
    let page = fs::read_to_string(workspace().join("docs/render.md")).unwrap();
    tools.write("t", page.split("```").find(|block| block.contains("upstream web")).unwrap());
    let folders = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let folders = folders.map(|kind| format!("{kind}_temp_path {kind};")).concat();
    let http = format!("access_log off; {folders} include web.conf;");
    tools.write("cfg", &format!("pid pid; error_log stderr; events {{}} http {{ {http} }}"));
    let test = format!("{} -e stderr -p \"$PWD\" -c cfg -t", nginx.display());
    let expect = |line: &str| {
        tools.run_with("render t web.conf --once --reload", &[&test]);
        assert!(tools.read("web.conf").contains(line), "{}", tools.read("web.conf"));
    };
    expect(" down;");
    tools.put("web/a", r#"{"host":"127.0.0.1"}"#);
    expect(" down;");
    tools.put("web/b", r#"{"host":"127.0.0.1","port":81,"weight":0}"#);
    tools.put("web/c", r#"{"host":"::1","port":82}"#);
    expect("server [::1]:82 weight=100;");
}
