//! Builds the simulator with the planted bugs, and looks for the first seed that finds each.
//!
//! A planted bug is a branch of wrong code that a process can turn on. A seed *hits* a bug if its
//! run, with all bugs off, reaches that branch. A bug changes nothing in the runs of other seeds,
//! so those are skipped. A seed *finds* a bug if its run fails with the bug on.

use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::{BUGS, Bug, Checkout};

/// Default limit of seeds per bug.
pub const SEEDS_MAX: u64 = 3_000;

/// Limit of runs for the shrinker.
const SHRINK_RUNS: &str = "2000";

/// Result for one bug.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Found {
    /// The first seed that failed; `None` if none did.
    pub seed: Option<u64>,
    /// All seeds below this one were run, or do not hit the bug.
    pub seeds_covered: u64,
    /// Verdict and oracle that found it, as the simulator printed them; empty if none did.
    pub signature: String,
    /// CPU time of the runs, in hundredths of a second.
    pub cpu_centis: u64,
    /// Size of the shrunk plan, as the simulator printed it; empty if it was not shrunk.
    pub shrunk: String,
    /// CPU time of shrinking, in hundredths of a second.
    pub shrink_centis: u64,
}

/// The search for planted bugs.
#[derive(Debug)]
pub struct Hunt {
    /// Root folder of the workspace.
    pub root: PathBuf,
    /// Limit of seeds.
    pub seeds_max: u64,
    /// Number of seeds in the first round, and in each later one. A round tries its seeds on every
    /// bug that is not found yet.
    pub first_seeds: usize,
    /// Number of seeds to run in parallel.
    pub jobs: u64,
    /// Whether failures are shrunk.
    pub shrinks: bool,
}

impl Hunt {
    /// Looks for the named bugs, or all if none is named, and calls `on_found` for each. Saves the
    /// small schedules in `sim-tests/regressions/planted`, and renews `docs/planted-bugs.md`.
    pub fn run(&self, names: &[String], on_found: &mut dyn FnMut(&Bug, &Found)) -> io::Result<()> {
        let chosen = choose(names)?;
        let checkout = Checkout::open(&self.root)?;
        // The page lists the bugs' files and needs no result of the search. Written first, it is up
        // to date even if the build fails or the search is interrupted.
        checkout.write_page()?;
        let binary = checkout.build()?;
        // A later run of the same build uses this file again.
        let hits = format!("hits-{:016x}.txt", hash(&std::fs::read(&binary)?));
        let hits = checkout.target().join(hits);
        let search = Search { hunt: self, binary: &binary, hits: &hits };
        let mut hunted: Vec<_> = chosen.into_iter().map(|bug| (bug, Found::default())).collect();
        let mut until: u64 = 0;
        while !hunted.is_empty() {
            until = until.saturating_add(self.first_seeds.max(1) as u64).min(self.seeds_max);
            self.list_hits(&binary, &hits, until)?;
            for (bug, mut found) in std::mem::take(&mut hunted) {
                search.extend(bug, &mut found, until)?;
                // A bug is out of reach if its file says why the simulator does not find it. Such a
                // bug gets only one round, unless it was asked for by name.
                let is_excused = names.is_empty() && bug.is_out_of_reach();
                if found.seed.is_some() || until == self.seeds_max || is_excused {
                    on_found(bug, &found);
                } else {
                    hunted.push((bug, found));
                }
            }
        }
        Ok(())
    }

    /// Adds the hits of the seeds below `until` to a file, as far as it lacks them.
    fn list_hits(&self, binary: &Path, path: &Path, until: u64) -> io::Result<()> {
        let start = |shard: u64| {
            let seeds = until.to_string();
            let shard = format!("{shard}/{}", self.jobs);
            let mut command = Command::new(binary);
            command.arg("hits").arg(path).args(["--seeds", &seeds, "--shard", &shard]);
            command.stdin(Stdio::null()).spawn()
        };
        let shards: Vec<_> = (0..self.jobs).map(start).collect::<io::Result<_>>()?;
        for mut shard in shards {
            if !shard.wait()?.success() {
                return Err(io::Error::other("cannot list the seeds that hit each bug"));
            }
        }
        Ok(())
    }
}

/// The planted build, and its file of hits.
struct Search<'a> {
    hunt: &'a Hunt,
    binary: &'a Path,
    hits: &'a Path,
}

