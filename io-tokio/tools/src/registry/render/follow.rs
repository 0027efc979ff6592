//! Reads the keys that the templates name, and renders again when they change.
//!
//! ```text
//!   a change --quiet--> list all at one revision --> templates --> output
//!                              ^--they name other keys---'
//! ```
//!
//! Watches of several ranges are not in step with each other, so they only say when to list.

use quorate_io_tokio::client::CallError;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;
use tracing::warn;

use super::Arguments;
use super::lookups::{self, Rendered};
use super::output::Output;
use super::templates::Templates;
use crate::command_line::{Failure, signals};
use crate::ctl::Session;
use crate::registry::link::{Link, is_mistake};
use crate::registry::reader::Reader;
use crate::registry::state::{Policy, Registry};
use crate::registry::state_file::StateFile;

/// Why there are no texts.
enum Fault {
    Cluster(CallError),
    Other(String),
}

async fn connect(words: &Arguments, session: &Session, policy: Policy) -> Result<Reader, Failure> {
    let registry = Registry::new(words.reader.sources.source.clone(), policy);
    Ok(Reader::new(Link::new(session).await?, registry))
}

/// Returns the text of each template.
pub(super) async fn render_once(
    words: &Arguments,
    session: &Session,
    templates: &Templates,
) -> Result<Vec<String>, Failure> {
    let mut reader = connect(words, session, Policy::default()).await?;
    render(templates, &mut reader).await.map_err(|fault| match fault {
        Fault::Cluster(error) => reader.link.failure(&error),
        Fault::Other(why) => Failure::new(why),
    })
}

/// Keeps the files current until a signal.
pub(super) async fn run(
    words: &Arguments,
    session: &Session,
    templates: &Templates,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let mut reader = connect(words, session, words.reader.policy()).await?;
    reader.keep_in(StateFile::new(&words.reader, &reader, &output.name())?);
    let outcome = follow(words, templates, output, &mut reader).await;
    reader.close().await;
    outcome
}

/// Renders the keys of the newest revision.
async fn render(templates: &Templates, reader: &mut Reader) -> Result<Vec<String>, Fault> {
    reader.list().await.map_err(Fault::Cluster)?;
    loop {
        match lookups::render(templates, &reader.shared, reader.ranges()) {
            Rendered::Needs(range) => match reader.add(range.clone()).await {
                Err(error) if is_mistake(&error) => {
                    let key = range.start.escape_ascii();
                    return Err(Fault::Other(format!("cannot read {key}: {error}")));
                }
                added => added.map_err(Fault::Cluster)?,
            },
            Rendered::Done(texts, used) => {
                // A template that failed has not come to all its keys.
                if texts.is_ok() {
                    reader.set_ranges(&used);
                }
                return texts.map_err(Fault::Other);
            }
        }
    }
}

/// A signal ends this, but never between a rename and its reload.
async fn follow(
    words: &Arguments,
    templates: &Templates,
    output: &mut Output<'_>,
    reader: &mut Reader,
) -> Result<(), Failure> {
    let mut ended = signals::ended()?;
    let mut hangup = signal(SignalKind::hangup()).map_err(|it| Failure::new(it.to_string()))?;
    let (mut due, mut logged) = (Some(Instant::now()), String::new());
    loop {
        let next = async {
            wait(words, reader, due).await?;
            templates.sources.refresh();
            match render(templates, reader).await {
                Err(Fault::Cluster(error)) => reader.fail(&error).await.map(|()| None),
                Err(Fault::Other(why)) => Ok(Some(Err(why))),
                Ok(texts) => Ok(Some(Ok(texts))),
            }
        };
        let rendered = tokio::select! {
            biased;
            () = ended.wait() => return Ok(()),
            _ = hangup.recv() => {
                templates.sources.forget();
                None
            }
            rendered = next => rendered?,
        };
        let outcome = match rendered {
            Some(Ok(texts)) => output.replace(&texts).await,
            Some(Err(why)) => Err(why),
            None => {
                due = Some(Instant::now());
                continue;
            }
        };
        let is_unfinished = outcome.is_err() || templates.sources.is_changing();
        due = is_unfinished.then(|| output.retry_at());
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
