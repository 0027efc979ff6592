//! `quorate ctl services`: lists what DNS serves, from the keys or from a running `discover`.

use std::collections::BTreeMap;

use clap::Args;
use quorate_io_tokio::client::connector::{Connector, Secure};
use quorate_io_tokio::logging;
use quorate_io_tokio::logging::LogLevel;
use quorate_io_tokio::transport::DialTimeouts;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::datacenters::{DatacenterArgs, Registries, list_each};
use super::discover::UNREAD;
use super::state::{Name, Policy, by_service, list_all, list_served, plain};
use crate::client::Session;
use crate::command_line::format::{Format, Table};
use crate::command_line::{Failure, print};

/// Longest list that is taken from `discover`.
const PAGE_BYTES_MAX: usize = 256 << 20;

/// Instances by service, as the page `/services` has them.
type Services = BTreeMap<String, Vec<Value>>;

/// Operand and flags.
#[derive(Args, Debug)]
pub struct Arguments {
    #[command(flatten)]
    datacenters: DatacenterArgs,
    /// --listen-http address of a running `quorate discover` to ask instead of the cluster. Only
    /// it knows the preserved instances
    #[arg(long, value_name = "URL", conflicts_with_all = ["source", "zone", "datacenter"])]
    discover: Option<String>,
    /// also list instances that DNS does not serve: in maintenance, or in another data centre
    #[arg(long)]
    all: bool,
    #[arg(value_name = "[name]")]
    name: Option<Name>,
}

pub async fn services(args: Arguments, session: &Session) -> Result<(), Failure> {
    let format = session.format()?;
    if ![Format::Simple, Format::Table, Format::Json].contains(&format) {
        return Err(format.unsupported());
    }
    start_log()?;
    let name = args.name.unwrap_or_default();
    let [served, all]: [Services; 2] = match &args.discover {
        Some(url) => {
            let page = async |query| fetch(url, &format!("/services/{name}{query}"), session).await;
            let lists = [page("").await?, page("?all").await?];
            warn_of_old_copies(&fetch(url, "/health", session).await?);
            lists
        }
        None => {
            let mut readers = args.datacenters.readers(session, Policy::default()).await?;
            let mut failures = list_each(&mut readers).await;
            let last = if failures.len() == readers.len() { failures.pop() } else { None };
            failures.iter().for_each(|failure| eprintln!("Warning: {}", failure.text));
            last.map_or(Ok(()), Err)?;
            let registries = Registries::of(&readers);
            let (registries, name) = registries.select(&name, None).map_err(Failure::new)?;
            [list_served(&registries, &name), list_all(&registries, &name)].map(|instances| {
                let services = by_service(instances).into_iter();
                services
                    .map(|(name, all)| (name, all.iter().map(|it| it.json()).collect()))
                    .collect()
            })
        }
    };
    let hidden = all.values().flatten().filter(|it| it["maintenance"].is_string()).count();
    if hidden > 0 && !args.all {
        eprintln!("In maintenance: {hidden}. --all lists those instances too.");
    }
    let services = if args.all { all } else { served };
    let text = match format {
        Format::Json => format!("{}\n", serde_json::json!(services)),
        Format::Table => table(&services).draw(),
        _ => table(&services).lines(),
    };
    print(text.as_bytes())
}

/// Starts the log in which a reader names bad values.
pub(super) fn start_log() -> Result<(), Failure> {
    logging::start_plain(LogLevel::Warn).map_err(|error| Failure::new(error.to_string()))
}

fn warn_of_old_copies(health: &Value) {
    let named = health["datacenters"].as_object().into_iter().flatten();
    let named: Vec<_> = named.map(|(name, state)| (format!(" of {name}"), state)).collect();
    let all = if named.is_empty() { vec![(String::new(), health)] } else { named };
    for (name, state) in all.into_iter().filter(|(_, state)| state["connected"] == false) {
        let effect = if state["revision"] == 0 { "are missing" } else { "may be out of date" };
        eprintln!("Warning: discover cannot reach the cluster{name}, whose instances {effect}.");
    }
}

async fn fetch<T: DeserializeOwned>(
    url: &str,
    path: &str,
    session: &Session,
) -> Result<T, Failure> {
    let within = session.within().unwrap_or_default();
    let timeouts = DialTimeouts::of_client(within, within, within);
    let connector = Connector::new(&Secure::default(), timeouts).map_err(Failure::new)?;
    let page = tokio::time::timeout(within, connector.page(url, path, PAGE_BYTES_MAX)).await;
    let page = page.unwrap_or_else(|_| Err(format!("no answer within {within:?}")));
    let parse =
        |page: String| serde_json::from_str(&page).map_err(|_| "no list of services".into());
    if page.as_ref().is_ok_and(|page| page.starts_with(UNREAD)) {
        return Err(Failure::new(format!(
            "{url}: discover has not read its cluster yet; see its log"
        )));
    }
    page.and_then(parse).map_err(|why| {
        Failure::new(format!(
            "{url}: {why}; --discover takes the --listen-http of quorate discover"
        ))
    })
}

/// The last two columns are there only if an instance needs them.
fn table(services: &Services) -> Table {
    let mut header = vec!["service", "instance", "address", "priority", "weight", "labels"];
    let instances = || services.values().flatten();
    let has_datacenter = instances().any(|it| it["datacenter"].is_string());
    let has_state = instances().any(|it| state(it) != "served");
    header.extend(has_datacenter.then_some("datacenter"));
    header.extend(has_state.then_some("state"));
    let row = |it: &Value| {
        let label = |(name, value)| format!("{name}={}", plain(value)).escape_debug().to_string();
        let labels: Vec<_> = it["labels"].as_object().into_iter().flatten().map(label).collect();
        let mut row =
            ["service", "id", "address", "priority", "weight"].map(|f| plain(&it[f])).to_vec();
        row.push(labels.join(" "));
        row.extend(has_datacenter.then(|| plain(&it["datacenter"])));
        row.extend(has_state.then(|| state(it)));
        row
    };
    Table { header, rows: instances().map(row).collect() }
}

fn state(instance: &Value) -> String {
    match instance["maintenance"].as_str() {
        Some("") => "maintenance".into(),
        Some(reason) => format!("maintenance: {}", reason.escape_debug()),
        None if instance["served"] == false => "standby".into(),
        None if instance["preserved"] == true => "preserved".into(),
        None => "served".into(),
    }
}
