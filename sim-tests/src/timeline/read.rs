//! Reads the trace of a run into a [`PageData`].
//!
//! The first character of each line names its type (`io-sim/src/world/engine/describe.rs`). A
//! message has one line when it is sent and one when it arrives, with equal text; an arrival
//! belongs to the oldest message that has not arrived.

use std::collections::{BTreeMap, VecDeque};

use quorate_io_sim::world::trace::Line;

use super::{Arrow, Lane, PageData, Write};

/// The picture so far, and what is needed to complete it.
#[derive(Default)]
struct Reader {
    picture: PageData,
    /// Current member ID of each machine.
    ids: BTreeMap<usize, u64>,
    /// Messages that have not arrived, by sender, receiver and text.
    under_way: BTreeMap<(u64, u64, String), VecDeque<usize>>,
    /// Local time of each machine at the start of the run, in microseconds.
    clocks: BTreeMap<usize, i64>,
}

/// Reads the lines of members, and when the faults ended. All else is left empty.
pub(super) fn read(lines: &[Line]) -> PageData {
    let mut reader = Reader::default();
    for line in lines {
        let at = line.at / 1_000;
        match line.node {
            Some(node) => reader.take_member_line(at, node, &line.text),
            None if line.text == "! heal" => reader.picture.healed = Some(at),
            None => {}
        }
    }
    reader.picture
}

impl Reader {
    fn machine(&mut self, node: usize) -> &mut Lane {
        let machines = &mut self.picture.machines;
        if machines.len() <= node {
            machines.resize_with(node + 1, Lane::default);
        }
        &mut machines[node]
    }

    fn take_member_line(&mut self, at: u64, node: usize, text: &str) {
        let words: Vec<&str> = text.split(' ').collect();
        match words.as_slice() {
            ["=", "start", "as", id] => self.start(at, node, parse_id(id).unwrap_or(0)),
            ["=", "clock", local, ppm] => self.set_clock(at, node, local, ppm),
            ["=", "stop", why @ ..] => self.stop(at, node, why.join(" ")),
            [">role", term, "led", "by", leader] => {
                let leader = parse_id(leader);
                let is_leader = leader.is_some() && leader.as_ref() == self.ids.get(&node);
                let leader = leader.map(|id| format!("{id:x}"));
                let term = number(term.trim_start_matches('t'));
                self.machine(node).roles.push((at, term, leader, is_leader));
            }
            [">commit-index", index] => self.machine(node).committed.push((at, number(index))),
            [">applied", index, ..] => self.machine(node).applied.push((at, number(index))),
            [kind @ (">sync" | ">write"), number, what @ ..] => {
                let what = format!("batch {number}: {}", what.join(" "));
                let is_synced = *kind == ">sync";
                self.machine(node).writes.push(Write {
                    from: at,
                    to: None,
                    what,
                    is_synced,
                    is_lost: false,
                });
            }
            ["<persisted", number] => self.persist(at, node, number),
            [peer, what @ ..] if !what.is_empty() => self.take_message(at, node, peer, what),
            _ => {}
        }
    }

    fn start(&mut self, at: u64, node: usize, id: u64) {
        self.ids.insert(node, id);
        let machine = self.machine(node);
        machine.lives.push((at, None));
        let id = format!("{id:x}");
        if machine.names.last().is_none_or(|(_, name)| *name != id) {
            machine.names.push((at, id));
        }
    }

    /// Also ends the member's pending writes.
    fn stop(&mut self, at: u64, node: usize, why: String) {
        let machine = self.machine(node);
        machine.lives.push((at, Some(why)));
        for write in machine.writes.iter_mut().rev().take_while(|it| it.to.is_none()) {
            write.to = Some(at);
            write.is_lost = true;
        }
    }

    /// `local` is the member's local time in nanoseconds.
    fn set_clock(&mut self, at: u64, node: usize, local: &str, ppm: &str) {
        let (Ok(local), Ok(ppm)) = (local.parse::<i64>(), ppm.parse()) else { return };
        let ahead = local / 1_000 - at as i64;
        let base = *self.clocks.entry(node).or_insert(ahead);
        self.machine(node).clock.push((at, ahead - base, ppm));
    }

    /// Marks this batch and all earlier ones as written.
    fn persist(&mut self, at: u64, node: usize, number: &str) {
        let writes = &mut self.machine(node).writes;
        let name = format!("batch {number}: ");
        let last = writes.iter().rposition(|write| write.what.starts_with(&name));
        let written = writes[..last.map_or(0, |place| place + 1)].iter_mut().rev();
        for write in written.take_while(|write| write.to.is_none()) {
            write.to = Some(at);
        }
    }

    /// `>2 MsgVote ..` is sent to member 2, `<1 MsgVote ..` arrives from member 1.
    fn take_message(&mut self, at: u64, node: usize, peer: &str, what: &[&str]) {
        let Some(own) = self.ids.get(&node).copied() else { return };
        let (sign, id) = peer.split_at(1);
        let Some(other) = parse_id(id) else { return };
        let what = what.join(" ");
        match sign {
            ">" => {
                let place = self.picture.arrows.len();
                let waiting = self.under_way.entry((own, other, what.clone())).or_default();
                waiting.push_back(place);
                let to = self.ids.iter().find(|(_, id)| **id == other).map(|(to, _)| *to);
                let arrow = Arrow { from: node, to, sent: at, arrived: None, what };
                self.picture.arrows.push(arrow);
            }
            "<" => {
                let waiting = self.under_way.get_mut(&(other, own, what));
                let Some(place) = waiting.and_then(VecDeque::pop_front) else { return };
                let arrow = &mut self.picture.arrows[place];
                arrow.to = Some(node);
                arrow.arrived = Some(at);
            }
            _ => {}
        }
    }
}

fn parse_id(word: &str) -> Option<u64> {
    u64::from_str_radix(word, 16).ok()
}

fn number(word: &str) -> u64 {
    word.parse().unwrap_or(0)
}
