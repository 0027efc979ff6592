//! Rolling upgrades: in some runs, members begin with an older release, and have the newest one
//! from their second start on. In others, members report an older version after some of their
//! starts, as if their operators could not decide.

use quorate_core::member::{ApplyRules, Config};
use quorate_core::peer::Message;
use quorate_proto::peer::PeerMessage;

use super::plan::{Plan, Setup};
use super::rng::{Purpose, Rng, per_mille};

/// How many runs begin with older members, and which part of their members is older.
const RUNS: u32 = per_mille(250);
const MEMBERS: u32 = per_mille(600);
/// In which part of these runs the older release is the first one.
const OLDEST_RUNS: u32 = per_mille(500);

/// The older releases of a plan's seed. A cluster from etcd cannot begin with one.
pub(super) fn draw(plan: &Plan, may_upgrade: bool) -> Vec<Setup> {
    let hits = |place, chance| Rng::new(plan.seed, Purpose::Release, place).hits(chance);
    let release = u64::from(!hits(u64::MAX - 1, OLDEST_RUNS));
    let is_older = |node: &u64| may_upgrade && hits(0, RUNS) && hits(node + 1, MEMBERS);
    let older = (0..plan.shape.nodes).filter(is_older);
    let reports = Setup::OlderReports { chance: OLDER_STARTS.into() };
    let reports = hits(u64::MAX, MIXED_RUNS).then_some(reports);
    older.map(|node| Setup::OlderRelease { node, release }).chain(reports).collect()
}

/// The rules for applying entries that the release of a member's start number `boot` knows.
pub(super) fn rules_known(setup: &[Setup], config: &Config, boot: u64) -> ApplyRules {
    // Members that are added later begin with the newest release.
    let is_first = boot == 0 && config.bootstrap.iter().any(|peer| peer.id == config.member);
    let older = setup.iter().find_map(|setup| match *setup {
        Setup::OlderRelease { node, release } if is_first && node == config.member.get() - 1 => {
            Some(if release == 0 { ApplyRules::First } else { ApplyRules::Etcd })
        }
        _ => None,
    });
    older.unwrap_or(ApplyRules::NEWEST)
}

/// In how many runs some members report an older version, and after which part of their starts.
const MIXED_RUNS: u32 = per_mille(120);
const OLDER_STARTS: u32 = per_mille(300);
/// The version before the newest one.
const OLDER: &str = "3.6.0";

/// Changes the version in a member's report, if it runs an older release since its start number
/// `boot`.
pub(super) fn date_report(setup: &[Setup], config: &Config, boot: u64, message: &mut PeerMessage) {
    let Some(Message::Report(report)) = &mut message.message else { return };
    let start = (config.member.get() << 32) + boot + 1;
    let hits = |chance| Rng::new(config.seed, Purpose::Release, start).hits(chance);
    if setup.iter().any(|it| matches!(it, Setup::OlderReports { chance } if hits(*chance as u32))) {
        report.version = OLDER.into();
    }
}