impl Search<'_> {
    /// Runs the remaining seeds below `until` that hit the bug, and shrinks the first that fails.
    fn extend(&self, bug: &Bug, found: &mut Found, until: u64) -> io::Result<()> {
        let hits = self.hits.to_string_lossy();
        let [from, end, jobs] = [found.seeds_covered, until, self.hunt.jobs].map(|n| n.to_string());
        let words = ["search", bug.name, &hits, &from, &end, "--jobs", &jobs];
        let (said, cpu_centis) = run_with(self.binary, bug, &words)?;
        found.cpu_centis += cpu_centis;
        found.seeds_covered = until;
        let Some((seed, signature)) = parse_failure(&said) else { return Ok(()) };
        found.seed = Some(seed);
        found.signature = signature;
        let folder = self.hunt.root.join("sim-tests/regressions/planted");
        if self.hunt.shrinks && !self.has_current_schedule(bug, &folder)? {
            let seed = seed.to_string();
            let folder = folder.to_string_lossy();
            let words =
                ["shrink", &seed, "--runs", SHRINK_RUNS, "--folder", &folder, "--name", bug.name];
            let (said, shrink_centis) = run_with(self.binary, bug, &words)?;
            found.shrunk = parse_sizes(&said);
            found.shrink_centis = shrink_centis;
        }
        Ok(())
    }

    /// Whether the bug's saved schedule still fails with the bug turned on. That the schedule
    /// passes with the bug off is checked by the test of regressions.
    fn has_current_schedule(&self, bug: &Bug, folder: &Path) -> io::Result<bool> {
        let path = folder.join(format!("{}.schedule", bug.name));
        if !path.exists() {
            return Ok(false);
        }
        let words = ["replay", "--once", "--schedule", &path.to_string_lossy()];
        let (said, _) = run_with(self.binary, bug, &words)?;
        Ok(said.lines().any(|line| line.starts_with("seed ") && line.contains(", at ")))
    }
}

/// The hash of a file's content (FNV-1a).
fn hash(bytes: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, step)
}

/// Runs the simulator with `bug` turned on. Returns its output and CPU time.
fn run_with(binary: &Path, bug: &Bug, words: &[&str]) -> io::Result<(String, u64)> {
    let before = cpu_centis_of_children()?;
    let mut command = Command::new(binary);
    command.args(["--planted", bug.name]).args(words);
    let output = command.stdin(Stdio::null()).stderr(Stdio::inherit()).output()?;
    let cpu_centis = cpu_centis_of_children()?.saturating_sub(before);
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    // A failure exit code is expected if the output names a failed seed.
    if !output.status.success() && parse_failure(&said).is_none() {
        return Err(io::Error::other(format!(
            "{}: the simulator stopped without a result",
            bug.name
        )));
    }
    Ok((said, cpu_centis))
}

fn choose(names: &[String]) -> io::Result<Vec<&'static Bug>> {
    if names.is_empty() {
        return Ok(BUGS.iter().collect());
    }
    names.iter().map(|name| Bug::named(name)).collect()
}

/// Reads the failed seed, and its verdict and oracle, from the output: `seed 7: Correctness, raft,
/// at ...`.
fn parse_failure(said: &str) -> Option<(u64, String)> {
    let (seed, what) =
        said.lines().find_map(|line| line.strip_prefix("seed ")?.split_once(": "))?;
    let signature: Vec<&str> = what.splitn(3, ", ").take(2).collect();
    Some((seed.parse().ok()?, signature.join(", ")))
}

/// Reads the size of the shrunk plan from the output: `after 1 fault, 2 calls, ..`.
fn parse_sizes(said: &str) -> String {
    let after = said.lines().find_map(|line| line.strip_prefix("after"));
    after.unwrap_or_default().trim().to_owned()
}

/// CPU time of all finished child processes, in hundredths of a second.
fn cpu_centis_of_children() -> io::Result<u64> {
    let stat = std::fs::read_to_string("/proc/self/stat")?;
    parse_children(&stat).ok_or_else(|| io::Error::other("cannot parse /proc/self/stat"))
}

/// Reads fields 16 and 17, `cutime` and `cstime`. Counting starts after the last parenthesis,
/// because the process name may contain anything.
fn parse_children(stat: &str) -> Option<u64> {
    let (_, fields) = stat.rsplit_once(')')?;
    let mut fields = fields.split_ascii_whitespace().skip(13);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some(user + system)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_is_parsed_whatever_the_process_name() {
        let stat = "7 (a) b) S 1 2 3 4 5 6 7 8 9 10 11 12 130 20 15 0\n";
        assert_eq!(parse_children(stat), Some(150));
        assert_eq!(parse_children("nothing"), None);
        assert!(cpu_centis_of_children().is_ok());
    }

    #[test]
    fn bugs_are_chosen_by_name() {
        assert_eq!(choose(&[]).unwrap().len(), BUGS.len());
        let name = "torn-tail-accepted".to_owned();
        assert_eq!(choose(&[name]).unwrap()[0].name, "torn-tail-accepted");
        let unknown = choose(&["nothing".to_owned()]).unwrap_err();
        assert_eq!(unknown.to_string(), "no planted bug is called nothing");
    }

    #[test]
    fn failure_and_size_are_parsed_from_output() {
        let said = "seeds   8\nseed 7: Liveness, raft, at 19.9s: x, y\nquorate-sim replay 7\n";
        assert_eq!(parse_failure(said), Some((7, "Liveness, raft".to_owned())));
        assert_eq!(parse_failure("seeds   8\n"), None);
        assert_eq!(parse_sizes("before  9 faults\nafter   1 fault, 2 s\n"), "1 fault, 2 s");
    }
}
