//! Checks restores to a point in time. A time selects the state that a leader had when its clock
//! showed that time.
//!
//! | Result | Is right if |
//! |---|---|
//! | a state | a leader had it then, and no healthy leader had another |
//! | an uncertain state | a segment was lost or merged, and the warning has a leader's state |
//! | a state with a warning | it has all that a leader had at the named time, a moment before |
//! | several states | the time has occurred several times |
//! | a refusal | no leader was healthy then, or the state of one is not in the bucket |
//!
//! A stretch is the simulator's record of what one leader had applied at each time of its clock. In
//! the backup, a segment is an object with the changes of consecutive entries, a span is a full
//! copy and the segments that follow it without a gap, and a heartbeat is an object by which a
//! leader confirms that the backup is complete up to a time.

use std::ops::RangeInclusive;

use quorate_core::backup::{HEARTBEAT_GRACE_MS, History, Inventory, Name, NotFound, Point, Wanted};
use quorate_core::rng::sample;
use quorate_io_sim::world::bucket::Objects;
use quorate_io_sim::world::restores::{Restored, restore};
use quorate_io_sim::world::times::Stretch;

use super::{LoadedTimeline, end, load};

/// The number of times that are looked up in a run.
const SAMPLES: u64 = 24;
/// The number of these times whose state is also restored, to compare its rows.
const RESTORED_MAX: usize = 1;
/// A leader that stays healthy for this long after a time has confirmed that time in the backup.
const VOUCHED_AFTER_MS: u64 = 10_000;

/// A moment at which a leader's clock showed the time.
#[derive(Debug)]
struct Moment {
    /// The indexes that the leader may have had applied at that moment.
    entries: RangeInclusive<u64>,
    /// The revision after the last of these entries, if a span covers them and the entry that
    /// follows them, if there is one.
    revision: Option<i64>,
    is_healthy: bool,
}

impl Moment {
    /// Whether a restore must find the state of this moment.
    const fn must_be_found(&self) -> bool {
        self.is_healthy && self.revision.is_some()
    }
}

/// The state that was found and, if it comes with a warning, the time up to which the backup is
/// known to be complete.
type Answer = Result<(Point, Option<u64>), NotFound>;

/// Looks times up in the final bucket, and returns some of the states.
pub(super) fn check(
    objects: &Objects,
    id: u64,
    stretches: &[Stretch],
    is_harmed: bool,
) -> Result<Vec<Restored>, String> {
    let bucket = objects.reader();
    let timelines = load(objects)?;
    let inventory = Inventory::load(&bucket).map_err(|fault| fault.to_string())?;
    let stretches: Vec<&Stretch> = stretches.iter().filter(|it| it.timeline == id).collect();
    let mut restored = Vec::new();
    for number in (0..SAMPLES).filter(|_| !stretches.is_empty()) {
        let draw = |purpose, bound: usize| sample(id, purpose, 0, number) as usize % bound;
        let steps = &stretches[draw(0, stretches.len())].applied;
        // Mistakes are likely at the ends of a stretch.
        let near = [0, steps.len() - 1, draw(1, steps.len()), draw(1, steps.len())][draw(2, 4)];
        let distance = [1, 1_000, 7_000][draw(3, 3)];
        let time_ms = steps[near].0 + draw(4, 2 * distance + 1) as u64 - distance as u64;
        let wanted = Wanted::Time(time_ms);
        let chosen = inventory.choose_for(id, wanted);
        let loaded = timelines.iter().find(|it| it.timeline.id == id && chosen == Ok(it.timeline));
        let loaded = loaded.ok_or_else(|| format!("the cluster's timeline is not {chosen:?}"))?;
        let answer = loaded.find(objects, wanted);
        let moments = moments(objects, loaded, &stretches, time_ms, is_harmed);
        let found = loaded.contents.find(&bucket, &loaded.catalog, wanted);
        let uncertain_between = found.ok().and_then(|found| found.uncertain_between);
        let is_accepted = is_right(&answer, &moments, &stretches, time_ms)
            || uncertain_between.is_some_and(|ends| is_rightly_uncertain(ends, &moments));
        if !is_accepted || loaded.is_stale(&answer, time_ms) {
            return Err(format!("time {time_ms} gives {answer:?}, but leaders had {moments:?}"));
        }
        // A restore also counts the states in damaged objects that it need not read.
        if answer.is_ok() && moments.len() < 2 && restored.len() < RESTORED_MAX {
            match restore(&bucket, &loaded.contents, wanted, History::Kept) {
                Ok(state) => restored.push(state),
                // Such an object can also end a period earlier, or lead to a later leader's copy.
                Err(NotFound::Unknown(..) | NotFound::Uncovered)
                    if is_harmed && !moments.iter().any(Moment::must_be_found) => {}
                Err(why) => return Err(format!("the restore of {wanted:?} fails: {why:?}")),
            }
        }
    }
    Ok(restored)
}

