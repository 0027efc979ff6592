//! Collects the flags of a member, and completes them with free ports and a temporary folder.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tracing::warn;

use super::launch::{Launch, ReservedResources};
use super::reserved_port::ReservedPort;
use super::{Error, Server, temporary};
use crate::cli::settings::Settings;
use crate::cli::{self, Called, Outcome};
use crate::member::MemberOptions;

/// How long a start waits for a stopping member to unlock the data directory.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);
/// The flags with the URLs for clients, and those for peers.
const CLIENT_URLS: [&str; 2] = ["listen-client-urls", "advertise-client-urls"];
pub(super) const PEER_URLS: [&str; 2] = ["listen-peer-urls", "initial-advertise-peer-urls"];

/// The settings of a member that is not started yet.
///
/// | Made by | Defaults |
/// |---|---|
/// | [`Server::builder`] | a temporary folder, and loopback ports that the kernel chooses |
/// | [`from_flags`](Self::from_flags), [`from_file`](Self::from_file) | those of the program |
///
/// The environment is not read, except for the `AWS_` variables of a backup to S3. The flags for
/// logging and for CPU profiling (`--enable-pprof`) have no effect, because they concern the whole
/// process. A member's log lines are events of the `tracing` crate. `--audit-log` works as usual.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Builder {
    base: Base,
    /// Names and values, which override those of the base.
    flags: Vec<(String, String)>,
    pub(super) data_dir: Option<PathBuf>,
}

#[derive(Clone, Debug, Default)]
enum Base {
    #[default]
    Temporary,
    CommandLine(Vec<String>),
    /// The settings of the `quorate` program.
    Process(Box<Settings>),
}

impl Builder {
    /// Begins with a command line as etcd takes it, without the program's name.
    pub fn from_flags(words: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let words = words.into_iter().map(Into::into).collect();
        Self { base: Base::CommandLine(words), ..Self::default() }
    }

    /// Takes all settings from a YAML file, as etcd's `--config-file` does.
    pub fn from_file(path: impl AsRef<Path>) -> Self {
        Self::from_flags([format!("--config-file={}", path.as_ref().display())])
    }

    pub(crate) fn for_process(settings: Settings) -> Self {
        Self { base: Base::Process(Box::new(settings)), ..Self::default() }
    }

    /// Sets any flag of the `quorate` program, such as `flag("quota-backend-bytes", 1 << 20)`.
    pub fn flag(mut self, name: &str, value: impl ToString) -> Self {
        let name = name.trim_start_matches('-').to_owned();
        let value = value.to_string();
        match name.as_str() {
            "data-dir" => self.data_dir = Some(value.into()),
            _ => self.flags.push((name, value)),
        }
        self
    }

    /// Keeps the data in this folder, which stays when the member ends.
    pub fn data_dir(self, path: impl Into<PathBuf>) -> Self {
        Self { data_dir: Some(path.into()), ..self }
    }

    /// Serves the web console, at [`Server::console`].
    pub fn console(self) -> Self {
        self.flag("console", true)
    }

    /// Starts the member, and waits until it serves clients. For one of several members, that takes
    /// until a majority runs. Dropping the future stops the member.
    ///
    /// # Errors
    /// The settings are wrong, or the member cannot start or has stopped.
    pub async fn start(self) -> Result<Server, Error> {
        let server = Server::spawn(self.prepare()?)?;
        server.wait_until(|status| status.is_serving).await?;
        Ok(server)
    }

    /// Whether `flags` has a flag whose name begins with `prefix`.
    pub(super) fn has(&self, prefix: &str) -> bool {
        self.flags.iter().any(|(name, _)| name.starts_with(prefix))
    }

    /// Whether the caller may have chosen the member's peers or its peer URLs. That is assumed of
    /// every command line and file, which are not parsed yet.
    pub(super) fn names_peers(&self) -> bool {
        let others = ["initial-cluster", "discovery", "join"];
        !matches!(self.base, Base::Temporary)
            || PEER_URLS.iter().chain(&others).any(|prefix| self.has(prefix))
    }

