//! Reads the settings of a running etcd as Quorate would, for `quorate ctl migrate`.

use std::path::PathBuf;

use super::Called;
use super::outdated::Outdated;
use super::parse::{CliError, ParsedFlags};
use super::settings::Settings;
use super::table::Flags;

/// The result of parsing another process's command line, variables and file.
#[derive(Debug)]
#[non_exhaustive]
pub struct Review {
    /// The flags that Quorate knows, with the paths as they are written.
    pub flags: Flags,
    /// The validated settings. Their paths of keys and certificates are translated by `locate`, so
    /// that this process can open the files.
    pub settings: Result<Settings, CliError>,
    /// Outdated flags, which prevent a start.
    pub refused: Vec<Outdated>,
    /// Outdated variables and keys of the file.
    pub ignored: Vec<Outdated>,
    /// The flags that Quorate accepts, but that have no effect.
    pub without_effect: Vec<&'static str>,
    /// The keys of the configuration file that etcd ignores and Quorate applies.
    pub only_ours: Vec<String>,
}

/// Parses the other process's settings, and changes no file. `locate` translates a path of that
/// process into the path at which this process finds the same file.
pub fn review(
    words: &[String],
    environment: impl IntoIterator<Item = (String, String)>,
    locate: &dyn Fn(&str) -> PathBuf,
) -> Result<Review, CliError> {
    let mut parsed = ParsedFlags::of_words(words)?.completed(environment, locate)?;
    parsed.check_supported()?;
    let ParsedFlags { flags, accepted, refused, ignored, only_ours, .. } = parsed;
    let settings = Settings::of(&with_located_keys(flags.clone(), locate), Called::Quorate);
    let without_effect = accepted.into_keys().collect();
    Ok(Review { flags, settings, refused, ignored, without_effect, only_ours })
}

fn with_located_keys(mut flags: Flags, locate: &dyn Fn(&str) -> PathBuf) -> Flags {
    let locate = |path: &str| locate(path).display().to_string();
    let paths = [
        &mut flags.cert_file,
        &mut flags.key_file,
        &mut flags.client_cert_file,
        &mut flags.client_key_file,
        &mut flags.trusted_ca_file,
        &mut flags.client_crl_file,
        &mut flags.peer_cert_file,
        &mut flags.peer_key_file,
        &mut flags.peer_client_cert_file,
        &mut flags.peer_client_key_file,
        &mut flags.peer_trusted_ca_file,
        &mut flags.peer_crl_file,
    ];
    for path in paths.into_iter().filter(|path| !path.is_empty()) {
        *path = locate(path);
    }
    let option = |option: &str| match option.split_once('=') {
        Some((name @ ("pub-key" | "priv-key"), path)) => format!("{name}={}", locate(path)),
        _ => option.to_owned(),
    };
    flags.auth_token = flags.auth_token.split(',').map(option).collect::<Vec<_>>().join(",");
    flags
}