impl LoadedTimeline {
    /// Whether a time long after a heartbeat gets a state with a warning instead of a refusal.
    /// States from before the first heartbeat are exempt: they look like those of an earlier
    /// release, for which the warning is correct.
    fn is_stale(&self, answer: &Answer, time_ms: u64) -> bool {
        let Ok((point, Some(until))) = answer else { return false };
        let first = self.contents.heartbeats.first().map(|it| it.first.position);
        first.is_some_and(|first| first <= point.position) && until + HEARTBEAT_GRACE_MS < time_ms
    }

    /// Whether a span has `entry` only in a later leader's segment, because the other segments do
    /// not reach that entry. They were lost with a disk, or were merged with those of a leader
    /// without a heartbeat.
    fn has_only_later_copy(&self, stretch: &Stretch, entry: u64) -> bool {
        let entries =
            |name: &Name| name.after().map(|after| after.index + 1..=name.last.position.index);
        let has = |name: &Name, index| entries(name).is_some_and(|it| it.contains(&index));
        let own_last = stretch.applied.last().map_or(0, |(_, index)| *index);
        let used = self.spans().flat_map(|span| &span.segments).map(|segment| segment.name);
        let mut copies = used.filter(|name| has(name, entry) && name.index() > own_last);
        copies.any(|copy| {
            let others = || self.contents.objects.iter().filter(|other| other.name != copy);
            let mut way = entries(&copy).into_iter().flatten().take_while(|index| *index <= entry);
            way.any(|index| !others().any(|other| has(&other.name, index)))
        })
    }

    fn find(&self, objects: &Objects, wanted: Wanted) -> Answer {
        let bucket = objects.reader();
        let found = self.contents.find(&bucket, &self.catalog, wanted)?;
        Ok((found.route.changes(&bucket, &mut |_, _| {})?, found.known_until_ms))
    }
}

fn moments(
    objects: &Objects,
    loaded: &LoadedTimeline,
    stretches: &[&Stretch],
    time_ms: u64,
    is_harmed: bool,
) -> Vec<Moment> {
    let newest = loaded.spans().map(end).max().unwrap_or(0);
    let moment = |(number, stretch): (usize, &&Stretch)| {
        let entries = stretch.applied_at(time_ms)?;
        let first = *entries.start();
        let next = newest.min(entries.end() + 1);
        let is_covered =
            loaded.spans().any(|it| it.first().position.index <= first && next <= end(it));
        // After a loss, the span may have only the next leader's copy, which has other times.
        let is_taken_over = |later: &&Stretch| later.applied[0].1 < next;
        let may_lack_own = is_harmed || loaded.has_only_later_copy(stretch, next);
        let is_covered =
            is_covered && !(may_lack_own && stretches[number + 1..].iter().any(is_taken_over));
        let found = is_covered.then(|| loaded.find(objects, Wanted::Entry(*entries.end())));
        let revision = found.and_then(Result::ok).map(|(point, _)| point.revision);
        let is_healthy = |it: &RangeInclusive<u64>| {
            it.contains(&time_ms) && it.contains(&(time_ms + VOUCHED_AFTER_MS))
        };
        Some(Moment { entries, revision, is_healthy: stretch.healthy.iter().any(is_healthy) })
    };
    stretches.iter().enumerate().filter_map(moment).collect()
}

