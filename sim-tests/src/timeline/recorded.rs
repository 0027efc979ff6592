//! Draws a part of a real member's recording.

use quorate_io_sim::world::observe::{Observation, Observer as _};

use super::{EventLog, Machine, Picture, Summary, last_events};
use crate::recorded::{Excerpt, Verdict};

impl Verdict {
    /// Summarizes the failure, if there is one.
    #[must_use]
    pub fn summary(&self) -> Option<Summary> {
        Some(Summary::new(None, &events(&self.excerpt), self.failure.as_ref()?, 0))
    }

    /// Returns the HTML page of the excerpt. It ends with the event that an oracle objects to.
    #[must_use]
    pub fn draw(&self, title: String) -> String {
        let summary = self.summary();
        let last = self.excerpt.observations.back().map_or(0, |(at, _)| at.0 / 1_000);
        let end = summary.as_ref().and_then(Summary::target_end).unwrap_or(last);
        let mut events = events(&self.excerpt).events;
        events.retain(|event| event.at <= end);
        let events = last_events(events);
        let begin = events.first().map_or(0, |event| event.at);
        let objection = self.failure.as_ref().map(|failure| failure.text.clone());
        let machines = vec![machine(&self.excerpt, begin, end)];
        Picture { title, begin, end, objection, summary, machines, events, ..Picture::default() }
            .page()
    }
}

fn events(excerpt: &Excerpt) -> EventLog {
    let mut log = EventLog::of_one_member();
    for (at, seen) in &excerpt.observations {
        // A log objects to nothing.
        let _ = log.observe(*at, seen);
    }
    log
}

/// The member's roles and indexes between two times.
fn machine(excerpt: &Excerpt, begin: u64, end: u64) -> Machine {
    let names = vec![(begin, excerpt.member.to_string())];
    let mut machine = Machine { names, ..Machine::default() };
    let before = excerpt.role_before.iter().map(|seen| (0, seen));
    let all = before.chain(excerpt.observations.iter().map(|(at, seen)| (at.0 / 1_000, seen)));
    for (at, seen) in all.take_while(|(at, _)| *at <= end) {
        match seen {
            Observation::Role { role, .. } => {
                let leader = role.leader.map(|id| id.to_string());
                machine.roles.push((at, role.term.get(), leader, role.is_leader));
            }
            _ if at < begin => {}
            Observation::CommitIndex { index, .. } => machine.committed.push((at, index.get())),
            Observation::Applied { index, .. } => machine.applied.push((at, index.get())),
            _ => {}
        }
    }
    machine
}
