//! The scores of a sample, as text.

use super::sample::Mutant;
use super::score::Score;

/// Characters of a change that are shown.
const CHANGE_CHARS_MAX: usize = 90;

/// One line for each mutant. Those that the simulator has missed come last.
pub(super) fn table(mutants: &[Mutant], scores: &[Score]) -> String {
    let line = |(number, (Mutant { place, change }, score)): (usize, (&Mutant, &Score))| {
        let (order, said) = match score {
            Score::Noticed(seed, oracle) => (0, format!("noticed: seed {seed}, {oracle}")),
            Score::Reached | Score::Unchanged => (1, "reached, no run changed".to_owned()),
            Score::NotReached => (2, "not reached".to_owned()),
            Score::Unreported(seed) => (3, format!("MISSED: seed {seed} has no end")),
            Score::Missed(seed) => (3, format!("MISSED: seed {seed} changed")),
        };
        let change: String = change.chars().take(CHANGE_CHARS_MAX).collect();
        (order, format!("{number:>4}  {said:<31} {place}  {change}\n"))
    };
    let mut lines: Vec<_> = mutants.iter().zip(scores).enumerate().map(line).collect();
    lines.sort_by_key(|(order, _)| *order);
    lines.into_iter().map(|(_, line)| line).collect()
}

/// The number of mutants that got at least as far as each stage.
pub(super) fn totals(scores: &[Score], seeds: u64) -> String {
    let from = |least: Score| scores.iter().filter(|score| **score >= least).count();
    let reached = from(Score::Reached);
    let changed = from(Score::Missed(0));
    let noticed = from(Score::Noticed(0, String::new()));
    format!(
        "mutants        {}\nreached        {reached}\nchanged a run  {changed}\n\
         noticed        {noticed} within {seeds} seeds: {} % of those that changed a run\n",
        scores.len(),
        100 * noticed / changed.max(1)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_without_an_end_counts_as_changed_and_missed() {
        let noticed = Score::Noticed(0, "raft".into());
        let scores = [Score::NotReached, Score::Unchanged, Score::Unreported(4), noticed];
        assert_eq!(
            totals(&scores, 9),
            "mutants        4\nreached        3\nchanged a run  2\n\
             noticed        1 within 9 seeds: 50 % of those that changed a run\n"
        );
    }
}
