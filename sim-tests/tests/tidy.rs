//! Checks conventions of the whole workspace: lengths, names, imports between modules of the
//! core and of the server, forbidden words, deprecated items, and the wall clock in tests.

use std::path::{Path, PathBuf};

#[path = "tidy/deprecated.rs"]
mod deprecated;
#[path = "tidy/layers.rs"]
mod layers;
#[path = "tidy/rules.rs"]
mod rules;
#[path = "tidy/scan.rs"]
mod scan;
#[path = "tidy/wall_clock.rs"]
mod wall_clock;

use rules::Finding;
use scan::Source;

const KINDS: [&str; 8] = ["rs", "proto", "toml", "md", "sh", "yml", "yaml", "txt"];

/// The workspace's root folder.
fn root() -> PathBuf {
    let member = std::env::var_os("CARGO_MANIFEST_DIR").expect("tests are run by cargo");
    Path::new(&member).parent().expect("a member of a workspace").to_owned()
}

/// Every source and text file of the workspace, sorted by path.
fn files(root: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut folders = vec![root.to_owned()];
    while let Some(folder) = folders.pop() {
        let entries = std::fs::read_dir(&folder).expect("the workspace can be read");
        for entry in entries.map(|entry| entry.expect("the workspace can be read")) {
            let path = entry.path();
            let name = entry.file_name().to_string_lossy().into_owned();
            let kind = path.extension().map(|kind| kind.to_string_lossy().into_owned());
            if path.is_dir() {
                if !name.starts_with("target") && name != ".git" {
                    folders.push(path);
                }
            } else if kind.is_some_and(|kind| KINDS.contains(&kind.as_str())) {
                files.push(path);
            }
        }
    }
    files.sort();
    files
}

fn findings(root: &Path) -> Vec<Finding> {
    let mut findings = Vec::new();
    for path in files(root) {
        let text = std::fs::read_to_string(&path).expect("people write text");
        let relative = path.strip_prefix(root).expect("found below the root");
        findings.extend(rules::check(&Source::new(&relative.to_string_lossy(), &text)));
    }
    wall_clock::except(&mut findings, wall_clock::EXCEPTIONS);
    findings
}

#[test]
fn the_workspace_is_tidy() {
    let findings = findings(&root());
    let open: Vec<String> = findings
        .iter()
        .map(|it| format!("{}: {} [{} {}]", it.path, it.why, it.rule, it.subject))
        .collect();
    assert!(open.is_empty(), "{} findings:\n{}", open.len(), open.join("\n"));
}

/// The gate does not run these commands, so it would not notice that a module was renamed.
#[test]
fn scripts_and_guide_run_tests_that_exist() {
    const OF_OTHER_PACKAGES: [&str; 3] = ["accounts", "cli", "shell"];
    let root = root();
    let read = |path: &str| std::fs::read_to_string(root.join(path)).expect("people write text");
    let modules = read("io-tokio/program/tests/acceptance/lib.rs");
    for path in [".ci/release-steps", "CONTRIBUTING.md"] {
        let text = read(path);
        let words = text.split([' ', '`', '\n']);
        let filters: Vec<&str> = words.filter_map(|word| word.strip_suffix("::")).collect();
        assert!(!filters.is_empty(), "{path} runs no test by name");
        for filter in filters {
            let is_known = modules.contains(&format!("\nmod {filter};"));
            assert!(
                is_known || OF_OTHER_PACKAGES.contains(&filter),
                "{path}: no test in {filter}::"
            );
        }
    }
}

#[test]
fn the_whole_workspace_is_looked_at() {
    let root = root();
    let files = files(&root);
    for file in ["core/src/lib.rs", "core/Cargo.toml", "proto/proto/kv.proto"] {
        assert!(files.contains(&root.join(file)), "{file}");
    }
}

#[test]
fn tuned_profile_undoes_each_exception_of_the_release_profile() {
    let manifest = std::fs::read_to_string(root().join("Cargo.toml")).expect("people write text");
    let table = |name: &str| {
        let lines = manifest.lines().skip_while(|line| *line != name).skip(1);
        lines.take_while(|line| !line.starts_with('[')).collect::<Vec<_>>()
    };
    let release = table("[profile.release.package]");
    let tuned = table("[profile.tuned.package]");
    let keys: Vec<_> = release.iter().filter_map(|line| line.split_once(" = ")).collect();
    assert!(!keys.is_empty());
    for (key, _) in keys {
        let best = if key.ends_with(".opt-level") { 3 } else { 1 };
        assert!(tuned.contains(&format!("{key} = {best}").as_str()), "{key}");
    }
}