/// Whether the bucket lacks the times of a leader that had a state between `first` and `last`, and
/// no other leader has confirmed the time.
fn is_rightly_uncertain((first, last): (Point, Point), moments: &[Moment]) -> bool {
    let is_named = |moment: &Moment| {
        first.position.index <= *moment.entries.end()
            && *moment.entries.start() <= last.position.index
    };
    let mut lacking = moments.iter().filter(|moment| moment.revision.is_none());
    lacking.any(is_named) && !moments.iter().any(Moment::must_be_found)
}

fn is_right(answer: &Answer, moments: &[Moment], stretches: &[&Stretch], time_ms: u64) -> bool {
    let mut required = moments.iter().filter(|it| it.must_be_found());
    match answer {
        Ok((point, None)) => {
            let index = point.position.index;
            let had_it = |it: &Moment| it.entries.contains(&index);
            moments.iter().any(had_it)
                && required.all(|it| had_it(it) || it.revision == Some(point.revision))
        }
        Ok((point, Some(until))) => {
            let mut then = stretches.iter().filter_map(|it| it.applied_at(*until));
            let mut steps = stretches.iter().flat_map(|it| &it.applied);
            required.next().is_none()
                && *until < time_ms
                && steps.any(|(ms, index)| *ms <= time_ms && *index >= point.position.index)
                && then.any(|entries| *entries.start() <= point.position.index)
        }
        Err(NotFound::Ambiguous(_)) => moments.len() > 1,
        Err(NotFound::Unknown(..)) => required.next().is_none(),
        Err(NotFound::Uncovered) => {
            // A time with two states must be refused anyway. The bucket may have the last changes
            // of a failing leader only from the next one, so it cannot name both.
            let is_unnamed = |it: &Moment, required: &Moment| {
                it.revision.is_none() || (!it.is_healthy && it.revision != required.revision)
            };
            required.next().is_none_or(|required| moments.iter().any(|it| is_unnamed(it, required)))
        }
        Err(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::backup::Position;

    use super::*;

    #[test]
    fn older_state_hidden_ambiguity_and_needless_refusal_are_found() {
        let moment = |index| Moment {
            entries: index..=index,
            revision: Some(index.cast_signed()),
            is_healthy: true,
        };
        let point = Point { position: Position { index: 5, digest: 0 }, revision: 5, time_ms: 0 };
        let found = Ok((point, None));
        let several = Err(NotFound::Ambiguous(Vec::new()));
        for (answer, entries, expected) in [
            (&found, &[5][..], true),
            (&found, &[6], false),
            (&found, &[], false),
            (&found, &[5, 6], false),
            (&found, &[4, 6], false),
            (&several, &[5, 6], true),
            (&several, &[5], false),
            (&Err(NotFound::Uncovered), &[], true),
            (&Err(NotFound::Uncovered), &[5], false),
        ] {
            let moments: Vec<_> = entries.iter().copied().map(moment).collect();
            assert_eq!(is_right(answer, &moments, &[], 0), expected, "{answer:?} {entries:?}");
        }
        let failing = |index| Moment { is_healthy: false, ..moment(index) };
        let refused = Err(NotFound::Uncovered);
        assert!(is_right(&refused, &[failing(4), moment(6)], &[], 0));
        assert!(!is_right(&refused, &[failing(6), moment(6)], &[], 0));
        assert!(!is_right(&refused, &[moment(4), moment(6)], &[], 0));
        let lost = |index| Moment { revision: None, ..moment(index) };
        let ends = (point, Point { position: Position { index: 6, digest: 0 }, ..point });
        assert!(is_rightly_uncertain(ends, &[lost(4), lost(6)]));
        assert!(!is_rightly_uncertain(ends, &[lost(4), lost(7)]));
        assert!(!is_rightly_uncertain(ends, &[lost(6), moment(7)]));
        assert!(!is_rightly_uncertain(ends, &[lost(4), failing(6)]));
        assert!(is_rightly_uncertain(ends, &[lost(6), failing(7)]));
        assert!(!is_right(&found, &[lost(4), lost(6)], &[], 0));
        assert!(!is_right(&found, &[lost(6), lost(7)], &[], 0));
    }
}
