//! Sets `QUORATE_COMMIT` to the commit of the sources, or to nothing if that is unknown.
//!
//! This is the program's build script and not the server's, so that a new commit does not compile
//! the server again.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

/// Written by `cargo package`.
const PACKAGE_INFO: &str = ".cargo_vcs_info.json";
/// The packages that use this script, by their folder in Quorate's repository.
const PACKAGE_FOLDERS: [&str; 2] = ["io-tokio/program/", "io-tokio/packaging/old-name/"];

fn main() {
    println!("cargo::rerun-if-env-changed=QUORATE_GIT_SHA");
    let given = env::var("QUORATE_GIT_SHA").ok().filter(|commit| !commit.is_empty());
    let commit = given.or_else(commit_of_package).or_else(commit_of_checkout).unwrap_or_default();
    // These would end the line below, or the label of the metric.
    let commit = commit.replace(|it: char| it.is_control() || it == '"' || it == '\\', "");
    println!("cargo::rustc-env=QUORATE_COMMIT={commit}");
}

fn commit_of_package() -> Option<String> {
    let info = fs::read_to_string(PACKAGE_INFO).ok()?;
    watch(Path::new(PACKAGE_INFO));
    let (_, rest) = info.split_once("\"sha1\"")?;
    rest.split('"').nth(1).map(str::to_owned)
}

fn commit_of_checkout() -> Option<String> {
    // Git also finds a foreign repository that the sources were copied or unpacked into.
    if !PACKAGE_FOLDERS.contains(&git(&["rev-parse", "--show-prefix"])?.as_str()) {
        return None;
    }
    git(&["cat-file", "-e", "HEAD:./Cargo.toml"])?;
    let watch_in_git = |name: &str| {
        git(&["rev-parse", "--git-path", name]).is_some_and(|path| watch(Path::new(&path)))
    };
    watch_in_git("HEAD");
    if watch_in_git("reftable") {
        // The branches of a worktree are in the table of the main repository.
        watch(&Path::new(&git(&["rev-parse", "--git-common-dir"])?).join("reftable"));
    } else if let Some(branch) = git(&["symbolic-ref", "--quiet", "HEAD"])
        && !watch_in_git(&branch)
    {
        // A packed branch gets its file with the next commit.
        watch_in_git("refs/heads");
    }
    git(&["rev-parse", "HEAD"])
}

/// Runs this script again when the path changes. Returns false for a missing path, which would run
/// it in every build.
fn watch(path: &Path) -> bool {
    let exists = path.exists();
    if exists {
        println!("cargo::rerun-if-changed={}", path.display());
    }
    exists
}

/// The output of git, if it is installed and succeeds.
fn git(arguments: &[&str]) -> Option<String> {
    let mut git = Command::new("git");
    // A hook of another repository sets these.
    for name in ["GIT_DIR", "GIT_WORK_TREE", "GIT_COMMON_DIR", "GIT_OBJECT_DIRECTORY"] {
        git.env_remove(name);
    }
    let output = git.args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim_end().to_owned())
}
