//! Checks the files of the planted bugs, and the copy that is made with them. Compiles nothing.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use quorate_sim_tests::planted::{BUGS, Bug, Checkout};

fn this_checkout() -> Checkout {
    Checkout::open(Path::new(env!("CARGO_MANIFEST_DIR"))).expect("the bugs' files can be read")
}

#[test]
fn every_bug_applies_to_the_source() {
    let checkout = this_checkout();
    let changed = checkout.apply_bugs().unwrap_or_else(|error| panic!("{error}"));
    for Bug { name, .. } in BUGS {
        let branch = format!("planted!(\"{name}\")");
        assert!(changed.values().any(|text| text.contains(&branch)), "{name}");
    }
    for path in changed.keys() {
        let source = fs::read_to_string(checkout.root().join(path)).unwrap();
        assert!(!source.contains("planted!"), "{} has a bug of its own", path.display());
    }
}

#[test]
fn page_lists_the_current_bugs() {
    let checkout = this_checkout();
    let page = fs::read_to_string(checkout.root().join("docs/planted-bugs.md")).unwrap();
    assert!(page == checkout.page(), "renew docs/planted-bugs.md: cargo sim planted --no-run");
}

#[test]
fn bugs_have_plain_names_and_known_oracles() {
    let oracles = "admin agreement auth bounds compaction durability etcd halt history join lease \
                   linear liveness locks membership panic progress raft restore retention version \
                   watch failover cause at-rest fitness failed-write kept fairness";
    for Bug { name, oracle, .. } in BUGS {
        assert!(name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-'), "{name}");
        assert!(oracles.split(' ').any(|known| known == *oracle), "{name}: {oracle}");
    }
}

#[test]
fn saved_schedules_belong_to_bugs() {
    let folder = this_checkout().root().join("sim-tests/regressions/planted");
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap();
        assert!(BUGS.iter().any(|bug| bug.name == name), "{}", path.display());
    }
}

#[test]
fn former_names_are_accepted() {
    assert_eq!(Bug::named("revoke-unjudged").unwrap().name, "revoke-unchecked");
}

#[test]
fn unknown_bug_is_refused_before_anything_is_built() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-sim"));
    let output = command.args(["--planted", "nothing", "run"]).output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert_eq!(output.stderr, b"quorate-sim: no planted bug is called nothing\n");
}

/// A checkout of one crate, whose `lib.rs` is `x + 1`.
struct Toy(PathBuf);

impl Toy {
    fn new(name: &str) -> Self {
        let toy = Self(Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("planted-{name}")));
        let _ = fs::remove_dir_all(&toy.0);
        toy.write("core/Cargo.toml", "");
        toy.write("core/lib.rs", "x + 1");
        toy
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.0.join(path);
        fs::create_dir_all(path.parent().expect("a folder")).expect("a new folder");
        fs::write(path, text).expect("a new file");
    }

    fn add_bug(&self, name: &str, right: &str, wrong: &str) {
        let text = format!(
            "origin: o\nmistake: m\nconsequence: c\noracle: raft\n\n\
             file: core/lib.rs\n- {right}\n+ {wrong} planted!(\"{name}\")\n"
        );
        self.write(&format!("sim-tests/planted/{name}.bug"), &text);
    }

    fn copy(&self) -> Result<PathBuf, String> {
        Checkout::open(&self.0).and_then(|it| it.write_copy()).map_err(|error| error.to_string())
    }
}

#[test]
fn copy_has_all_bugs_and_only_changed_files_are_written() {
    let toy = Toy::new("copy");
    toy.add_bug("a", "x +", "x + 2 *");
    toy.add_bug("b", "x +", "x + 3 *");
    toy.write("core/old.rs", "");
    toy.write("data/member/wal", "");
    let copy = toy.copy().unwrap();
    let lib = copy.join("core/lib.rs");
    assert_eq!(fs::read_to_string(&lib).unwrap(), r#"x + 3 * planted!("b") 2 * planted!("a") 1"#);
    assert!(copy.join("core/old.rs").exists() && !copy.join("data").exists());

    fs::File::open(&lib).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
    fs::remove_file(toy.0.join("core/old.rs")).unwrap();
    toy.write("core/Cargo.toml", "changed");
    toy.copy().unwrap();
    assert_eq!(lib.metadata().unwrap().modified().unwrap(), SystemTime::UNIX_EPOCH);
    assert_eq!(fs::read_to_string(copy.join("core/Cargo.toml")).unwrap(), "changed");
    assert!(!copy.join("core/old.rs").exists());
}

#[test]
fn missing_ambiguous_and_conflicting_texts_are_reported() {
    let toy = Toy::new("errors");
    toy.add_bug("a", "y", "z");
    toy.add_bug("b", " ", "z");
    toy.add_bug("c", "1", "2");
    toy.add_bug("d", "1", "3");
    assert_eq!(
        toy.copy().unwrap_err(),
        "sim-tests/planted/a.bug: core/lib.rs contains `y` 0 times, not once\n\
         sim-tests/planted/b.bug: core/lib.rs contains ` ` 2 times, not once\n\
         sim-tests/planted/d.bug: another bug removes or repeats `1` in core/lib.rs"
    );
}

#[test]
fn malformed_files_are_reported() {
    let toy = Toy::new("malformed");
    let fields = "origin: o\nmistake: m\nconsequence: c\noracle: raft\n";
    let place = "file: core/lib.rs\n- x\n+ planted!(\"a\")\n";
    for (text, error) in [
        (place.to_owned(), "`origin:` is missing"),
        (format!("{fields}colour: red\n{place}"), "`colour:` is unknown"),
        (format!("{fields}{place}x\n"), "cannot read the line `x`"),
        (fields.to_owned(), "no `+` line contains planted!(\"a\")"),
    ] {
        toy.write("sim-tests/planted/a.bug", &text);
        let reported = toy.copy().unwrap_err();
        assert!(reported.ends_with(&format!("a.bug: {error}")), "{reported}");
    }
}
