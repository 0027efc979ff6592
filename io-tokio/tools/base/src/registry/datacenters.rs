//! The flags that say which clusters are read, and which of their keys.

use std::ffi::OsString;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::{Arc, RwLockReadGuard};
use std::time::Duration;

use clap::Args;
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;

use super::link::Link;
use super::reader::{Reader, Shared};
use super::state::{Name, Policy, Registry, Source};
use super::state_file::StateFile;
use crate::client::Session;
use crate::command_line::flags::duration;
use crate::command_line::{Failure, environment};

/// The flags that say where services are registered.
#[derive(Args, Debug, Default)]
pub(crate) struct SourceArgs {
    /// keys to read as services, as FORMAT:PREFIX; may be repeated. Formats: skydns, grpc, go-zero,
    /// kratos, patroni
    #[arg(long, value_name = "FORMAT:PREFIX", default_value = "skydns:/skydns/")]
    pub(super) source: Vec<Source>,
    /// domain of the services; may be repeated. Formats without domains appear in the first. A user
    /// may lack the permission for keys outside these
    #[arg(long, value_delimiter = ',')]
    pub(super) zone: Vec<Name>,
}

impl SourceArgs {
    /// A reader of one cluster, which reads no keys yet.
    pub(super) async fn reader(
        &self,
        session: &Session,
        policy: Policy,
    ) -> Result<Reader, Failure> {
        let sources = self.source.iter().map(|it| it.clone().in_zones(&self.zone)).collect();
        let mut registry = Registry::new(sources, policy);
        if self.zone.iter().any(Name::is_reverse) {
            registry = registry.with_pointers();
        }
        Ok(Reader::new(Link::new(session).await?, registry))
    }
}

/// The flags that name the data centres.
#[derive(Args, Debug)]
pub(super) struct DatacenterArgs {
    #[command(flatten)]
    pub(super) sources: SourceArgs,
    /// name of the local data centre, whose cluster is at --endpoints
    #[arg(long, value_name = "NAME", value_parser = label)]
    datacenter: Option<Arc<str>>,
    /// another data centre, as NAME=ENDPOINTS, or as NAME=@FILE with the ETCDCTL_ variables of its
    /// cluster; may be repeated, nearest first
    #[arg(long, value_name = "NAME=CLUSTER", requires = "datacenter")]
    remote: Vec<Remote>,
}

impl DatacenterArgs {
    /// A reader for each data centre, the local one first.
    pub(super) async fn readers(
        &self,
        session: &Session,
        policy: Policy,
    ) -> Result<Vec<Reader>, Failure> {
        let local = self.sources.reader(session, policy).await?;
        let mut readers = vec![local.named(self.datacenter.clone())];
        for Remote { name, cluster } in &self.remote {
            let wrong = |why: String| Failure::new(format!("--remote {name}: {why}"));
            if readers.iter().any(|it| it.shared.read().datacenter.as_ref() == Some(name)) {
                return Err(wrong("two data centres have this name".into()));
            }
            let session = cluster.session().map_err(wrong)?;
            let reader =
                self.sources.reader(&session, policy).await.map_err(|it| wrong(it.text))?;
            readers.push(reader.named(Some(name.clone())).remote());
        }
        Ok(readers)
    }
}

/// The flags of readers that keep running.
#[derive(Args, Debug)]
pub(super) struct ReaderArgs {
    #[command(flatten)]
    pub(super) datacenters: DatacenterArgs,
    /// file for the last known services [default: in $STATE_DIRECTORY, or ~/.local/state/quorate]
    #[arg(long, value_name = "FILE")]
    pub(super) state_file: Option<PathBuf>,
    /// longest time for which expired instances stay if a service has lost most; 0s turns that off
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = duration)]
    preserve_for: Duration,
    /// "most" is more than this share of the service's instances, within 15 s
    #[arg(long, value_name = "PERCENT", default_value_t = 50)]
    #[arg(value_parser = clap::value_parser!(u8).range(0..100))]
    preserve_percent: u8,
    /// nothing stays unless so many instances have expired, in all services together
    #[arg(long, value_name = "N", default_value_t = 1)]
    preserve_min: usize,
}

