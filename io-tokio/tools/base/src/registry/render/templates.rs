//! The templates of the command line, with their variables and the files that they include.

use std::error::Error as _;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use minijinja::{Environment, Error};

use super::file::resolve;
use super::jinja::{self, invalid};
use super::sources::Sources;

pub(super) struct Templates {
    paths: Vec<PathBuf>,
    /// The files that are written, which must not be parts.
    files: Vec<PathBuf>,
    variables: Vec<(String, String)>,
    pub(super) sources: Arc<Sources>,
}

impl Templates {
    /// Reads the templates, and finds errors of syntax.
    pub(super) fn new(
        paths: Vec<PathBuf>,
        files: &[PathBuf],
        variables: &[(String, String)],
    ) -> Result<Self, String> {
        let files = files.iter().map(|file| resolve(file)).collect();
        let this = Self { paths, files, variables: variables.into(), sources: Arc::default() };
        this.paths.iter().try_for_each(|path| this.source(path).map(drop))?;
        Ok(this)
    }

    /// Returns the text of each template. `extend` adds the functions that read keys.
    pub(super) fn render(
        &self,
        extend: impl Fn(&mut Environment<'_>),
    ) -> Result<Vec<String>, Error> {
        let render = |path: &PathBuf| {
            let source = self.source(path).map_err(invalid)?;
            let mut environment = jinja::environment();
            extend(&mut environment);
            // As globals, the variables are also seen by imported macros.
            for (name, value) in &self.variables {
                environment.add_global(name.clone(), value);
            }
            let sources = self.sources.clone();
            let files = self.files.clone();
            let folder = folder_of(path);
            environment.set_loader(move |name| include(&sources, &files, &folder, name));
            environment.render_named_str(&path.to_string_lossy(), &source, ()).map_err(innermost)
        };
        self.paths.iter().map(render).collect()
    }

    fn source(&self, path: &Path) -> Result<String, String> {
        let name = path.display();
        match self.sources.get(path)? {
            None => Err(format!("cannot read {name}: there is no such file")),
            // A program that failed before a pipe leaves this, and so does a full disk.
            Some(text) if text.is_empty() => {
                Err(format!("the template {name} is empty; for an empty file, write {{# #}} in it"))
            }
            Some(text) => Ok(text),
        }
    }
}

/// Parses the value of `--var`.
pub(super) fn parse_variable(word: &str) -> Result<(String, String), String> {
    let is_name = |name: &str| {
        name.starts_with(|first: char| !first.is_ascii_digit())
            && name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_')
    };
    let parts = word.split_once('=').filter(|(name, _)| is_name(name));
    let (name, value) = parts.ok_or("write NAME=VALUE, with letters, digits and _ in the name")?;
    Ok((name.into(), value.into()))
}

/// The folder of a template's parts. That is the working folder if it comes through a descriptor.
fn folder_of(template: &Path) -> PathBuf {
    let is_descriptor =
        ["/dev/stdin", "/dev/fd", "/proc/self/fd"].iter().any(|it| template.starts_with(it));
    if is_descriptor { PathBuf::new() } else { template.with_file_name("") }
}

/// Loads a part. Its name may come from a key, so it must not lead out of the folder.
fn include(
    sources: &Sources,
    files: &[PathBuf],
    folder: &Path,
    name: &str,
) -> Result<Option<String>, Error> {
    let is_below = |part| matches!(part, Component::Normal(_) | Component::CurDir);
    if !Path::new(name).components().all(is_below) {
        return Err(invalid(format!("{name:?} is not below the template's folder; link it there")));
    }
    let path = folder.join(name);
    if files.contains(&resolve(&path)) {
        return Err(invalid(format!("a file would replace the part {name:?}; name another")));
    }
    sources.get(&path).map_err(invalid)
}

/// The error within an included template, which says more than the one of the `include`.
fn innermost(error: Error) -> Error {
    let mut inner = &error;
    while let Some(source) = inner.source().and_then(|it| it.downcast_ref::<Error>()) {
        inner = source;
    }
    match (inner.name(), inner.line()) {
        (Some(name), Some(line)) if !std::ptr::eq(inner, &error) => {
            let detail = inner.detail().map_or(String::new(), |detail| format!("{detail} "));
            Error::new(inner.kind(), format!("{detail}(in {name}:{line})"))
        }
        _ => error,
    }
}
