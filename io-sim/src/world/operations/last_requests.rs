//! Requests of an operator after the [rest](crate::world::checks::rest): all must be answered.
//!
//! A membership change, and two compactions at the same time, whose answers wait until the history
//! is removed from the disk. A cluster that serves clients may still have stopped to do such work.

use quorate_core::Request;
use quorate_core::error::Refusal;
use quorate_proto::etcdserverpb as pb;

use crate::world::client::CallPurpose;
use crate::world::driver::World;
use crate::world::factory::Factory;
use crate::world::observe::{Observer, Operation, Outcome};

/// What an operator wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestKind {
    /// Another peer URL for the leader.
    Update,
    /// A physical compaction to this revision.
    Compact(i64),
}

/// A request, until it is answered.
#[derive(Debug)]
pub(crate) struct LastRequest {
    wanted: RequestKind,
    is_under_way: bool,
    is_answered: bool,
}

impl<F: Factory, O: Observer> World<F, O> {
    /// Makes the requests that are not under way. Returns an error until all are answered.
    pub(crate) fn finish_last_requests(&mut self) -> Result<(), String> {
        if self.awaits_rest() {
            return Ok(());
        }
        let Some(leader) = self.leader() else { return Err(String::from("there is no leader")) };
        if self.last_requests.is_empty() {
            let view = self.nodes[leader].view.as_ref();
            let newest = view.map_or(0, |view| view.kv().revision().get());
            let all = [
                RequestKind::Update,
                RequestKind::Compact(newest - 1),
                RequestKind::Compact(newest),
            ];
            let new = |wanted| LastRequest { wanted, is_under_way: false, is_answered: false };
            self.last_requests.extend(all.map(new));
            self.compaction_grace.awaited = None;
        }
        for number in 0..self.last_requests.len() {
            let last = &mut self.last_requests[number];
            if last.is_answered || std::mem::replace(&mut last.is_under_way, true) {
                continue;
            }
            let wanted = last.wanted;
            let call = self.next_call();
            let request = match wanted {
                RequestKind::Compact(revision) => {
                    Request::Compact(pb::CompactionRequest { revision, physical: true })
                }
                RequestKind::Update => self.update_of(leader, call),
            };
            let client = self.clients.operator_number();
            self.call(client, leader, CallPurpose::Last(number), Operation::Request(request));
        }
        match self.last_requests.iter().find(|last| !last.is_answered) {
            Some(last) => Err(format!("the operator gets no answer: {:?}", last.wanted)),
            None => Ok(()),
        }
    }

    /// Gives a machine another peer URL, and returns the request that tells the cluster.
    pub(crate) fn update_of(&mut self, node: usize, call: u64) -> Request {
        let id = self.nodes[node].id().get();
        let urls = &mut self.nodes[node].host.urls;
        // The autopilot would take another URL back.
        if self.join.is_none() {
            urls.push(format!("http://last-{call}:2380"));
        }
        let peer_ur_ls = urls.last().cloned().into_iter().collect();
        Request::MemberUpdate(pb::MemberUpdateRequest { id, peer_ur_ls })
    }

    pub(crate) fn last_request_concluded(&mut self, number: usize, outcome: &Outcome) {
        let last = &mut self.last_requests[number];
        last.is_under_way = false;
        // Somebody else may have compacted more, and some state machines for tests only put.
        last.is_answered |= matches!(
            outcome,
            Outcome::Response(_) | Outcome::Refused(Refusal::Compacted | Refusal::NotCapable)
        );
    }
}
