//! Applies the planted bugs to a copy of a checkout, and builds the simulator there.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::file::BugFile;
use super::page;

/// Folder of the bugs' files.
const BUGS_FOLDER: &str = "sim-tests/planted";

/// The program in cargo's target folder.
const BINARY: &str = "ci/quorate-sim";

/// A checkout of Quorate, and the planted bugs in it.
#[derive(Debug)]
pub struct Checkout {
    root: PathBuf,
    bugs: Vec<BugFile>,
}

impl Checkout {
    /// Opens the checkout that contains `folder`.
    pub fn open(folder: &Path) -> io::Result<Self> {
        let folder = folder.canonicalize().map_err(|error| about(folder, &error))?;
        let root = folder.ancestors().find(|root| root.join(BUGS_FOLDER).is_dir());
        let root = root.ok_or_else(|| {
            about(&folder, &"not in a checkout of Quorate, from which planted bugs are built")
        })?;
        Ok(Self { root: root.to_owned(), bugs: BugFile::read_all(&root.join(BUGS_FOLDER))? })
    }

    /// Root folder of the workspace.
    #[must_use]
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Cargo's target folder for the planted build.
    pub(super) fn target(&self) -> PathBuf {
        self.root.join("target/planted")
    }

    /// What `docs/planted-bugs.md` must contain.
    #[must_use]
    pub fn page(&self) -> String {
        page::text(&self.bugs)
    }

    /// Renews `docs/planted-bugs.md`.
    pub fn write_page(&self) -> io::Result<()> {
        write_if_changed(&self.root.join("docs/planted-bugs.md"), self.page().as_bytes())
    }

    /// Returns path and text of each source file that has bugs, with all of them applied.
    ///
    /// # Errors
    /// Lists each text to replace that is missing or ambiguous. Bugs can share a place if their
    /// wrong texts repeat the right one.
    pub fn apply_bugs(&self) -> io::Result<BTreeMap<PathBuf, String>> {
        let mut changed = BTreeMap::new();
        let mut errors = Vec::new();
        for BugFile { name, places, .. } in &self.bugs {
            for place in places {
                let path = &place.path;
                let right = place.right.join("\n");
                let mut fail = |what| errors.push(format!("{BUGS_FOLDER}/{name}.bug: {what}"));
                let original = match fs::read_to_string(self.root.join(path)) {
                    Ok(original) => original,
                    Err(error) => {
                        fail(format!("{path}: {error}"));
                        continue;
                    }
                };
                let text = changed.entry(PathBuf::from(path)).or_insert_with(|| original.clone());
                match (original.matches(&right).count(), text.matches(&right).count()) {
                    (1, 1) => *text = text.replace(&right, &place.wrong.join("\n")),
                    (1, _) => fail(format!("another bug removes or repeats `{right}` in {path}")),
                    (n, _) => fail(format!("{path} contains `{right}` {n} times, not once")),
                }
            }
        }
        if errors.is_empty() { Ok(changed) } else { Err(io::Error::other(errors.join("\n"))) }
    }

    /// Brings the copy with all bugs up to date, and returns its folder.
    pub fn write_copy(&self) -> io::Result<PathBuf> {
        self.write_changed("source", self.apply_bugs()?)
    }

    /// Brings a copy in which some files have another text up to date, and returns its folder.
    fn write_changed(
        &self,
        name: &str,
        mut texts: BTreeMap<PathBuf, String>,
    ) -> io::Result<PathBuf> {
        let copy = self.target().join(name);
        fs::create_dir_all(&copy)?;
        // Another process must not build from a file that is half written.
        let lock = File::create(self.target().join("source.lock"))?;
        lock.lock()?;
        let paths = list_sources(&self.root)?;
        for removed in list_sources(&copy)?.difference(&paths) {
            fs::remove_file(copy.join(removed))?;
        }
        for path in paths {
            let content = match texts.remove(&path) {
                Some(text) => text.into_bytes(),
                None => fs::read(self.root.join(&path)).map_err(|error| about(&path, &error))?,
            };
            write_if_changed(&copy.join(path), &content)?;
        }
        Ok(copy)
    }

    /// Builds `quorate-sim` with all bugs, and returns its path.
    pub fn build(&self) -> io::Result<PathBuf> {
        let status = self.cargo(&self.write_copy()?).status().map_err(|it| about_cargo(&it))?;
        if !status.success() {
            return Err(io::Error::other("cannot build the simulator with the planted bugs"));
        }
        Ok(self.target().join(BINARY))
    }

    /// Builds `quorate-sim` in a copy of this name, in which some files have another text. Returns
    /// the path of the program, or the compiler's messages, one on each line.
    pub fn build_changed(
        &self,
        name: &str,
        texts: BTreeMap<PathBuf, String>,
    ) -> io::Result<Result<PathBuf, String>> {
        let mut cargo = self.cargo(&self.write_changed(name, texts)?);
        let output = cargo.args(["--message-format=short", "--color=never"]).output();
        let output = output.map_err(|it| about_cargo(&it))?;
        if !output.status.success() {
            return Ok(Err(String::from_utf8_lossy(&output.stderr).into_owned()));
        }
        // The next build of any copy replaces cargo's file.
        let binary = self.target().join(format!("quorate-sim-{name}"));
        fs::copy(self.target().join(BINARY), &binary).map_err(|error| about(&binary, &error))?;
        Ok(Ok(binary))
    }

    /// The command that builds a copy. All copies share the builds of their dependencies.
    fn cargo(&self, copy: &Path) -> Command {
        let mut cargo = Command::new("cargo");
        cargo
            .current_dir(copy)
            .env("RUSTFLAGS", "--cfg planted")
            .env("CARGO_TARGET_DIR", self.target())
            .args(["build", "--locked", "--profile", "ci", "-p", "quorate-sim-tests"])
            .args(["--bin", "quorate-sim"]);
        cargo
    }
}

/// The files that a build may read, relative to `root`: manifests, pages and crates. Other things
/// in a checkout, such as a member's data, may be large.
fn list_sources(root: &Path) -> io::Result<BTreeSet<PathBuf>> {
    let is_source = |path: &Path| {
        path.extension().is_some_and(|it| it == "toml" || it == "lock" || it == "md")
            || path == Path::new("docs")
            || root.join(path).join("Cargo.toml").exists()
    };
    let mut files = BTreeSet::new();
    let mut folders = vec![PathBuf::new()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(root.join(&folder))? {
            let entry = entry?;
            let path = folder.join(entry.file_name());
            if path.ends_with("target") || (folder == Path::new("") && !is_source(&path)) {
                continue;
            }
            if entry.file_type()?.is_dir() {
                folders.push(path);
            } else if entry.path().is_file() {
                files.insert(path);
            }
        }
    }
    Ok(files)
}

/// Leaves an equal file alone: cargo rebuilds whatever has a new modification time.
fn write_if_changed(path: &Path, content: &[u8]) -> io::Result<()> {
    if fs::read(path).is_ok_and(|present| present == content) {
        return Ok(());
    }
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    fs::write(path, content).map_err(|error| about(path, &error))
}

fn about_cargo(error: &io::Error) -> io::Error {
    about(Path::new("cargo"), error)
}

fn about(path: &Path, error: &dyn std::fmt::Display) -> io::Error {
    io::Error::other(format!("{}: {error}", path.display()))
}
