//! Runs the Go tests of other projects for etcd, in copies of their modules below `target/`.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};

use serde_json::Value;

use super::find_optional_client;
use super::round::target;

/// Changes to a copied module.
#[derive(Default, Hash)]
pub(crate) struct Changes {
    /// Changes of its requirements, as arguments of `go mod edit`.
    pub(crate) requirements: Vec<String>,
    /// File, text, and replacement.
    pub(crate) words: &'static [(&'static str, &'static str, &'static str)],
}

/// Copies a module, given by path and version.
pub(crate) fn module(wanted: &str, changes: &Changes) -> PathBuf {
    static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
    find_optional_client("go");
    let _turn = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    let mut hasher = DefaultHasher::new();
    changes.hash(&mut hasher);
    let name = format!("{}-{:x}", wanted.replace('/', "-"), hasher.finish());
    let copy = target().join("accept-go").join(name);
    if !copy.is_dir() {
        let found = run(Command::new("go").args(["mod", "download", "-json", wanted]));
        let found: Value = serde_json::from_slice(&found).expect("JSON, as was asked for");
        copy_of(Path::new(found["Dir"].as_str().expect("where the module is")), changes, &copy);
    }
    copy
}

/// Creates the copy atomically. Go's module cache is read-only, the copy is not.
fn copy_of(original: &Path, changes: &Changes, copy: &Path) {
    let part = copy.with_extension("part");
    fs::create_dir_all(part.parent().expect("a folder of builds")).expect("a place for builds");
    let _ = fs::remove_dir_all(&part);
    run(Command::new("cp").args(["-r", "--no-preserve=mode"]).arg(original).arg(&part));
    let requirements = &changes.requirements;
    run(Command::new("go").args(["mod", "edit", "-fmt"]).args(requirements).current_dir(&part));
    for (file, from, to) in changes.words {
        let text = fs::read_to_string(part.join(file)).expect("a file of the module");
        assert!(text.contains(from), "{file}: {from}");
        fs::write(part.join(file), text.replace(from, to)).expect("a file of ours");
    }
    fs::rename(part, copy).expect("a folder of ours");
}

/// Builds a package's tests, which takes minutes.
pub(crate) fn build(module: &Path, package: &str) -> PathBuf {
    let program = module.join(format!("{}.test", package.replace('/', "-")));
    let mut command = Command::new("go");
    command.args(["test", "-mod=mod", "-tags=e2e", "-vet=off", "-c", "-o"]);
    run(command.arg(&program).arg(format!("./{package}")).current_dir(module));
    program
}

/// Runs a command, which must succeed, and returns its output.
pub(crate) fn run(command: &mut Command) -> Vec<u8> {
    let output = command.stdin(Stdio::null()).output().expect("the program runs");
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    assert!(output.status.success(), "{command:?}: {stdout}{stderr}");
    output.stdout
}
