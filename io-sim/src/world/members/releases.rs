//! Rolling upgrades: in some runs, members begin with an older release, and have the newest one
//! from their second start on. In others, members report an older version after some of their
//! starts, as if their operators could not decide.

use quorate_core::member::{ApplyRules, Config};
use quorate_core::peer::Message;
use quorate_proto::peer::PeerMessage;

use crate::world::plan::Setup;
use crate::world::plan::numbers::Release;
use crate::world::rng::{Purpose, Rng};

/// The newest rules for applying entries that a member knows. They depend on the release that it
/// runs, and so on `boot`, the number of its earlier starts.
pub(crate) fn rules_known(
    setup: &[Setup],
    machine: usize,
    config: &Config,
    boot: u64,
) -> ApplyRules {
    // Members that are added later begin with the newest release.
    let is_first = boot == 0 && config.bootstrap.iter().any(|peer| peer.id == config.member);
    let older = setup.iter().find_map(|setup| match *setup {
        Setup::OlderRelease { node, release } if is_first && node == machine as u64 => {
            Some(match Release::of(release) {
                Release::First => ApplyRules::First,
                Release::EtcdRules => ApplyRules::Etcd,
            })
        }
        _ => None,
    });
    older.unwrap_or(ApplyRules::NEWEST)
}

/// The version before the newest one.
const OLDER: &str = "3.6.0";

/// Changes the version in a member's report, if it `is_older`.
pub(crate) fn date_report(message: &mut PeerMessage, is_older: impl Fn() -> bool) {
    let Some(Message::Report(report)) = &mut message.message else { return };
    if is_older() {
        report.version = OLDER.into();
    }
}

/// Whether a member runs an older release since its start number `boot`.
pub(crate) fn reports_older(setup: &[Setup], config: &Config, boot: u64) -> bool {
    let start = (config.member.get() << 32) + boot + 1;
    let hits = |chance| Rng::new(config.seed, Purpose::Release, start).hits(chance);
    setup.iter().any(|it| matches!(it, Setup::OlderReports { chance } if hits(*chance as u32)))
}

/// Whether the release with which a member starts now supports limits for clients. Only the newest
/// release does.
pub(crate) fn knows_limits(
    setup: &[Setup],
    machine: usize,
    config: &Config,
    boot: u64,
    now: u64,
) -> bool {
    let lacks_them = |it: &Setup| match *it {
        Setup::WithoutLimits { node, from, until } => {
            node == machine as u64 && (from..until).contains(&now)
        }
        _ => false,
    };
    config.rules_known == ApplyRules::NEWEST
        && !reports_older(setup, config, boot)
        && !setup.iter().any(lacks_them)
}
