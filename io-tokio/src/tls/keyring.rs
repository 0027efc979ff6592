//! Keeps TLS settings up to date with their files.
//!
//! ```text
//! fresh ── checked less than a moment ago ─────────────────────> settings in use
//!      '── else: did a file change? ── read all ── valid ──────> the new settings
//!                                              '── invalid ────> logged; the old settings stay
//! ```
//!
//! A file may change twice within one tick of the file system's clock, and the second change would
//! not show. So a file that changed is read again until it has been unchanged for [`REST_MIN`].

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tracing::{error, info, warn};

use super::expiry::{CertificateUse, ClientExpiries};
use super::material::{self, Contents, Material};
use super::reason::{explain, of_secret};
use super::{Derived, Holder, Security, Source};
use crate::clock::since_epoch;
use crate::mutex::Mutex;

/// Shortest interval between two checks of the files.
pub const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// Callers that come during a check get the current settings if these are not older than this.
/// Otherwise they wait for the check, but no longer than this, since the files may be on a slow
/// network.
const AGE_MAX: Duration = Duration::from_secs(1);
/// How long a file must be unchanged before its timestamps are trusted.
const REST_MIN: Duration = Duration::from_secs(2);

/// The TLS settings for one kind of connections, kept up to date.
#[derive(Debug)]
pub struct Keyring {
    what: &'static str,
    security: Security,
    derived: Option<Derived>,
    client_expiries: Mutex<ClientExpiries>,
    /// A copy of whether `seen` has an error, because `seen` is locked while files are read.
    has_error: AtomicBool,
    current: ArcSwap<Material>,
    /// When the last check began; locked during a check.
    checked_at: tokio::sync::Mutex<Instant>,
    /// When the last check ended.
    check_ended_at: ArcSwap<Instant>,
    seen: Mutex<FileStates>,
    /// Whether the files are never checked again.
    is_kept: bool,
}

/// The state of the files at the last check.
#[derive(Debug)]
struct FileStates {
    stamps: Vec<Option<FileStamp>>,
    are_at_rest: bool,
    contents: Contents,
    /// The last error, which is logged only once.
    last_error: Option<String>,
}

/// Identifies a version of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FileStamp {
    inode: (u64, u64),
    size: u64,
    modified: (i64, i64),
    changed: (i64, i64),
}

impl FileStamp {
    fn of(source: &Source) -> Option<Self> {
        let found = fs::metadata(&source.path).ok()?;
        Some(Self {
            inode: (found.dev(), found.ino()),
            size: found.size(),
            modified: (found.mtime(), found.mtime_nsec()),
            changed: (found.ctime(), found.ctime_nsec()),
        })
    }

    fn is_at_rest(&self, now: Duration) -> bool {
        let (seconds, nanos) = self.changed;
        let seconds = u64::try_from(seconds).unwrap_or_default();
        let changed = Duration::new(seconds, u32::try_from(nanos).unwrap_or_default());
        changed + REST_MIN < now
    }
}

fn read_stamps(sources: &[&Source]) -> (Vec<Option<FileStamp>>, bool) {
    let now = since_epoch();
    let stamps: Vec<_> = sources.iter().map(|source| FileStamp::of(source)).collect();
    let are_at_rest = stamps.iter().flatten().all(|stamp| stamp.is_at_rest(now));
    (stamps, are_at_rest)
}

impl Keyring {
    /// Reads all files that the settings name. `what` names the kind of connections in the log.
    ///
    /// # Errors
    /// Names the file that cannot be used, and how to correct it.
    pub fn open(what: &'static str, security: Security) -> Result<Self, String> {
        Self::open_with(what, security, None)
    }

    /// Like [`open`](Self::open), with a certificate from a secret if `derived` describes one.
    pub(crate) fn open_with(
        what: &'static str,
        mut security: Security,
        derived: Option<Derived>,
    ) -> Result<Self, String> {
        if let Some(self_made) = &security.self_made {
            security.pair = Some(self_made.pair()?);
        }
        if let Some(Derived { secret, .. }) = &derived
            && fs::metadata(&secret.path).is_ok_and(|found| !found.is_file())
        {
            return Err(format!("{secret} is read more than once; name a regular file"));
        }
        let sources = material::sources(&security, derived.as_ref());
        let (stamps, are_at_rest) = read_stamps(&sources);
        let contents = material::read(&sources)?;
        let material = Material::build(&security, derived.as_ref(), &contents)?;
        for remark in &material.remarks {
            warn!("{remark}");
        }
        if let Some(Derived { holder: Holder::ClientPort(hosts), .. }) = &derived {
            info!(
                hosts = hosts.join(","),
                "the client port's certificate names these hosts; --certificate-hosts adds others"
            );
        }
        Ok(Self {
            what,
            current: ArcSwap::from_pointee(material),
            checked_at: tokio::sync::Mutex::new(Instant::now()),
            check_ended_at: ArcSwap::from_pointee(Instant::now()),
            seen: Mutex::new(FileStates { stamps, are_at_rest, contents, last_error: None }),
            security,
            derived,
            client_expiries: Mutex::default(),
            has_error: AtomicBool::new(false),
            is_kept: false,
        })
    }

