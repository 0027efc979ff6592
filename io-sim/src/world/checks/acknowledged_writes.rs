//! The oracle `kept`: no acknowledged write is given up while a reachable machine has it, unless
//! the operator was told so and insisted.
//!
//! The other oracles follow one history from its first entry. This one knows only which entries are
//! committed, so it goes on after each recovery and restore. No exception excuses it.

use std::collections::BTreeMap;

use quorate_core::ids::{LogIndex, MemberId, Term};
use quorate_core::storage::Entry;
use quorate_proto::raftpb::MessageType;

use crate::world::driver::{MILLISECOND, World};
use crate::world::factory::Factory;
use crate::world::links::exchanges::ANSWER_MAX;
use crate::world::node::Node;
use crate::world::observe::{Observer, Sent, Verdict};
use crate::world::plan::Setup;

/// The name under which failures are reported.
pub(crate) const ORACLE: &str = "kept";
/// Time after which no machine has an older answer about a log.
pub(crate) const KNOWN_AFTER: u64 = 3 * ANSWER_MAX;
/// Time in which a replica learns what its process was shown, unless the shell reorders inputs.
const NOTICED_WITHIN: u64 = 100 * MILLISECOND;

/// The committed entries of the history that counts.
#[derive(Debug, Default)]
pub(crate) struct Commits {
    entries: BTreeMap<LogIndex, CommittedEntry>,
    /// The highest revision that any member has shown.
    pub(crate) revision_max: i64,
    /// The number of recoveries and restores so far.
    pub(crate) remedies: u64,
    raises: Vec<RevisionBump>,
}

#[derive(Debug)]
struct CommittedEntry {
    term: Term,
    /// The term in which a member first knew that the entry is committed.
    committed_in: Term,
}

/// A recovery or a restore has raised the revision, so that clients see none twice.
#[derive(Debug)]
struct RevisionBump {
    time_of_day_ms: u64,
    /// The highest revision that any member had shown until then.
    shown_before: i64,
}

/// What a machine has learned and done in elections.
#[derive(Debug, Default)]
pub(crate) struct ElectionRecord {
    shown: Vec<ReportedProgress>,
    /// When it last sent a pre-vote.
    pre_vote_at: u64,
    /// The candidate and the term of its last vote.
    vote: (MemberId, Term),
}

/// The applied index that the machine `holder` has reported to a process without a leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReportedProgress {
    holder: usize,
    /// The run of the holder's process.
    run: u64,
    applied: LogIndex,
    at: u64,
}

impl ElectionRecord {
    pub(crate) fn forget_shown(&mut self) {
        self.shown.clear();
    }
}

impl Commits {
    /// Begins a history that has only the entries up to this one.
    pub(crate) fn cut_after(&mut self, index: LogIndex) {
        self.entries.split_off(&index.next());
        // A survivor may be in an earlier term than the members that it leaves behind.
        self.entries.values_mut().for_each(|entry| entry.committed_in = entry.term);
        self.remedies += 1;
    }

    /// Notes that a machine raises the revision, from data that goes up to the revision `known`.
    ///
    /// Only the time of day puts it beyond an earlier raise that this data lacks. If its clock is
    /// behind that of the earlier one, the manual allows it to repeat the revisions since then.
    pub(crate) fn note_raise(&mut self, known: i64, time_of_day_ms: u64) {
        let is_hidden = |earlier: &&RevisionBump| {
            known <= earlier.shown_before && time_of_day_ms <= earlier.time_of_day_ms
        };
        if let Some(earlier) = self.raises.iter().find(is_hidden) {
            self.revision_max = earlier.shown_before;
        }
        self.raises.push(RevisionBump { time_of_day_ms, shown_before: self.revision_max });
    }

    /// The last committed entry that this machine has.
    pub(crate) fn last_held<F: Factory>(&self, machine: &Node<F>) -> LogIndex {
        let log = machine.disk.log.synced();
        let beginning = log.beginning();
        let entries = log.copy(&beginning).map(|log| log.entries).unwrap_or_default();
        let is_committed =
            |entry: &&Entry| self.entries.get(&entry.index).is_some_and(|it| it.term == entry.term);
        entries.iter().rfind(is_committed).map_or(beginning.index, |entry| entry.index)
    }
}

impl<F: Factory, O: Observer> World<F, O> {
    /// Whether that machine's entries count as those of the cluster.
    fn counts_for_commits(&self, node: usize) -> bool {
        self.nodes[node].serves_clients() && !self.needs_remedy
    }

    pub(crate) fn note_commits(&mut self, node: usize, entries: &[Entry]) {
        if !self.counts_for_commits(node) {
            return;
        }
        let member = self.nodes[node].id();
        let committed_in = self.nodes[node].role.term;
        // No leader has written those of the first term.
        for Entry { index, term, .. } in entries.iter().filter(|entry| entry.term > Term(1)) {
            let entry = CommittedEntry { term: *term, committed_in };
            if self.commits.entries.entry(*index).or_insert(entry).term != *term {
                let what = format!("member {member} commits a second entry {index}");
                return self.object(Verdict::Correctness, "raft", what);
            }
        }
    }

