//! `quorate ctl services`: lists what is registered.

use clap::Args;
use quorate_io_tokio::cli::LogLevel;
use quorate_io_tokio::logging;

use super::link::Link;
use super::reader::{KeyRange, Reader, SourceArgs};
use super::state::{Listed, Name, Policy, Registry, by_service};
use crate::command_line::format::{Format, Table};
use crate::command_line::{Failure, print};
use crate::ctl::Session;

/// Operand and flags.
#[derive(Args, Debug)]
pub(crate) struct Arguments {
    #[command(flatten)]
    sources: SourceArgs,
    #[arg(value_name = "[name]")]
    name: Option<Name>,
}

pub(crate) async fn services(words: Arguments, session: &Session) -> Result<(), Failure> {
    let format = session.format()?;
    if ![Format::Simple, Format::Table, Format::Json].contains(&format) {
        return Err(format.unsupported());
    }
    // The reader logs bad values.
    logging::start_plain(LogLevel::Warn).map_err(|error| Failure::new(error.to_string()))?;
    let registry = Registry::new(words.sources.source, Policy::default());
    let ranges = KeyRange::of_sources(&registry);
    let mut reader = Reader::new(Link::new(session).await?, registry);
    reader.set_ranges(&ranges);
    reader.list().await.map_err(|error| reader.link.failure(&error))?;
    let services = by_service(reader.shared.read().list(&words.name.unwrap_or_default()));
    let table = || Table {
        header: vec!["service", "instance", "address", "priority", "weight", "labels"],
        rows: services.values().flatten().map(row).collect(),
    };
    let text = match format {
        Format::Json => format!("{}\n", serde_json::json!(services)),
        Format::Table => table().draw(),
        _ => table().lines(),
    };
    print(text.as_bytes())
}

fn row(listed: &Listed) -> Vec<String> {
    let instance = &listed.instance;
    let label = |(name, value)| format!("{name}={value}").escape_debug().to_string();
    vec![
        listed.service(),
        instance.id().to_owned(),
        listed.address.to_string(),
        instance.priority.to_string(),
        instance.weight.to_string(),
        instance.labels.iter().map(label).collect::<Vec<_>>().join(" "),
    ]
}
