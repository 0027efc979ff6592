//! The flags of etcd 3.3 to 3.6 that etcd 3.7 no longer has, and what replaces each.

use super::parse::KnownFlag;

/// Flags whose names began with `experimental-`, and their feature gates.
const GATES: [(&str, &str); 7] = [
    ("compact-hash-check-enabled", "CompactHashCheck"),
    ("enable-lease-checkpoint", "LeaseCheckpoint"),
    ("enable-lease-checkpoint-persist", "LeaseCheckpointPersist"),
    ("initial-corrupt-check", "InitialCorruptCheck"),
    ("set-member-localaddr", "SetMemberLocalAddr"),
    ("stop-grpc-service-on-defrag", "StopGRPCServiceOnDefrag"),
    ("txn-mode-write-with-shared-buffer", "TxnModeWriteWithSharedBuffer"),
];

const NO_OLD_API: &str = "remove it, since only the API v3 is served";
const NO_PROXY: &str = "remove it; `quorate gateway` and `quorate grpc-proxy` replace that proxy";
const OTHERS: [(&str, &str); 16] = [
    ("ca-file", "replace it by --trusted-ca-file and --client-cert-auth"),
    ("debug", "remove it, or replace it by --log-level=debug"),
    ("discovery", "remove it, since a member with data needs no discovery"),
    ("discovery-proxy", "remove it, since a member with data needs no discovery"),
    ("enable-v2", NO_OLD_API),
    ("experimental-enable-v2v3", NO_OLD_API),
    ("experimental-wait-cluster-ready-timeout", "remove it, since it has no successor"),
    ("log-output", "rename it to --log-outputs"),
    ("log-package-levels", "replace it by --log-level"),
    ("peer-ca-file", "replace it by --peer-trusted-ca-file and --peer-client-cert-auth"),
    ("proxy", NO_PROXY),
    ("proxy-dial-timeout", NO_PROXY),
    ("proxy-failure-wait", NO_PROXY),
    ("proxy-read-timeout", NO_PROXY),
    ("proxy-refresh-interval", NO_PROXY),
    ("proxy-write-timeout", NO_PROXY),
];

/// An outdated flag, environment variable or key of the configuration file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Outdated {
    /// Its name, as the operator wrote it.
    pub name: String,
    /// The change that the operator should make.
    pub advice: String,
}

impl Outdated {
    /// Returns `None` if no etcd has had that flag.
    pub(super) fn find(flag: &str, name: &str) -> Option<Self> {
        Some(Self { name: name.to_owned(), advice: advise(flag)? })
    }

    /// Rewrites the flags in the advice as variables or as keys of the file. `write` converts one
    /// flag's name.
    pub(super) fn written_by(self, write: fn(&str) -> String) -> Self {
        let rewrite = |word: &str| {
            let Some(flag) = word.strip_prefix("--") else { return word.to_owned() };
            let (name, value) = flag.split_at(flag.find('=').unwrap_or(flag.len()));
            write(name) + value
        };
        Self { advice: self.advice.split(' ').map(rewrite).collect::<Vec<_>>().join(" "), ..self }
    }
}

fn advise(flag: &str) -> Option<String> {
    if let Some((_, advice)) = OTHERS.iter().find(|(name, _)| *name == flag) {
        return Some((*advice).to_owned());
    }
    let rest = flag.strip_prefix("experimental-")?;
    if let Some((_, gate)) = GATES.iter().find(|(name, _)| *name == rest) {
        return Some(format!(
            "replace it by --feature-gates={gate}=true, or remove it if it is false"
        ));
    }
    KnownFlag::find(rest).map(|successor| format!("rename it to --{}", successor.name()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::features::features;
    use crate::cli::{Outcome, parse};

    #[test]
    fn each_gate_exists_and_no_outdated_flag_does() {
        let gates = GATES.map(|(_, gate)| format!("{gate}=true"));
        features(&gates.join(",")).unwrap();
        assert!(OTHERS.iter().all(|(name, _)| KnownFlag::find(name).is_none()));
    }

    #[test]
    fn refusal_names_the_successor_of_each_flag() {
        let line = "--experimental-initial-corrupt-check --name a --experimental-max-learners 2";
        let words: Vec<String> = line.split(' ').map(String::from).collect();
        let error = parse(&words, []).unwrap_err();
        assert!(error.text.starts_with("flag provided but not defined: -experimental-initial"));
        assert!(error.text.contains("InitialCorruptCheck=true"), "{}", error.text);
        assert!(error.text.ends_with("rename it to --max-learners"), "{}", error.text);
        assert_eq!(error.code, 2);
    }

    #[test]
    fn warning_names_the_successor_of_a_variable_or_a_key() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "experimental-max-learners: 2\n").unwrap();
        let path = file.path().display().to_string();
        for (name, value, advice) in [
            ("ETCD_EXPERIMENTAL_MAX_LEARNERS", "2", "rename it to ETCD_MAX_LEARNERS"),
            ("ETCD_CONFIG_FILE", &path, "rename it to max-learners"),
        ] {
            let outcome = parse(&[], [(name.to_owned(), value.to_owned())]);
            let Ok(Outcome::Run { warnings, .. }) = outcome else { panic!("{outcome:?}") };
            assert!(warnings.concat().ends_with(advice), "{warnings:?}");
        }
    }
}
