//! Compares what production can send to a member with what simulated clusters really sent.
//!
//! ```text
//!   variants of the inputs        came in some seed    or has a reason in `reasons.rs`
//!   fields of all messages     <= ---------------------------------------------------
//!   64-bit numbers of clients     also below zero and near the end of their range
//!   settings                      had at least two values
//! ```
//!
//! The lists follow from the types and from the messages' descriptors, so that a new input, field
//! or setting is missing here until the simulator sends or varies it.

use std::cell::RefCell;
use std::collections::BTreeSet;

use quorate_io_sim::world::member_config::backup_settings;
use quorate_io_sim::world::{Schedule, Wanted};

mod fields;
mod listener;
mod reasons;
mod settings;

use fields::Fields;
use listener::{Listener, NAMES};
use reasons::REASONS;
use settings::Settings;

/// The result of a comparison, sorted by name.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Gaps {
    /// What never came or never varied, without a reason.
    pub missing: Vec<String>,
    /// What came although there is a reason why it should not.
    pub outdated: Vec<&'static str>,
}

/// Runs these seeds once each, and compares what came with what can come.
pub fn survey(seeds: std::ops::Range<u64>, nodes: u64, seconds: u64) -> Gaps {
    let fields = Fields::new();
    let seen = RefCell::<BTreeSet<_>>::default();
    let settings = RefCell::new(Settings::new());
    for seed in seeds {
        let schedule = Schedule::draw(seed, Some(nodes), Some(seconds));
        backup_settings(&schedule.setup).inspect(|it| settings.borrow_mut().note_backup(it));
        let listener = Listener { fields: &fields, seen: &seen, settings: &settings };
        schedule.run(listener, (), Wanted::default());
    }
    let mut seen = seen.into_inner();
    let settings = settings.into_inner();
    seen.extend(settings.varied());
    let inputs = NAMES.concat().into_iter().map(String::from);
    compare(&inputs.chain(fields.names()).chain(settings.names()).collect(), &seen, REASONS)
}

fn compare(
    all: &BTreeSet<String>,
    seen: &BTreeSet<String>,
    reasons: &[(&'static str, &str)],
) -> Gaps {
    let has_reason = |name: &str| reasons.iter().any(|(what, _)| is_part(name, what));
    let missing = all.difference(seen).filter(|name| !has_reason(name)).cloned().collect();
    let is_outdated = |what: &&str| {
        let mut explained = all.iter().filter(|name| is_part(name, what)).peekable();
        explained.peek().is_none() || explained.all(|name| seen.contains(name))
    };
    let outdated = reasons.iter().map(|(what, _)| *what).filter(is_outdated).collect();
    Gaps { missing, outdated }
}

/// Whether `what` names this item, or its message.
fn is_part(name: &str, what: &str) -> bool {
    name.strip_prefix(what).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uncovered_inputs_need_a_reason_and_stale_reasons_fail() {
        let set = |names: &[&str]| names.iter().map(ToString::to_string).collect();
        let all = set(&["A", "B.x", "B.y", "C.x", "Cx"]);
        let seen = set(&["A", "B.x"]);
        let gaps = |reasons| compare(&all, &seen, reasons);
        let missing = |names: &[&str]| names.iter().map(ToString::to_string).collect::<Vec<_>>();
        let expected = Gaps { missing: missing(&["B.y", "C.x", "Cx"]), outdated: Vec::new() };
        assert_eq!(gaps(&[]), expected);
        let expected = Gaps { missing: missing(&["Cx"]), outdated: vec!["A", "D"] };
        assert_eq!(gaps(&[("A", ""), ("B", ""), ("C", ""), ("D", "")]), expected);
    }
}
