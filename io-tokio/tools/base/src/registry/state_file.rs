//! The file in which a reader keeps its last state: a line that names the format, a CRC-32C, and
//! the state in protobuf. A file that cannot be read or written is logged; the reader goes on.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{env, fs};

use prost::Message as _;
use tokio::task::{JoinHandle, spawn_blocking};
use tracing::{info, warn};

use super::datacenters::{ReaderArgs, SourceArgs};
use super::reader::{Reader, Shared};
use super::state::SavedRegistry;
use crate::command_line::Failure;

const FORMAT: &[u8] = b"quorate services 1\n";
/// Shortest interval between two saves, and what each instance adds to it.
const INTERVAL_MIN: Duration = Duration::from_millis(200);
const INTERVAL_PER_INSTANCE: Duration = Duration::from_micros(50);

pub(super) struct StateFile {
    path: PathBuf,
    /// The registry's version that the last save began with.
    version: u64,
    began: Instant,
    saving: Option<JoinHandle<io::Result<()>>>,
    has_failed: bool,
}

impl StateFile {
    /// Chooses the file. A remote data centre adds its name to that of the flag.
    pub(super) fn new(flags: &ReaderArgs, reader: &Reader, purpose: &str) -> Result<Self, Failure> {
        let remote = reader.link.datacenter.as_deref().filter(|_| reader.is_remote());
        let given =
            flags.state_file.as_ref().map(|it| it.with_added_extension(remote.unwrap_or("")));
        let path = given.or_else(|| usual_path(flags, reader, purpose));
        let path = path.ok_or_else(|| Failure::new("there is no home folder; set --state-file"))?;
        let is_foreign = fs::metadata(&path).is_ok_and(|it| !it.is_file())
            || fs::read(&path)
                .is_ok_and(|it| !it.starts_with(&FORMAT[..it.len().min(FORMAT.len())]));
        if is_foreign && flags.state_file.is_some() {
            let path = path.display();
            return Err(Failure::new(format!("{path} is no state file; set another --state-file")));
        }
        Ok(Self { path, version: 0, began: Instant::now(), saving: None, has_failed: false })
    }

    pub(super) fn load(&self) -> Option<SavedRegistry> {
        let path = self.path.display();
        match fs::read(&self.path).and_then(|bytes| decode(&bytes)) {
            Ok(saved) => {
                info!(%path, "loaded the last known services");
                return Some(saved);
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => warn!(%path, %error, "cannot load the last known services"),
        }
        None
    }

    /// Begins to save on another thread, if there is a change and the last save is long enough ago.
    pub(super) fn save_if_due(&mut self, shared: &Shared) {
        if let Some(done) = self.saving.take_if(|saving| saving.is_finished()) {
            // tokio's cooperative budget must not hide the result.
            let done = tokio::task::unconstrained(done);
            self.finish(futures_util::FutureExt::now_or_never(done).and_then(Result::ok));
        }
        let instances = u32::try_from(shared.read().counts.instances).unwrap_or(u32::MAX);
        if self.began.elapsed() >= INTERVAL_MIN + INTERVAL_PER_INSTANCE * instances {
            self.begin(shared);
        }
    }

    pub(super) async fn close(mut self, shared: &Shared) {
        for _ in 0..2 {
            self.begin(shared);
            if let Some(saving) = self.saving.take() {
                self.finish(saving.await.ok());
            }
        }
    }

    fn begin(&mut self, shared: &Shared) {
        let registry = shared.read();
        if self.saving.is_none() && registry.version != self.version {
            let path = self.path.clone();
            let saved = registry.save();
            self.version = registry.version;
            self.began = Instant::now();
            self.saving = Some(spawn_blocking(move || write(&path, &saved)));
        }
    }

    fn finish(&mut self, outcome: Option<io::Result<()>>) {
        let error = outcome.unwrap_or_else(|| Err(io::Error::other("its thread panicked"))).err();
        if let Some(error) = &error {
            self.version = 0;
            if !self.has_failed {
                let path = self.path.display();
                warn!(%path, %error, "cannot save the services; a restart needs the cluster");
            }
        }
        self.has_failed = error.is_some();
    }
}

/// The file of these endpoints, keys and `purpose`. Zones count, because a user may be able to read
/// only those. A file under the name that earlier releases gave it is renamed.
fn usual_path(flags: &ReaderArgs, reader: &Reader, purpose: &str) -> Option<PathBuf> {
    let folder = folder()?;
    let SourceArgs { source, zone } = &flags.datacenters.sources;
    let prefixes = source.iter().map(|it| &it.prefix[..]).collect::<Vec<_>>().join(",");
    let named = |endpoints: Vec<&str>, zones: &str| {
        let identity = format!("{}\n{prefixes}\n{purpose}{zones}", endpoints.join(","));
        folder.join(format!("services-{:08x}", crc32c::crc32c(identity.as_bytes())))
    };
    let endpoints = || reader.link.client.endpoints();
    let places = endpoints().filter_map(|it| it.trim_end_matches('/').rsplit("://").next());
    let zones: BTreeSet<_> = zone.iter().map(|it| format!("\n{it}")).collect();
    let path = named(BTreeSet::from_iter(places).into_iter().collect(), &String::from_iter(zones));
    if !path.exists() {
        // Usually there is none.
        let _ = fs::rename(named(endpoints().collect(), ""), &path);
    }
    Some(path)
}

/// systemd's folder for the state of a service, or else the user's.
fn folder() -> Option<PathBuf> {
    let named = |name| env::var_os(name).filter(|it| !it.is_empty()).map(PathBuf::from);
    let users = || named("XDG_STATE_HOME").or_else(|| Some(env::home_dir()?.join(".local/state")));
    named("STATE_DIRECTORY").or_else(|| Some(users()?.join("quorate")))
}

fn decode(bytes: &[u8]) -> io::Result<SavedRegistry> {
    let parts = bytes.strip_prefix(FORMAT).and_then(<[u8]>::split_first_chunk);
    let whole = parts.filter(|(sum, body)| crc32c::crc32c(body).to_le_bytes() == **sum);
    Ok(SavedRegistry::decode(whole.ok_or_else(|| io::Error::other("the file is damaged"))?.1)?)
}

fn write(path: &Path, saved: &SavedRegistry) -> io::Result<()> {
    let folder = std::path::absolute(path)?.with_file_name("");
    fs::create_dir_all(&folder)?;
    let body = saved.encode_to_vec();
    let mut file = tempfile::NamedTempFile::with_prefix_in(".services", folder)?;
    file.write_all(&[FORMAT, &crc32c::crc32c(&body).to_le_bytes(), &body].concat())?;
    file.as_file().sync_all()?;
    file.persist(path).map(drop).map_err(|error| error.error)
}