impl ReaderArgs {
    /// A reader for each data centre, with its last known services. Each `purpose` has its own.
    pub(super) async fn readers(
        &self,
        session: &Session,
        purpose: &str,
    ) -> Result<Vec<Reader>, Failure> {
        let mut readers = self.datacenters.readers(session, self.policy()).await?;
        for reader in &mut readers {
            reader.keep_in(StateFile::new(self, reader, purpose)?);
        }
        Ok(readers)
    }

    fn policy(&self) -> Policy {
        let percent = self.preserve_percent;
        let count_min = self.preserve_min;
        Policy { percent, count_min, duration: self.preserve_for }
    }
}

/// The registries of all data centres, the local one first.
#[derive(Clone, Debug)]
pub(super) struct Registries(Vec<Arc<Shared>>);

impl Registries {
    pub(super) fn of(readers: &[Reader]) -> Self {
        Self(readers.iter().map(|reader| reader.shared.clone()).collect())
    }

    pub(super) fn read(&self) -> Vec<RwLockReadGuard<'_, Registry>> {
        self.0.iter().map(|shared| shared.read()).collect()
    }

    pub(super) fn local(&self) -> RwLockReadGuard<'_, Registry> {
        self.0[0].read()
    }

    /// A number that rises with every change in any data centre.
    pub(super) fn version(&self) -> u64 {
        self.0.iter().map(|shared| shared.read().version).sum()
    }

    /// Reads all registries, or only that of the data centre which is given or stands in the name.
    /// Returns them with the plain name.
    pub(super) fn select(
        &self,
        name: &Name,
        datacenter: Option<&str>,
    ) -> Result<(Vec<RwLockReadGuard<'_, Registry>>, Name), String> {
        let mut all = self.read();
        let names: Vec<_> = all.iter().filter_map(|it| it.datacenter.clone()).collect();
        let within = names.iter().find_map(|it| Some((&**it, name.without_datacenter(it)?)));
        let Some((wanted, plain)) = datacenter.map(|it| (it, name.clone())).or(within) else {
            return Ok((all, name.clone()));
        };
        match names.iter().position(|name| name.eq_ignore_ascii_case(wanted)) {
            Some(position) => Ok((vec![all.swap_remove(position)], plain)),
            None if names.is_empty() => Err("data centres have no names; set --datacenter".into()),
            None => Err(format!("the data centres are {}", names.join(", "))),
        }
    }
}

/// Reads the services of each data centre once, and returns the failures.
pub(super) async fn list_each(readers: &mut [Reader]) -> Vec<Failure> {
    let list = async |reader: &mut Reader| {
        reader.read_services();
        reader.list().await.err().map(|error| reader.link.failure(&error))
    };
    join_all(readers.iter_mut().map(list)).await.into_iter().flatten().collect()
}

/// Keeps the services of each data centre current. It returns only if a reader gives up.
pub(super) async fn follow_each(readers: &mut [Reader]) -> Failure {
    let follow = async |reader: &mut Reader| {
        reader.read_services();
        loop {
            if let Err(failure) = reader.step(None).await {
                return failure;
            }
        }
    };
    match readers.iter_mut().map(follow).collect::<FuturesUnordered<_>>().next().await {
        Some(failure) => failure,
        None => std::future::pending().await,
    }
}

/// Parses the name of a data centre, which is one label of a domain name.
fn label(text: &str) -> Result<Arc<str>, String> {
    let name = text.parse::<Name>().ok().filter(|name| name.labels().count() == 1);
    name.map(|it| it.to_string().into()).ok_or("a name has only letters, digits, - and _".into())
}

/// The value of `--remote`.
#[derive(Clone, Debug)]
struct Remote {
    name: Arc<str>,
    cluster: Cluster,
}

/// How a remote cluster is reached. It inherits nothing, so no secret goes to the wrong cluster.
#[derive(Clone, Debug)]
enum Cluster {
    Endpoints(String),
    File(PathBuf),
}

