//! Reads the keys that the templates name, and renders again when they change.
//!
//! ```text
//!   a change --quiet--> list all at one revision --> templates --> output
//!                              ^--they name other keys---'
//! ```
//!
//! Watches of several ranges are not in step with each other, so they only say when to list. Remote
//! data centres have only services, and are followed beside that.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;
use tracing::warn;

use super::Arguments;
use super::lookups::{self, Rendered};
use super::output::Output;
use super::templates::Templates;
use crate::client::{CallError, Session};
use crate::command_line::{Failure, signals};
use crate::registry::datacenters::{Registries, follow_each, list_each};
use crate::registry::link::is_mistake;
use crate::registry::reader::Reader;
use crate::registry::shell;
use crate::registry::state::Policy;

/// Interval at which the copies of remote data centres are looked at for changes.
const REMOTE_INTERVAL: Duration = Duration::from_millis(100);

/// Why there are no texts.
enum Fault {
    Cluster(CallError),
    Other(String),
}

/// Returns the text of each template.
pub(super) async fn render_once(
    args: &Arguments,
    session: &Session,
    templates: &Templates,
) -> Result<Vec<String>, Failure> {
    let mut readers = args.reader.datacenters.readers(session, Policy::default()).await?;
    let registries = Registries::of(&readers);
    let (reader, remotes) = readers.split_first_mut().expect("there is a local cluster");
    list_remotes(remotes).await;
    render(templates, reader, &registries).await.map_err(|fault| match fault {
        Fault::Cluster(error) => reader.link.failure(&error),
        Fault::Other(why) => Failure::new(why),
    })
}

/// Keeps the files current until a signal.
pub(super) async fn run(
    args: &Arguments,
    session: &Session,
    templates: &Templates,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let mut readers = args.reader.readers(session, &output.name()).await?;
    let registries = Registries::of(&readers);
    let (reader, remotes) = readers.split_first_mut().expect("there is a local cluster");
    tokio::spawn(quorate_io_tokio::keep_task_running("reaper", shell::reap_orphans));
    // Otherwise the first files could lack the remote instances.
    list_remotes(remotes).await;
    let outcome = tokio::select! {
        biased;
        outcome = follow(args, templates, output, reader, &registries) => outcome,
        failure = follow_each(remotes) => Err(failure),
    };
    join_all(readers.into_iter().map(Reader::close)).await;
    outcome
}

async fn list_remotes(remotes: &mut [Reader]) {
    for failure in list_each(remotes).await {
        warn!(error = failure.text, "going on without a remote cluster");
    }
}

/// Renders the keys of the newest revision.
async fn render(
    templates: &Templates,
    reader: &mut Reader,
    registries: &Registries,
) -> Result<Vec<String>, Fault> {
    reader.list().await.map_err(Fault::Cluster)?;
    loop {
        match lookups::render(templates, registries, reader.ranges()) {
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
    args: &Arguments,
    templates: &Templates,
    output: &mut Output<'_>,
    reader: &mut Reader,
    registries: &Registries,
) -> Result<(), Failure> {
    let mut ended = signals::ended()?;
    let mut hangup = signal(SignalKind::hangup()).map_err(|it| Failure::new(it.to_string()))?;
    let mut due = Some(Instant::now());
    let mut logged = String::new();
    let mut version = 0;
    loop {
        let next = async {
            wait(args, reader, registries, &mut version, due).await?;
            templates.sources.refresh();
            let rendered = render(templates, reader, registries).await;
            version = registries.version();
            match rendered {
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

/// Follows the keys until they have changed and are quiet, or until the time is due. `version` is
/// that of the last change that was noticed.
async fn wait(
    args: &Arguments,
    reader: &mut Reader,
    registries: &Registries,
    version: &mut u64,
    mut due: Option<Instant>,
) -> Result<(), Failure> {
    let (mut first, has_remotes) = (None, registries.read().len() > 1);
    while due.is_none_or(|due| Instant::now() < due) {
        if reader.ranges().is_empty() {
            let Some(due) = due else { return std::future::pending().await };
            tokio::time::sleep_until(due).await;
            break;
        }
        let poll_at = has_remotes.then(|| Instant::now() + REMOTE_INTERVAL);
        reader.step(due.into_iter().chain(poll_at).min()).await?;
        if std::mem::replace(version, registries.version()) != *version {
            let now = Instant::now();
            due = Some((now + args.wait).min(*first.get_or_insert(now) + args.wait_max));
        }
    }
    Ok(())
}
