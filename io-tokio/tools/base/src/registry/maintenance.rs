//! `quorate ctl maintenance`: takes instances out of service, and back.
//!
//! The key names an address, not an instance's key. So it holds for every format, and when the
//! instance restarts and registers under another key.

use std::collections::{BTreeMap, BTreeSet};

use clap::{Args, Subcommand};
use quorate_proto::etcdserverpb::{DeleteRangeRequest, PutRequest};

use super::datacenters::{Registries, SourceArgs, list_each};
use super::reader::Reader;
use super::services::start_log;
use super::state::{Address, Host, ListedInstance, Maintenance, Name, Policy, list_all};
use crate::client::Session;
use crate::command_line::format::{Format, Table};
use crate::command_line::{Failure, print};

/// The commands.
#[derive(Debug, Subcommand)]
pub enum Arguments {
    /// Takes instances out of DNS, lists and rendered files until `maintenance off`
    On {
        #[command(flatten)]
        target: Target,
        /// text that lists show
        #[arg(long)]
        reason: Option<String>,
        /// accept any address, such as that of a preserved instance
        #[arg(long)]
        force: bool,
    },
    /// Puts instances back into service
    Off(Target),
    /// Lists the addresses that are in maintenance
    List,
}

/// The instances that a command is about.
#[derive(Args, Debug)]
pub struct Target {
    #[command(flatten)]
    sources: SourceArgs,
    /// HOST:PORT, HOST for all its instances, or the full name of an instance
    #[arg(value_name = "address")]
    address: Address,
}

pub async fn maintenance(command: Arguments, session: &Session) -> Result<(), Failure> {
    start_log()?;
    let text = match command {
        Arguments::On { target, reason, force } => {
            let cluster = Cluster::read(&target.sources, force, session).await?;
            cluster.begin(target.address, reason, force).await?
        }
        Arguments::Off(target) => {
            Cluster::read(&target.sources, true, session).await?.end(target.address).await?
        }
        Arguments::List => {
            let all = Cluster::list(&SourceArgs::default(), session).await?.maintenance.0;
            let row = |(address, why): (&Address, &String)| {
                vec![address.to_string(), why.escape_debug().to_string()]
            };
            let table =
                Table { header: vec!["address", "reason"], rows: all.iter().map(row).collect() };
            let reasons: BTreeMap<_, _> =
                all.iter().map(|(at, why)| (at.to_string(), why)).collect();
            match session.format()? {
                Format::Simple => table.lines(),
                Format::Table => table.draw(),
                Format::Json => format!("{}\n", serde_json::json!(reasons)),
                format => return Err(format.unsupported()),
            }
        }
    };
    print(text.as_bytes())
}

/// The instances of a cluster, before the command changes anything.
struct Cluster {
    reader: Reader,
    instances: Vec<ListedInstance>,
    maintenance: Maintenance,
}

impl Cluster {
    /// Reads the instances and the maintenance. Optional instances are left out after an error.
    async fn read(
        sources: &SourceArgs,
        are_optional: bool,
        session: &Session,
    ) -> Result<Self, Failure> {
        match Self::list(sources, session).await {
            Err(_) if are_optional => Self::list(&SourceArgs::default(), session).await,
            outcome => outcome,
        }
    }

    async fn list(sources: &SourceArgs, session: &Session) -> Result<Self, Failure> {
        let mut readers = [sources.reader(session, Policy::default()).await?];
        list_each(&mut readers).await.pop().map_or(Ok(()), Err)?;
        let instances = list_all(&Registries::of(&readers).read(), &Name::default());
        let [reader] = readers;
        if reader.is_denied(Maintenance::PREFIX) {
            let prefix = Maintenance::PREFIX;
            return Err(Failure::new(format!("this user needs the permission for {prefix}")));
        }
        let maintenance = reader.shared.read().maintenance().clone();
        Ok(Self { reader, instances, maintenance })
    }

