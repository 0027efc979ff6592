//! `quorate render`: keeps a set of files equal to templates over keys and services.
//!
//! ```text
//!   sources --> jinja --> templates <-- lookups <-- follow <-- cluster
//!                             '--texts--> output: check, replace, reload --> file, journal
//! ```
//!
//! Only `follow` and `lookups` know the cluster.

mod file;
mod follow;
mod jinja;
mod journal;
mod lookups;
mod output;
mod sources;
mod templates;

use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;

use super::datacenters::ReaderArgs;
use crate::client::{ClusterArgs, Session};
use crate::command_line::flags::duration;
use crate::command_line::{Failure, print};
use output::{Output, OutputArgs};
use templates::{Templates, parse_variable};

/// The command line.
#[derive(Debug, Parser)]
#[command(
    name = "render",
    about = "Writes files from templates over keys and services, and again when they change.",
    override_usage = "quorate render [OPTIONS] TEMPLATE FILE [TEMPLATE FILE]...",
    after_help = "Templates are Jinja's. Functions: key(KEY), keys(PREFIX), service(NAME), \
                  services(), env(NAME).\nFilters that quote: json, yaml, shell. SIGHUP reads the \
                  templates again.\n\nExample:\n  quorate render web.conf.j2 \
                  /etc/nginx/conf.d/web.conf --reload 'nginx -t && nginx -s reload'"
)]
pub(super) struct Arguments {
    /// a template and the file to write; the files of several pairs change together
    #[arg(required = true, value_name = "TEMPLATE FILE")]
    paths: Vec<PathBuf>,
    /// variable of the templates, whose value is text; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_variable)]
    var: Vec<(String, String)>,
    #[command(flatten)]
    output: OutputArgs,
    /// write the files once, and exit with 1 on any error
    #[arg(long)]
    once: bool,
    /// print the texts once; write no file and run no command. A single template needs no FILE
    #[arg(long)]
    dry_run: bool,
    /// time without changes to wait for
    #[arg(long, value_name = "DURATION", default_value = "500ms", value_parser = duration)]
    wait: Duration,
    /// longest time for which a change waits
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = duration)]
    wait_max: Duration,
    #[command(flatten)]
    reader: ReaderArgs,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl Arguments {
    /// Returns the templates and their files, unless a file would destroy a template or another.
    fn pairs(&self) -> Result<(Vec<PathBuf>, Vec<PathBuf>), String> {
        let every_second = |first| self.paths.iter().skip(first).step_by(2).cloned().collect();
        let (templates, files): (Vec<_>, Vec<_>) = (every_second(0), every_second(1));
        if templates.len() != files.len() && !(self.dry_run && files.is_empty()) {
            return Err("each template needs a file: TEMPLATE FILE [TEMPLATE FILE]...".into());
        }
        let endings = ["j2", "jinja", "jinja2", "tmpl", "ctmpl"].map(|it| Some(it.as_ref()));
        let is_template = |path: &PathBuf| endings.contains(&path.extension());
        let mut seen = Vec::new();
        for (template, file) in templates.iter().zip(&files) {
            let name = file.display();
            let path = file::resolve(file);
            if templates.iter().any(|template| file::resolve(template) == path) {
                return Err(format!("the file {name} would replace its template; name another"));
            } else if is_template(file) && (is_template(template) || files.len() > 1) {
                return Err(format!("{name} looks like a template; give each file after its own"));
            } else if is_template(file) && file.file_stem() == template.file_name() {
                return Err(format!("{name} looks like the template; give it before its file"));
            } else if seen.contains(&path) {
                return Err(format!("two templates have the file {name}; give each its own"));
            }
            seen.push(path);
        }
        Ok((templates, files))
    }
}

pub(super) async fn run(args: Arguments, session: &Session) -> Result<(), Failure> {
    let (templates, files) = args.pairs().map_err(Failure::new)?;
    let mut output = Output::new(&args.output, &files).map_err(Failure::new)?;
    if !args.dry_run {
        // The files must fit together again even if a template is wrong or the cluster is away.
        output.recover().await.map_err(Failure::new)?;
    }
    let templates = Templates::new(templates, &files, &args.var).map_err(Failure::new)?;
    if args.dry_run {
        let texts = follow::render_once(&args, session, &templates).await?;
        let titled = |(file, text): (&PathBuf, _)| format!("==> {} <==\n{text}", file.display());
        let parts = match files.len() {
            0 | 1 => texts,
            _ => files.iter().zip(texts).map(titled).collect(),
        };
        return print(parts.join("\n").as_bytes());
    }
    if args.once {
        let texts = follow::render_once(&args, session, &templates).await?;
        return output.replace(&texts).await.map_err(Failure::new);
    }
    follow::run(&args, session, &templates, &mut output).await
}
