//! The cluster's version: major and minor number, parsed as etcd does. Also the releases of etcd
//! that can be in one cluster with Quorate.
//!
//! See etcd v3.7.1 `server/etcdserver/version/downgrade.go`, `cluster_util.go`

use alloc::format;
use alloc::string::String;
use core::fmt;

/// A version without its patch: `3.7` of `3.7.1`, written `3.7.0`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MinorVersion {
    major: i64,
    minor: i64,
}

impl MinorVersion {
    /// The lowest version a cluster can have, used while its members' versions are unknown.
    pub(crate) const LEAST: Self = Self { major: 3, minor: 0 };

    /// Parses `X.Y.Z`, with or without a pre-release and metadata.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (text, metadata) = text.split_once('+').unwrap_or((text, ""));
        let (numbers, pre_release) = text.split_once('-').unwrap_or((text, ""));
        let is_word = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
        if !metadata.chars().chain(pre_release.chars()).all(is_word) {
            return None;
        }
        let mut numbers = numbers.splitn(3, '.').map(parse_number);
        let version = Self { major: numbers.next()??, minor: numbers.next()?? };
        numbers.next()?.map(|_| version)
    }

    /// Parses an operator's target version: `X.Y.Z` or `X.Y`.
    pub(crate) fn parse_target(text: &str) -> Option<Self> {
        Self::parse(text).or_else(|| Self::parse(&format!("{text}.0")))
    }

    /// Returns the only version that a cluster of this one can be downgraded to.
    pub(crate) fn previous(self) -> Self {
        Self { minor: self.minor - 1, ..self }
    }

    /// Returns `X.Y`, as in answers.
    pub(crate) fn short(self) -> String {
        format!("{}.{}", self.major, self.minor)
    }

    /// Whether a cluster of this version can get the other: any later one of its major version.
    pub(crate) fn may_rise_to(self, other: Self) -> bool {
        self.major == other.major && self < other
    }
}

impl fmt::Display for MinorVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.0", self.major, self.minor)
    }
}

/// The oldest supported patch of each minor version 3.N; every later minor version is supported.
/// Older patches apply nested transactions, permissions and `MemberUpdate` differently.
const ETCD_PATCHES_MIN: [(i64, i64); 2] = [(6, 14), (7, 1)];

/// Checks that members which run this release of etcd apply entries as Quorate does.
///
/// # Errors
/// It is older, or no version. The text names the release to upgrade to.
pub fn check_etcd_version(text: &str) -> Result<(), String> {
    let release = text.split('+').next().unwrap_or_default();
    let patch = release.split('-').next().and_then(|numbers| numbers.rsplit('.').next());
    let (Some(version), Some(patch)) = (MinorVersion::parse(text), patch.and_then(parse_number))
    else {
        return Err(format!("{text:?} is no version of etcd"));
    };
    // A pre-release comes before its release.
    let found = (version, patch, !release.contains('-'));
    let of_minor = |minor| MinorVersion { major: 3, minor };
    match ETCD_PATCHES_MIN.into_iter().find(|(minor, _)| version <= of_minor(*minor)) {
        Some((minor, patch)) if found < (of_minor(minor), patch, true) => Err(format!(
            "etcd version {text} applies some entries differently than Quorate; upgrade it to \
             3.{minor}.{patch} or later"
        )),
        _ => Ok(()),
    }
}

fn parse_number(digits: &str) -> Option<i64> {
    let is_plain = digits.bytes().all(|byte| byte.is_ascii_digit());
    if is_plain { digits.parse().ok() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_read_as_etcd_reads_them() {
        let reformat = |text| MinorVersion::parse(text).map(|version| format!("{version}"));
        for (text, expected) in [
            ("3.7.1", Some("3.7.0")),
            ("3.7.0-rc.1+git", Some("3.7.0")),
            ("4.0.99", Some("4.0.0")),
            ("3.7", None),
            ("3.7.x", None),
            ("3.+7.0", None),
            ("3..0", None),
            ("", None),
            ("3.7.0-ä", None),
            ("99999999999999999999.0.0", None),
        ] {
            assert_eq!(reformat(text).as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn older_patches_of_etcd_are_refused_with_the_release_to_upgrade_to() {
        for text in ["3.6.14", "3.6.100", "3.7.1", "3.7.1+a-b", "3.7.2-rc.0", "3.8.0", "4.0.0"] {
            assert_eq!(check_etcd_version(text), Ok(()), "{text}");
        }
        for (text, end) in [
            ("2.9.99", "3.6.14 or later"),
            ("3.5.33", "3.6.14 or later"),
            ("3.6.2", "3.6.14 or later"),
            ("3.6.13", "3.6.14 or later"),
            ("3.7.0", "3.7.1 or later"),
            ("3.7.1-rc.9", "3.7.1 or later"),
            ("3.7", "no version of etcd"),
            ("", "no version of etcd"),
        ] {
            assert!(check_etcd_version(text).unwrap_err().ends_with(end), "{text}");
        }
    }

    #[test]
    fn a_target_may_leave_the_patch_out() {
        let six = MinorVersion { major: 3, minor: 6 };
        for text in ["3.6", "3.6.0", "3.6.9", "3.6.0-alpha"] {
            assert_eq!(MinorVersion::parse_target(text), Some(six), "{text}");
        }
        for text in ["3", "v3.6", "3.6.0.0", "3.6-alpha", ""] {
            assert_eq!(MinorVersion::parse_target(text), None, "{text}");
        }
        assert_eq!(six.short(), "3.6");
        assert_eq!(six.previous().short(), "3.5");
    }
}