    /// The instances that an entry for this address would take out of service.
    fn at(&self, address: &Address) -> Vec<&ListedInstance> {
        self.instances.iter().filter(|it| covers(address, it)).collect()
    }

    /// The address of the instance with this name, unless the name is a host.
    fn resolve(&self, given: Address) -> Address {
        let is_known = !self.at(&given).is_empty() || self.maintenance.0.contains_key(&given);
        let is_named = |it: &&ListedInstance| {
            given == Address { host: Host::Name(it.instance.name.clone()), port: 0 }
        };
        let named = self.instances.iter().find(is_named).filter(|_| !is_known);
        named.map_or_else(|| given.clone(), |it| it.address.clone())
    }

    /// Refuses an address that is probably not what was meant.
    fn check(&self, address: &Address) -> Result<(), String> {
        let instances = self.at(address);
        if instances.is_empty() {
            return Err(format!(
                "no instance is registered at {address}; add --source for another format of keys, \
                 or --force for a preserved or a future instance"
            ));
        }
        let is_named = |host: &Name| instances.iter().any(|it| it.instance.name.is_within(host));
        let hosts = self.instances.iter().filter(|it| it.address.port != 0);
        match hosts
            .map(|it| &it.address.host)
            .find(|it| matches!(it, Host::Name(it) if is_named(it)))
        {
            Some(host) if address.port == 0 => Err(format!(
                "instances are registered with the name {host}, which would lose its address; give \
                 that name, or --force"
            )),
            _ => Ok(()),
        }
    }

    async fn begin(
        &self,
        given: Address,
        reason: Option<String>,
        force: bool,
    ) -> Result<String, Failure> {
        let address = self.resolve(given);
        let instances = self.at(&address);
        if !force {
            self.check(&address).map_err(Failure::new)?;
        }
        let reason =
            reason.or_else(|| self.maintenance.0.get(&address).cloned()).unwrap_or_default();
        let request =
            PutRequest { key: key(&address).into(), value: reason.into(), ..Default::default() };
        self.reader.link.send(&request).await?;
        let mut emptied: BTreeSet<_> = instances.iter().map(|it| it.service()).collect();
        let others = self.instances.iter().filter(|it| !covers(&address, it));
        for other in others.filter(|it| it.maintenance.is_none()) {
            emptied.remove(&other.service());
        }
        for service in emptied {
            eprintln!("Warning: {service} has no other instance in this cluster.");
        }
        Ok(report(&address, "is in maintenance", instances))
    }

    async fn end(mut self, given: Address) -> Result<String, Failure> {
        let address = self.resolve(given);
        if self.maintenance.0.remove(&address).is_none() {
            let same = self.maintenance.0.keys().find(|it| it.host == address.host);
            let advice = same.map(|other| format!(", but {other} is")).unwrap_or_default();
            return Err(Failure::new(format!("{address} is not in maintenance by itself{advice}")));
        }
        let request = DeleteRangeRequest { key: key(&address).into(), ..Default::default() };
        self.reader.link.send(&request).await?;
        let mut instances = self.at(&address);
        instances.retain(|it| {
            let other = self.maintenance.find(&it.address);
            other
                .inspect(|(other, _)| eprintln!("Warning: {other} is still in maintenance."))
                .is_none()
        });
        Ok(report(&address, "is back in service", instances))
    }
}

/// Whether an instance is at this address, or on this host if the address has no port.
fn covers(address: &Address, instance: &ListedInstance) -> bool {
    address.host == instance.address.host && [0, instance.address.port].contains(&address.port)
}

fn key(address: &Address) -> String {
    format!("{}{address}", Maintenance::PREFIX)
}

fn report(address: &Address, state: &str, instances: Vec<&ListedInstance>) -> String {
    let lines = instances.into_iter().map(|it| format!("  {}\n", it.instance.name));
    format!("{address} {state}\n{}", lines.collect::<String>())
}
