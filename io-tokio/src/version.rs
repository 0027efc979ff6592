//! The versions this server reports: the compatible version of etcd, and its own.

#[doc(hidden)]
pub use crate::released::in_version::*;

use std::sync::OnceLock;

use quorate_core::member::Facts;

/// The etcd version this server is compatible with.
pub const ETCD: &str = "3.7.4";
/// The version of Quorate.
pub const QUORATE: &str = env!("CARGO_PKG_VERSION");
/// The value of `QUORATE_GIT_SHA` during the build. [`commit`] also knows the commit without it.
pub const GIT_SHA: &str = match option_env!("QUORATE_GIT_SHA") {
    Some(sha) => sha,
    None => "not provided",
};
/// Reported in place of etcd's Go version.
pub const LANGUAGE: &str = "none (Rust)";

static COMMIT: OnceLock<&str> = OnceLock::new();

/// Sets the commit that this process reports; empty means unknown. Only the first call counts.
/// The program passes it at run time, because a constant would recompile this crate per commit.
pub fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

/// The commit that the program was built from, or [`GIT_SHA`] if none was set.
pub fn commit() -> &'static str {
    COMMIT.get().copied().filter(|commit| !commit.is_empty()).unwrap_or(GIT_SHA)
}

/// The storage version in etcd's numbering. It equals the cluster version, as the layout has not
/// changed since 3.6.
pub(crate) fn of_storage(facts: &Facts) -> &str {
    &facts.cluster_version
}

/// The operating system, as etcd spells it.
pub const fn system() -> &'static str {
    std::env::consts::OS
}

/// The CPU architecture, as etcd spells it.
pub fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "x86" => "386",
        other => other,
    }
}

/// The output of `--version`.
pub fn banner() -> String {
    format!(
        "etcd Version: {ETCD}\nGit SHA: {}\nGo Version: {LANGUAGE}\n\
         Go OS/Arch: {}/{}\nQuorate Version: {QUORATE}\n",
        commit(),
        system(),
        architecture()
    )
}

/// Returns `X.Y` of a version `X.Y.Z`, or the whole text if it has fewer than two dots.
pub fn minor(version: &str) -> &str {
    let end = version.match_indices('.').nth(1).map_or(version.len(), |(at, _)| at);
    &version[..end]
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_banner_starts_with_etcds_four_lines() {
        let banner = super::banner();
        let names: Vec<&str> = banner.lines().filter_map(|l| Some(l.split_once(':')?.0)).collect();
        assert_eq!(
            names,
            ["etcd Version", "Git SHA", "Go Version", "Go OS/Arch", "Quorate Version"]
        );
        assert!(banner.starts_with("etcd Version: 3.7.4\n"));
    }

    #[test]
    fn a_minor_version_is_two_numbers() {
        assert_eq!(super::minor("3.7.4"), "3.7");
        assert_eq!(super::minor("3.7"), "3.7");
        assert_eq!(super::minor(""), "");
    }
}
