//! Rolling upgrades: in some runs, members begin with an older release, and have the newest one
//! from their second start on. In others, members report an older version after some of their
//! starts, as if their operators could not decide.

use quorate_core::peer::Message;
use quorate_core::{ApplyRules, Config};
use quorate_proto::peer::PeerMessage;

use super::beside_etcd::is_from_etcd;
use super::rng::{Purpose, Rng, per_mille};

/// How many runs begin with older members, and which part of their members is older.
const RUNS: u32 = per_mille(250);
const MEMBERS: u32 = per_mille(600);
/// In which part of these runs the older release is the first one.
const OLDEST_RUNS: u32 = per_mille(500);

/// The rules for applying entries that the release of a member's start number `boot` knows.
pub(super) fn rules_known(config: &Config, boot: u64) -> ApplyRules {
    let is_upgrade = Rng::new(config.seed, Purpose::Release, 0).hits(RUNS);
    let is_older = || Rng::new(config.seed, Purpose::Release, config.member.get()).hits(MEMBERS);
    // Members that are added later begin with the newest release.
    let is_first = boot == 0 && config.bootstrap.iter().any(|peer| peer.id == config.member);
    let is_possible = is_first && is_upgrade && !is_from_etcd(config.seed);
    let is_oldest = Rng::new(config.seed, Purpose::Release, u64::MAX - 1).hits(OLDEST_RUNS);
    let older = if is_oldest { ApplyRules::First } else { ApplyRules::Etcd };
    if is_possible && is_older() { older } else { ApplyRules::NEWEST }
}

/// In how many runs some members report an older version, and after which part of their starts.
const MIXED_RUNS: u32 = per_mille(120);
const OLDER_STARTS: u32 = per_mille(300);
/// The version before the newest one.
const OLDER: &str = "3.6.0";

/// Changes the version in a member's report, if it runs an older release since its start number
/// `boot`.
pub(super) fn date_report(config: &Config, boot: u64, message: &mut PeerMessage) {
    let Some(Message::Report(report)) = &mut message.message else { return };
    let is_mixed = Rng::new(config.seed, Purpose::Release, u64::MAX).hits(MIXED_RUNS);
    let start = (config.member.get() << 32) + boot + 1;
    if is_mixed && Rng::new(config.seed, Purpose::Release, start).hits(OLDER_STARTS) {
        report.version = OLDER.into();
    }
}