    /// Never checks the files again, and so needs no thread for it.
    #[must_use]
    pub fn kept(self) -> Self {
        Self { is_kept: true, ..self }
    }

    /// The settings.
    pub const fn security(&self) -> &Security {
        &self.security
    }

    /// Returns the current settings. Files are checked on another thread, so that the connections
    /// on this thread do not wait for a disk.
    pub async fn fresh(self: &Arc<Self>) -> Arc<Material> {
        match self.checked_at.try_lock() {
            _ if self.is_kept => {}
            Ok(mut checked_at) if checked_at.elapsed() >= LOOK_INTERVAL => {
                *checked_at = Instant::now();
                let keyring = Arc::clone(self);
                // If the check fails, the settings in use stay in use.
                let _ = tokio::task::spawn_blocking(move || {
                    keyring.reload();
                    keyring.renew();
                })
                .await;
                self.check_ended_at.store(Arc::new(Instant::now()));
            }
            Ok(_) => {}
            Err(_) if self.check_ended_at.load().elapsed() > AGE_MAX => {
                // The lock is free when the check has ended.
                let _ = tokio::time::timeout(AGE_MAX, self.checked_at.lock()).await;
            }
            Err(_) => {}
        }
        self.current.load_full()
    }

    /// Describes a failed handshake in one sentence.
    pub(crate) fn explain(&self, error: &std::io::Error) -> String {
        let material = self.current.load();
        let secret = self.derived.as_ref().zip(material.issued.as_ref());
        let reason = secret.and_then(|(it, issued)| of_secret(error, it, &issued.fingerprints));
        reason.unwrap_or_else(|| explain(error))
    }

    /// The fingerprints of the secret file in use, if there is one.
    pub(crate) fn fingerprints(&self) -> Option<String> {
        self.current.load().issued.as_ref().map(|issued| issued.fingerprints.clone())
    }

    /// Whether the files have changed, and cannot be used.
    pub(crate) fn has_error(&self) -> bool {
        self.has_error.load(Ordering::Relaxed)
    }

    /// Notes the certificate of a client's connection.
    pub(crate) fn note_client_certificate(
        &self,
        leaf: &CertificateDer<'_>,
    ) -> Option<CertificateUse> {
        self.client_expiries.lock().note(leaf)
    }

    /// Returns the earliest expiry among the certificates of each kind, in seconds since 1970.
    pub(crate) async fn ends(self: &Arc<Self>) -> [(&'static str, Option<i64>); 3] {
        let [own, authority] = self.fresh().await.ends;
        [("own", own), ("authority", authority), ("client", self.client_expiries.lock().earliest())]
    }

    /// Renews a certificate from the last usable secret, even if its file is gone.
    fn renew(&self) {
        let seen = self.seen.lock();
        if self.current.load().issued.as_ref().is_some_and(|it| since_epoch() >= it.renewal) {
            match Material::build(&self.security, self.derived.as_ref(), &seen.contents) {
                Ok(material) => self.current.store(Arc::new(material)),
                Err(error) => error!(connections = self.what, error, "cannot renew a certificate"),
            }
        }
    }

    fn reload(&self) {
        let sources = material::sources(&self.security, self.derived.as_ref());
        let (stamps, are_at_rest) = read_stamps(&sources);
        let mut seen = self.seen.lock();
        if seen.are_at_rest && seen.stamps == stamps {
            return;
        }
        let loaded = material::read(&sources).and_then(|contents| {
            let has_changed = contents != seen.contents;
            let built = has_changed
                .then(|| Material::build(&self.security, self.derived.as_ref(), &contents));
            Ok((contents, built.transpose()?))
        });
        seen.stamps = stamps;
        seen.are_at_rest = are_at_rest;
        match loaded {
            Ok((contents, Some(material))) => {
                seen.contents = contents;
                seen.last_error = None;
                let secret = material.issued.as_ref().map(|it| &it.fingerprints);
                info!(connections = self.what, secret, "TLS files have changed and are in use");
                for remark in &material.remarks {
                    warn!("{remark}");
                }
                self.current.store(Arc::new(material));
            }
            Ok((_, None)) => seen.last_error = None,
            Err(reason) if seen.last_error.as_ref() == Some(&reason) => {}
            Err(reason) => {
                error!(
                    connections = self.what,
                    error = reason,
                    "TLS files have changed and cannot be used; the previous ones stay in use \
                     until they are corrected"
                );
                seen.last_error = Some(reason);
            }
        }
        self.has_error.store(seen.last_error.is_some(), Ordering::Relaxed);
    }
}