    /// The entries that a machine shows to others at this moment. An only voter may be an old copy.
    pub(crate) fn shown_by(&self, holder: usize) -> Option<ReportedProgress> {
        let machine = &self.nodes[holder];
        let facts = machine.view.as_ref().filter(|_| machine.serves_clients())?.facts();
        let run = machine.host.run;
        let applied = facts.applied;
        let at = self.now();
        (facts.voters().count() > 1).then_some(ReportedProgress { holder, run, applied, at })
    }

    pub(crate) fn note_shown(&mut self, node: usize, shown: Option<ReportedProgress>) {
        let at = self.now();
        let machine = &mut self.nodes[node];
        let (Some(shown), Some(view)) = (shown, &machine.view) else { return };
        let earlier = &mut machine.host.elections.shown;
        let is_news = earlier.iter().all(|it| it.run != shown.run || it.applied < shown.applied);
        if is_news && machine.role.leader.is_none() && view.facts().role.leader.is_none() {
            earlier.push(ReportedProgress { at, ..shown });
        }
    }

    pub(crate) fn note_vote(&mut self, node: usize, sent: Sent) {
        let now = self.now();
        let elections = &mut self.nodes[node].host.elections;
        match sent.kind {
            MessageType::MsgPreVote => elections.pre_vote_at = now,
            MessageType::MsgVoteResp if !sent.reject => elections.vote = (sent.to, sent.term),
            _ => {}
        }
    }

    /// Checks that a new leader has all committed entries.
    pub(crate) fn check_election(&mut self, node: usize) {
        let leader = &self.nodes[node];
        if !leader.role.is_leader || !self.counts_for_commits(node) {
            return;
        }
        let id = leader.id();
        let term = leader.role.term;
        let held = self.commits.last_held(leader);
        let mut lacking = self.commits.entries.range(held.next()..);
        // Raft promises a leader only the entries that were committed in earlier terms.
        let lacking = lacking.find(|(_, entry)| entry.committed_in < term);
        let Some((&index, _)) = lacking.filter(|_| leader.disk.log.is_idle()) else { return };
        let what = format!("leader {id} of term {term} lacks committed entry {index}");
        match self.find_ignored_holder(node, index) {
            Some(holder) => {
                let what = format!("{what}, although member {holder} had shown it to its voters");
                self.object(Verdict::Correctness, ORACLE, what);
            }
            None => self.object(Verdict::Correctness, "raft", what),
        }
    }

    /// A running member that had shown this entry to the leader or one of its voters in time.
    fn find_ignored_holder(&self, leader: usize, index: LogIndex) -> Option<MemberId> {
        let delay = self.setup.iter().find_map(|setup| match *setup {
            Setup::Reorder { rest, .. } => Some(rest),
            _ => None,
        });
        let winner = &self.nodes[leader];
        let due =
            winner.host.elections.pre_vote_at.saturating_sub(NOTICED_WITHIN + delay.unwrap_or(0));
        let has_voted =
            |voter: &&Node<F>| voter.host.elections.vote == (winner.id(), winner.role.term);
        let voters = self.nodes.iter().filter(has_voted).chain([winner]);
        let mut shown = voters.flat_map(|voter| &voter.host.elections.shown);
        let ignored = shown.find(|shown| {
            let holder = &self.nodes[shown.holder];
            shown.at < due
                && shown.applied >= index
                && holder.host.run == shown.run
                // After `limit-emptied`, the leader may have founded another cluster.
                && holder.config.cluster == winner.config.cluster
                && self.member_list.contains(holder.id())
                && self.commits.last_held(holder) >= index
        });
        ignored.map(|shown| self.nodes[shown.holder].id())
    }

    /// Checks that no machine which answers this member has a committed entry that it lacks.
    pub(crate) fn check_survivor(&mut self, node: usize) {
        let is_known = |machine: &Node<F>| {
            machine.disk.log.is_idle() && machine.log_changed_at + KNOWN_AFTER <= self.now()
        };
        let survivor = &self.nodes[node];
        let held = self.commits.last_held(survivor);
        let holder = (0..self.nodes.len()).find(|other| {
            let machine = &self.nodes[*other];
            self.has_long_dialed(node, *other)
                && machine.serves_clients()
                && self.knows_profiles(*other)
                && is_known(machine)
                && self.commits.last_held(machine) > held
        });
        if let Some(holder) = holder.filter(|_| is_known(survivor) && !self.needs_remedy) {
            let id = survivor.id();
            let holder = self.nodes[holder].id();
            let index = held.next();
            let what = format!(
                "member {id} is recovered without entry {index}, which member {holder} has"
            );
            self.object(Verdict::Correctness, ORACLE, what);
        }
    }

    /// Checks that a recovery or a restore goes on beyond each revision that a client has seen.
    pub(crate) fn check_raised(&mut self, revision: i64) {
        let shown = self.commits.revision_max;
        if revision <= shown && !self.needs_remedy {
            let what =
                format!("the cluster goes on from revision {revision}, but has shown {shown}");
            self.object(Verdict::Correctness, ORACLE, what);
        }
    }
}
