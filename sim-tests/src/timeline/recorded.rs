//! Draws a part of a real member's recording.

use quorate_core::ids::MemberId;
use quorate_io_sim::world::observe::{Observation, Observer as _};

use super::labels::{self, Names};
use super::{EventLog, Lane, PageData, Summary, last_events};
use crate::recorded::{Excerpt, Verdict};

impl Verdict {
    /// Summarizes the failure, if there is one.
    #[must_use]
    pub fn summary(&self) -> Option<Summary> {
        self.summary_with(&Names::new())
    }

    /// Like [`Self::summary`], with the names of members.
    #[must_use]
    pub fn summary_with(&self, names: &Names) -> Option<Summary> {
        let mut summary = Summary::new(None, &events(&self.excerpt), self.failure.as_ref()?, 0);
        summary.relabel(names);
        Some(summary)
    }

    /// Returns the HTML page of the excerpt. It ends with the event that an oracle objects to.
    #[must_use]
    pub fn draw(&self, title: String) -> String {
        self.draw_with(title, &Names::new())
    }

    /// Like [`Self::draw`], with the names of members.
    #[must_use]
    pub fn draw_with(&self, title: String, names: &Names) -> String {
        let summary = self.summary_with(names);
        let last = self.excerpt.observations.back().map_or(0, |(at, _)| at.0 / 1_000);
        let end = summary.as_ref().map_or(last, Summary::moment);
        let mut events = events(&self.excerpt).events;
        events.retain(|event| event.at <= end);
        events.iter_mut().for_each(|event| event.relabel(names));
        let events = last_events(events);
        let begin = events.first().map_or(0, |event| event.at);
        let mut objection = self.failure.as_ref().map(|failure| failure.text.clone());
        objection.iter_mut().for_each(|text| labels::relabel(text, names));
        let machines = vec![machine(&self.excerpt, names, begin, end)];
        let dated = PageData { unix_ms: Some(self.excerpt.unix_ms), ..PageData::default() };
        PageData { title, begin, end, objection, summary, machines, events, ..dated }.page()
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
fn machine(excerpt: &Excerpt, names: &Names, begin: u64, end: u64) -> Lane {
    let name = |id: MemberId| labels::member(&id.to_string(), names);
    let mut machine = Lane { names: vec![(begin, name(excerpt.member))], ..Lane::default() };
    let before = excerpt.role_before.iter().map(|seen| (0, seen));
    let all = before.chain(excerpt.observations.iter().map(|(at, seen)| (at.0 / 1_000, seen)));
    for (at, seen) in all.take_while(|(at, _)| *at <= end) {
        match seen {
            Observation::Role { role, .. } => {
                let leader = role.leader.map(name);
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