impl FromStr for Remote {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let advice = "write NAME=HOST:PORT,... or NAME=@FILE";
        let (name, rest) = text.split_once('=').ok_or(advice)?;
        let cluster = match rest.strip_prefix('@') {
            Some(path) => Cluster::File(path.into()),
            None if rest.split(',').all(|it| it.contains(':')) => Cluster::Endpoints(rest.into()),
            None => return Err(advice.into()),
        };
        Ok(Self { name: label(name)?, cluster })
    }
}

impl Cluster {
    fn session(&self) -> Result<Session, String> {
        let endpoints = environment::variable("endpoints");
        let variables = match self {
            Self::Endpoints(all) => vec![(endpoints.clone(), all.clone())],
            Self::File(path) => {
                let text = std::fs::read_to_string(path).map_err(|error| error.to_string());
                let all = text.and_then(|text| variables(&text));
                all.map_err(|why| format!("{}: {why}", path.display()))?
            }
        };
        let places = [endpoints, environment::variable("discovery-srv")];
        if !variables.iter().any(|(name, value)| places.contains(name) && !value.is_empty()) {
            return Err(format!("the file does not set {}", places[0]));
        }
        let value = |flag| variables.iter().find(|(name, _)| *name == environment::variable(flag));
        if value("user").is_some_and(|(_, user)| !user.contains(':')) && value("password").is_none()
        {
            return Err("the user has no password; write ETCDCTL_USER=NAME:PASSWORD".into());
        }
        let variables = variables.into_iter().map(|(name, value)| (name.into(), value.into()));
        let variables: Vec<(OsString, OsString)> = variables.collect();
        Session::of_variables(variables).map_err(|it| it.text)
    }
}

/// Parses lines of `NAME=VALUE`, as a shell or systemd would read them, but without substitutions.
fn variables(text: &str) -> Result<Vec<(String, String)>, String> {
    let lines = (1..).zip(text.trim_start_matches('\u{feff}').lines().map(str::trim));
    let parse = |(number, line): (u32, &str)| {
        let parts = line.strip_prefix("export ").unwrap_or(line).trim_start().split_once('=');
        let (name, value) = parts
            .filter(|(name, _)| name.starts_with("ETCDCTL_"))
            .ok_or(format!("line {number} is not ETCDCTL_NAME=VALUE"))?;
        Ok((name.to_owned(), parse_value(value).to_owned()))
    };
    // Older files for etcdctl choose its API.
    let is_setting =
        |line: &str| !(line.is_empty() || line.starts_with('#') || line.contains("ETCDCTL_API="));
    lines.filter(|(_, line)| is_setting(line)).map(parse).collect()
}

/// Removes the quotes around a value, and a comment after it. As in a shell, a comment begins with
/// a `#` that follows a space and is outside quotes.
fn parse_value(text: &str) -> &str {
    let before_signs = text.match_indices('#').map(|(at, _)| &text[..at]);
    let before_comments = before_signs.filter(|before| before.ends_with([' ', '\t']));
    let mut candidates = before_comments.map(str::trim_end).chain([text]);
    let quoted = candidates.clone().find_map(|value| {
        ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote))
    });
    quoted.or_else(|| candidates.next()).unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comment_is_no_part_of_a_value() {
        for (written, value) in [
            ("a:1,b:2  # west # old", "a:1,b:2"),
            ("'a:1'\t# was 'b:2'", "a:1"),
            ("\"dns:a #b\" # user", "dns:a #b"),
            ("dns:a#b", "dns:a#b"),
            ("#a", "#a"),
            (" # none", ""),
        ] {
            assert_eq!(variables(&format!("ETCDCTL_A={written}")).unwrap()[0].1, value);
        }
    }

    #[test]
    fn files_of_variables_are_read_as_people_write_them() {
        let text = "\u{feff}# west\r\nexport ETCDCTL_API=3\r\n\r\n export ETCDCTL_USER='a:$b=c'\r\n\
                    ETCDCTL_CACERT=\"/a b\"";
        let expected = [("ETCDCTL_USER", "a:$b=c"), ("ETCDCTL_CACERT", "/a b")];
        assert_eq!(variables(text).unwrap(), expected.map(|(a, b)| (a.into(), b.into())));
        assert_eq!(variables("\nuser=a:secret").unwrap_err(), "line 2 is not ETCDCTL_NAME=VALUE");
    }
}