    /// Sets a random cluster token, so that the cluster's ID differs from that of an earlier
    /// cluster on the same ports.
    pub(super) fn with_new_token(self) -> Self {
        self.flag("initial-cluster-token", rand::random::<u64>())
    }

    /// Sets each flag in `names` to the URL of `port`: `https` with `--secret-file`, which turns on
    /// TLS, and `http` otherwise.
    pub(super) fn with_url_of(self, names: &[&str], port: &ReservedPort) -> Self {
        let mut url = port.url.to_string();
        if self.has("secret-file") {
            url = url.replacen("http", "https", 1);
        }
        names.iter().fold(self, |builder, name| builder.flag(name, &url))
    }

    /// Reserves the ports and the folder that the flags do not name, and validates the flags.
    pub(super) fn prepare(mut self) -> Result<Launch, Error> {
        let mut reserved = ReservedResources::default();
        // If this builder makes up the peer URLs and the token, no existing cluster can know them.
        // The member then founds its own cluster without first looking for a running one.
        let has_new_urls = !self.names_peers();
        let words = match self.base.clone() {
            Base::Process(settings) => return Ok(Launch::new(*settings)),
            Base::CommandLine(words) => words,
            Base::Temporary => {
                self = self.reserve(&mut reserved)?;
                Vec::new()
            }
        };
        if has_new_urls {
            self = self.with_new_token();
        }
        let settings = self.parse(words)?;
        Ok(Launch {
            opening: MemberOptions {
                lock_timeout: Some(LOCK_TIMEOUT),
                is_embedded: true,
                segment_bytes: reserved.folder.as_ref().map(|_| temporary::SEGMENT_BYTES),
                ..MemberOptions::default()
            },
            has_new_urls,
            _reserved: Arc::new(reserved),
            // CPU profiling needs a signal handler, which an embedded member must not install.
            ..Launch::new(Settings { has_profiles: false, ..settings })
        })
    }

    /// Reserves a port for each kind of URL that no flag sets, and a temporary folder if no data
    /// directory is set.
    fn reserve(mut self, reserved: &mut ReservedResources) -> Result<Self, Error> {
        let console = self.has("console").then_some(&["listen-metrics-urls"][..]);
        for names in [&CLIENT_URLS[..], &PEER_URLS].into_iter().chain(console) {
            if !names.iter().any(|name| self.has(name)) {
                let port = ReservedPort::new()?;
                self = self.with_url_of(names, &port);
                reserved.ports.push(port);
            }
        }
        if self.data_dir.is_none() {
            let folder = temporary::folder(None)?;
            self.data_dir = Some(reserved.folder.insert(folder).path().to_owned());
        }
        Ok(self)
    }

    fn parse(&self, mut words: Vec<String>) -> Result<Settings, Error> {
        let wrong = |text: &str| Error::Settings(text.to_owned());
        words.extend(self.flags.iter().map(|(name, value)| format!("--{name}={value}")));
        if let Some(path) = &self.data_dir {
            let path = path.to_str().ok_or_else(|| wrong("the data directory is not UTF-8"))?;
            words.push(format!("--data-dir={path}"));
        }
        let outcome = cli::parse(&words, []).map_err(|error| wrong(&error.text))?;
        let Outcome::Run { flags, warnings } = outcome else {
            return Err(wrong("--help and --version start no member; leave them out"));
        };
        if !flags.config_file.is_empty() && (!self.flags.is_empty() || self.data_dir.is_some()) {
            return Err(wrong("a configuration file replaces all other settings; set them there"));
        }
        for warning in warnings {
            warn!("{warning}");
        }
        Settings::of(&flags, Called::Quorate).map_err(|it| wrong(&it.text))
    }
}
