//! The program names the commit that it was built from.
//!
//! Building Quorate takes minutes, so the ways to build are tested with its build script in a
//! package that only prints the commit.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use super::run;
use crate::linked;
use crate::support::round::workspace;
use crate::support::wire::get;
use crate::support::{Cluster, is_quorate};

const PACKAGE: &str = "io-tokio/program";

#[test]
fn version_and_metric_name_the_commit() {
    let commit = Some(linked().commit).filter(|it| !it.is_empty()).unwrap_or("not provided");
    let banner = run(Command::new(linked().program).arg("--version"));
    assert_eq!(banner.lines().nth(1).unwrap(), format!("Git SHA: {commit}"));
    if is_quorate() {
        let cluster = Cluster::start(1);
        let page = get(cluster.members[0].client, "/metrics").1;
        let series = page.lines().find(|line| line.starts_with("quorate_build_info"));
        assert_eq!(series.unwrap(), format!("quorate_build_info{{commit=\"{commit}\"}} 1"));
    }
}

fn write_sources(root: &Path) {
    let package = root.join(PACKAGE);
    fs::create_dir_all(package.join("src")).unwrap();
    fs::copy(workspace().join(PACKAGE).join("build.rs"), package.join("build.rs")).unwrap();
    let manifest = "[package]\nname = 'probe'\nversion = '0.1.0'\nedition = '2024'\n[workspace]\n";
    fs::write(package.join("Cargo.toml"), manifest).unwrap();
    let main = r#"fn main() { print!("{}", env!("QUORATE_COMMIT")); }"#;
    fs::write(package.join("src/main.rs"), main).unwrap();
    fs::write(root.join(".gitignore"), "Cargo.lock\n").unwrap();
}

/// Runs git without the user's settings, and without the repository of a hook that runs this test.
fn git(folder: &Path, line: &str) -> String {
    let mut git = Command::new(crate::support::find_client("git"));
    git.env_clear().env("PATH", std::env::var_os("PATH").unwrap()).current_dir(folder);
    git.args(["-c", "user.name=test", "-c", "user.email=test@quorate.invalid"]);
    run(git.args(line.split(' '))).trim_end().to_owned()
}

fn commit(folder: &Path) -> String {
    git(folder, "commit --allow-empty --message=change");
    git(folder, "rev-parse HEAD")
}

/// A temporary directory with a repository of the sources, and the repository's path.
fn repository() -> (TempDir, PathBuf) {
    let dir = TempDir::with_prefix("commit").unwrap();
    let root = dir.path().join("repository");
    write_sources(&root);
    git(&root, "init");
    git(&root, "add .");
    (dir, root)
}

/// Cargo in a package. It keeps its files in `dir`, apart for each package.
fn cargo(dir: &TempDir, package: &Path, line: &str) -> Command {
    let mut cargo = Command::new(env!("CARGO"));
    let target = dir.path().join("target").join(package.strip_prefix(dir.path()).unwrap());
    cargo.args(line.split(' ')).current_dir(package).env("CARGO_TARGET_DIR", target);
    cargo.env("CARGO_HOME", dir.path().join("cargo"));
    cargo.env("RUSTC", Path::new(env!("CARGO")).with_file_name("rustc"));
    cargo.env_remove("QUORATE_GIT_SHA").env_remove("CARGO_TERM_COLOR");
    cargo
}

#[test]
fn build_follows_the_commit_of_a_clone_or_worktree() {
    let (dir, root) = repository();
    let build = |root: &Path| cargo(&dir, &root.join(PACKAGE), "run");
    assert_eq!(commit(&root), run(&mut build(&root)));
    git(&root, "pack-refs --all");
    assert_eq!(git(&root, "rev-parse HEAD"), run(&mut build(&root)));
    let unchanged = String::from_utf8(build(&root).output().unwrap().stderr).unwrap();
    assert!(unchanged.contains("Finished") && !unchanged.contains("Compiling"), "{unchanged}");
    assert_eq!(commit(&root), run(&mut build(&root)), "after the branch was packed");
    assert_eq!(run(build(&root).env("QUORATE_GIT_SHA", "1.2-\"3\"\n")), "1.2-3");

    let worktree = dir.path().join("worktree");
    git(&root, "worktree add ../worktree");
    let first = commit(&worktree);
    assert_eq!(first, run(&mut build(&worktree)));
    assert_eq!(commit(&worktree), run(&mut build(&worktree)));
    git(&worktree, "checkout --detach HEAD~");
    assert_eq!(first, run(&mut build(&worktree)));
}

#[test]
#[release_tier(covered_by = "packaging::commit::build_follows_the_commit_of_a_clone_or_worktree")]
fn installed_and_packaged_sources_keep_their_commit() {
    let (dir, root) = repository();
    let first = commit(&root);
    let package = root.join(PACKAGE);
    run(&mut cargo(&dir, &package, "package --no-verify --target-dir ../../packaged"));
    commit(&root);
    // This puts the package inside a repository whose commit is another one.
    run(Command::new("tar").args(["-xf", "packaged/package/probe-0.1.0.crate"]).current_dir(&root));
    assert_eq!(first, run(&mut cargo(&dir, &root.join("probe-0.1.0"), "run")));

    let mut install = cargo(&dir, &root, &format!("install --debug probe --rev {first} --git"));
    run(install.arg(format!("file://{}", root.display())).arg("--root").arg(dir.path()));
    assert_eq!(first, run(&mut Command::new(dir.path().join("bin/probe"))));
}

#[test]
#[release_tier(covered_by = "packaging::commit::build_follows_the_commit_of_a_clone_or_worktree")]
fn commit_is_unknown_in_a_foreign_repository_or_without_git() {
    let (dir, root) = repository();
    let foreign = dir.path().join("foreign");
    write_sources(&foreign.join("vendor"));
    git(&foreign, "init");
    git(&foreign, "add .");
    commit(&foreign);
    commit(&root);
    write_sources(&foreign);
    for sources in [foreign.join("vendor"), foreign] {
        let mut build = cargo(&dir, &sources.join(PACKAGE), "run");
        assert_eq!(run(build.env("GIT_DIR", root.join(".git"))), "", "{}", sources.display());
    }

    let linker_only = dir.path().join("bin");
    fs::create_dir(&linker_only).unwrap();
    for name in ["cc", "ld"] {
        let path = run(Command::new("sh").args(["-c", &format!("command -v {name}")]));
        symlink(path.trim_end(), linker_only.join(name)).unwrap();
    }
    assert_eq!(run(cargo(&dir, &root.join(PACKAGE), "run").env("PATH", linker_only)), "");
}
