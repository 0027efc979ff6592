//! `quorate render`: keeps a file equal to a template over keys and services.
//!
//! ```text
//!   a change --quiet--> list all at one revision --> template --> check --> rename --> reload
//!                              ^--it names other keys---'
//! ```
//!
//! Watches of several ranges are not in step with each other, so they only say when to list.

mod file;
mod template;

use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use quorate_io_tokio::client::CallError;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;
use tracing::warn;

use super::datacenters::ReaderArgs;
use super::link::is_mistake;
use super::reader::Reader;
use super::state::Policy;
use super::state_file::StateFile;
use crate::command_line::flags::duration;
use crate::command_line::{Failure, signals};
use crate::ctl::{ClusterArgs, Session};
use file::Output;
use template::Rendered;

/// Pause after an error, unless keys change earlier.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The command line.
#[derive(Debug, Parser)]
#[command(
    name = "render",
    about = "Writes a file from a template over keys and services, and again when they change.",
    after_help = "Templates are Jinja's. Functions: key(KEY), keys(PREFIX), service(NAME), \
                  services().\nFilters that quote: json, yaml, shell. SIGHUP reads the template \
                  again.\n\nExample:\n  quorate render web.conf.j2 /etc/nginx/conf.d/web.conf \
                  --reload 'nginx -s reload'"
)]
pub(super) struct Arguments {
    /// file of the template
    template: PathBuf,
    #[command(flatten)]
    output: Output,
    /// write the file once, and exit with 1 on any error
    #[arg(long)]
    once: bool,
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

/// Why the file was not brought up to date.
enum Fault {
    Cluster(CallError),
    Other(String),
}

impl Arguments {
    /// Reads the template, and returns its name and text.
    fn template(&self) -> Result<(String, String), String> {
        let name = self.template.display().to_string();
        let text = std::fs::read_to_string(&self.template);
        let text = text.map_err(|error| format!("cannot read {name}: {error}"))?;
        // An editor's byte order mark is no part of the text.
        let text = text.trim_start_matches('\u{feff}').to_owned();
        template::check(&name, &text).map(|()| (name, text))
    }

    /// Renders the keys of the newest revision.
    async fn render(&self, reader: &mut Reader) -> Result<String, Fault> {
        let (name, source) = self.template().map_err(Fault::Other)?;
        reader.list().await.map_err(Fault::Cluster)?;
        loop {
            match template::render(&name, &source, &reader.shared, reader.ranges()) {
                Rendered::Needs(range) => match reader.add(range.clone()).await {
                    Err(error) if is_mistake(&error) => {
                        let key = range.start.escape_ascii();
                        return Err(Fault::Other(format!("cannot read {key}: {error}")));
                    }
                    added => added.map_err(Fault::Cluster)?,
                },
                Rendered::Done(text, used) => {
                    // A template that failed has not come to all its keys.
                    if text.is_ok() {
                        reader.set_ranges(&used);
                    }
                    return text.map_err(Fault::Other);
                }
            }
        }
    }
}

pub(super) async fn run(mut words: Arguments, session: &Session) -> Result<(), Failure> {
    words.template().map_err(Failure::new)?;
    let output = std::path::absolute(&words.output.file).unwrap_or_default();
    if output.canonicalize().ok() == words.template.canonicalize().ok() {
        return Err(Failure::new("the file would replace its template; name another"));
    }
    let policy = if words.once { Policy::default() } else { words.reader.policy() };
    let mut reader = words.reader.datacenters.sources.reader(session, policy).await?;
    if words.once {
        let text = words.render(&mut reader).await.map_err(|fault| match fault {
            Fault::Cluster(error) => reader.link.failure(&error),
            Fault::Other(why) => Failure::new(why),
        })?;
        return words.output.replace(text.as_bytes()).await.map_err(Failure::new);
    }
    reader.keep_in(StateFile::new(&words.reader, &reader, &output.to_string_lossy())?);
    let outcome = follow(&mut words, &mut reader).await;
    reader.close().await;
    outcome
}

/// Keeps the file current until a signal. That never comes between a rename and its reload.
async fn follow(words: &mut Arguments, reader: &mut Reader) -> Result<(), Failure> {
    let mut ended = signals::ended()?;
    let mut hangup = signal(SignalKind::hangup()).map_err(|it| Failure::new(it.to_string()))?;
    let (mut due, mut logged) = (Some(Instant::now()), String::new());
    loop {
        let next = async {
            wait(words, reader, due).await?;
            match words.render(reader).await {
                Err(Fault::Cluster(error)) => reader.fail(&error).await.map(|()| None),
                Err(Fault::Other(why)) => Ok(Some(Err(why))),
                Ok(text) => Ok(Some(Ok(text))),
            }
        };
        let rendered = tokio::select! {
            biased;
            () = ended.wait() => return Ok(()),
            _ = hangup.recv() => None,
            rendered = next => rendered?,
        };
        let outcome = match rendered {
            Some(Ok(text)) => words.output.replace(text.as_bytes()).await,
            Some(Err(why)) => Err(why),
            None => {
                due = Some(Instant::now());
                continue;
            }
        };
        due = outcome.is_err().then(|| Instant::now() + RETRY_INTERVAL);
        let error = outcome.err().unwrap_or_default();
        if !error.is_empty() && error != logged {
            warn!(error, "the file is not up to date; trying again");
        }
        logged = error;
    }
}

/// Follows the keys until they have changed and are quiet, or until the time is due.
async fn wait(
    words: &Arguments,
    reader: &mut Reader,
    mut due: Option<Instant>,
) -> Result<(), Failure> {
    let mut first = None;
    while due.is_none_or(|due| Instant::now() < due) {
        if reader.ranges().is_empty() {
            let Some(due) = due else { return std::future::pending().await };
            tokio::time::sleep_until(due).await;
            break;
        }
        let version = reader.shared.read().version;
        reader.step(due).await?;
        if reader.shared.read().version != version {
            let now = Instant::now();
            due = Some((now + words.wait).min(*first.get_or_insert(now) + words.wait_max));
        }
    }
    Ok(())
}
