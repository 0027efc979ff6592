//! etcd's feature gates, and which of them are on.

use super::parse::CliError;
use super::table::FlagValue as _;

/// A feature gate of etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Feature {
    /// Its name.
    pub name: &'static str,
    /// `ALPHA` or `BETA`; beta features are on by default.
    pub stage: &'static str,
}

const ALPHA: &str = "ALPHA";
const BETA: &str = "BETA";

const fn feature(name: &'static str, stage: &'static str) -> Feature {
    Feature { name, stage }
}

const ALL: [Feature; 11] = [
    feature("AllAlpha", ALPHA),
    feature("AllBeta", BETA),
    feature("CompactHashCheck", ALPHA),
    feature("FastLeaseKeepAlive", BETA),
    feature("InitialCorruptCheck", ALPHA),
    feature("LeaseCheckpoint", ALPHA),
    feature("LeaseCheckpointPersist", ALPHA),
    feature("PriorityRequest", ALPHA),
    feature("SetMemberLocalAddr", ALPHA),
    feature("StopGRPCServiceOnDefrag", ALPHA),
    feature("TxnModeWriteWithSharedBuffer", BETA),
];

/// Whether a feature is on by default. `AllAlpha` and `AllBeta`, which switch others, are off.
fn is_on(feature: &Feature) -> bool {
    feature.stage == BETA && feature.name != "AllBeta"
}

/// Parses `Name=true,Name=false`. `AllAlpha` and `AllBeta` apply to features that are not named.
pub(super) fn features(gates: &str) -> Result<Vec<(Feature, bool)>, CliError> {
    let mut given = Vec::new();
    for gate in gates.split(',').filter(|gate| !gate.is_empty()) {
        let wrong = |why: &str| CliError::settings(format!("--feature-gates {gate:?}: {why}"));
        let (name, value) = gate.split_once('=').ok_or_else(|| wrong("write Name=true"))?;
        let name = name.trim();
        if !ALL.iter().any(|feature| feature.name == name) {
            return Err(wrong("unknown feature gate"));
        }
        given.push((name, bool::read(value.trim()).map_err(wrong)?));
    }
    let explicit_value =
        |name: &str| given.iter().rev().find(|(given, _)| *given == name).map(|(_, on)| *on);
    let of_stage = |feature: &Feature| match feature.stage {
        ALPHA => explicit_value("AllAlpha"),
        _ => explicit_value("AllBeta"),
    };
    let value = |feature: &Feature| {
        explicit_value(feature.name).or_else(|| of_stage(feature)).unwrap_or_else(|| is_on(feature))
    };
    let all: Vec<(Feature, bool)> = ALL.iter().map(|it| (*it, value(it))).collect();
    let has = |name: &str| all.iter().any(|(feature, is_on)| feature.name == name && *is_on);
    if has("LeaseCheckpointPersist") && !has("LeaseCheckpoint") {
        return Err(CliError::settings(
            "--feature-gates: LeaseCheckpointPersist=true needs LeaseCheckpoint=true",
        ));
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::features;

    fn on(gates: &str) -> Vec<&'static str> {
        let all = features(gates).expect("they are understood").into_iter();
        all.filter(|(_, is_on)| *is_on).map(|(feature, _)| feature.name).collect()
    }

    #[test]
    fn named_gate_overrides_its_stage_and_stage_overrides_the_default() {
        assert_eq!(on(""), ["FastLeaseKeepAlive", "TxnModeWriteWithSharedBuffer"]);
        assert_eq!(
            on("AllBeta=false, TxnModeWriteWithSharedBuffer=true"),
            ["TxnModeWriteWithSharedBuffer"]
        );
        let all = on("AllAlpha=true,CompactHashCheck=false,CompactHashCheck=true");
        assert!(all.contains(&"CompactHashCheck") && all.contains(&"LeaseCheckpoint"), "{all:?}");
    }
}
