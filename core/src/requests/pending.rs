//! Proposals of this member that wait to be applied.
//!
//! ```text
//!   insert --> unsent --send--> sent in term 4 --applied--> removed
//!                ^                   |
//!                '---- lost: an entry of term 5 is applied, or it is refused or returned
//! ```
//!
//! A proposal can enter the log only during the term in which it was sent. So a member that has
//! applied an entry of a later term knows which of its proposals are lost, and proposes them anew.
//! A leader that dies costs its clients an election, not a time-out. A proposal whose caller has
//! gone is not sent any more.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use bytes::Bytes;

use crate::error::Refusal;
use crate::ids::{LeaseId, REQUEST_SUFFIX_BITS, RequestId, Term, Token};
use crate::invariants::{Timer, is_affordable};
use crate::limits::{PENDING_BYTES_MAX, PENDING_REQUESTS_MAX};
use crate::member::Config;
use crate::storage::EntryKind;
use crate::tight_limits::TightLimit;
use crate::time::{Duration, Time, Wake};

/// Who waits for the result of a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Waiter {
    /// A client.
    Client(Token),
    /// A client that wants an answer only when a compaction has removed its last record.
    Physical(Token),
    /// The core itself, to revoke an expired lease.
    Expiry(LeaseId),
    /// The renewals of a lease, whose checkpoint must be cleared first.
    Renewal(LeaseId),
    /// The core itself, to checkpoint the remaining TTL of leases.
    Checkpoint,
    /// The core itself, for a version or an alarm that a leader derives from reports.
    Decision,
    /// The core itself; proposed again later if it fails.
    Upkeep,
}

impl Waiter {
    const fn token(self) -> Option<Token> {
        match self {
            Self::Client(token) | Self::Physical(token) => Some(token),
            Self::Expiry(_)
            | Self::Renewal(_)
            | Self::Checkpoint
            | Self::Decision
            | Self::Upkeep => None,
        }
    }

    /// Whether only the leader itself may propose it: if forwarded or repeated, it could come from
    /// a deposed leader, whose leases and reports are outdated.
    fn is_leader_only(self) -> bool {
        match self {
            Self::Expiry(_) | Self::Renewal(_) | Self::Checkpoint | Self::Decision => true,
            Self::Client(_) | Self::Physical(_) | Self::Upkeep => false,
        }
    }
}

/// One proposal.
#[derive(Debug)]
struct Proposal {
    /// When this member answers with a time-out.
    deadline: Time,
    /// The earlier of that deadline and its client's own.
    fails_at: Time,
    waiter: Waiter,
    /// The term in which it was last sent; `None` while it is unsent.
    sent_in: Option<Term>,
    /// `None` if it cannot be proposed again.
    data: Option<Bytes>,
    kind: EntryKind,
}

/// A proposal on its way to the replica.
#[derive(Debug)]
pub(crate) struct Sending {
    pub(crate) id: RequestId,
    pub(crate) data: Bytes,
    pub(crate) kind: EntryKind,
    pub(crate) may_forward: bool,
    pub(crate) fails_at: Time,
}

/// Proposals that wait to be applied. IDs rise and all timeouts are equally long, so the first
/// is the next to time out.
#[derive(Debug)]
pub(crate) struct Pending {
    waiting: BTreeMap<RequestId, Proposal>,
    /// Proposals to be sent as soon as there is a leader.
    unsent: BTreeSet<RequestId>,
    /// The proposals of clients.
    by_token: BTreeMap<Token, RequestId>,
    /// The client's own deadline for the call that is being admitted.
    pub(crate) next_deadline: Option<(Token, Time)>,
    kept_bytes: u64,
    requests_max: usize,
    bytes_max: u64,
    timeout: Duration,
    prefix: u64,
    suffix: u64,
}

impl Pending {
    /// Ids follow etcd's layout: 16 bits of the member, 40 bits of start time, 8 bits that count
    /// and carry over.
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            waiting: BTreeMap::new(),
            unsent: BTreeSet::new(),
            by_token: BTreeMap::new(),
            next_deadline: None,
            kept_bytes: 0,
            requests_max: config
                .tight_limits
                .bound(TightLimit::PendingRequests, PENDING_REQUESTS_MAX),
            bytes_max: config
                .tight_limits
                .bound(TightLimit::PendingBytes, PENDING_BYTES_MAX as usize)
                as u64,
            timeout: config.write_timeout(),
            prefix: config.member.get() << REQUEST_SUFFIX_BITS,
            // Two members may have one prefix, and start in the same millisecond. The rest of their
            // IDs keeps them from taking each other's entries for their own.
            suffix: ((config.boot & ((1 << 40) - 1)) << 8).wrapping_add(config.member.get() >> 16)
                & ((1 << REQUEST_SUFFIX_BITS) - 1),
        }
    }

    /// Returns a new id, never used before by any member.
    pub(crate) fn next_id(&mut self) -> RequestId {
        self.suffix = (self.suffix + 1) & ((1 << REQUEST_SUFFIX_BITS) - 1);
        RequestId(self.prefix | self.suffix)
    }

    /// Continues after an id that this member has used.
    pub(crate) fn continue_after(&mut self, last: RequestId) {
        self.suffix = last.0 & ((1 << REQUEST_SUFFIX_BITS) - 1);
    }

    /// Adds a proposal. If there is a leader, `led_in` is its term, and the proposal is returned to
    /// be sent. Otherwise it stays unsent.
    pub(crate) fn insert(
        &mut self,
        now: Time,
        id: RequestId,
        data: Bytes,
        kind: EntryKind,
        waiter: Waiter,
        led_in: Option<Term>,
    ) -> Result<Option<Sending>, Refusal> {
        if self.waiting.len() >= self.requests_max {
            return Err(Refusal::RequestTooManyRequests);
        }
        // The data is kept only to propose it again. Without room, the proposal gets one attempt.
        let has_room = self.kept_bytes + data.len() as u64 <= self.bytes_max;
        let kept = (has_room && !waiter.is_leader_only()).then(|| data.clone());
        if led_in.is_none() && kept.is_none() {
            return Err(Refusal::NoLeader);
        }
        self.kept_bytes += size(kept.as_ref());
        let deadline = now + self.timeout;
        let of_client = self.next_deadline.filter(|(token, _)| waiter.token() == Some(*token));
        let fails_at = of_client.map_or(deadline, |(_, at)| at.min(deadline));
        let proposal = Proposal { deadline, fails_at, waiter, sent_in: led_in, data: kept, kind };
        self.waiting.insert(id, proposal);
        self.by_token.extend(waiter.token().map(|token| (token, id)));
        if led_in.is_none() {
            crate::probe!("write queued until a leader is elected");
            self.unsent.insert(id);
            return Ok(None);
        }
        Ok(Some(Sending { id, data, kind, may_forward: !waiter.is_leader_only(), fails_at }))
    }

    /// Removes proposal `id` and returns its waiter, if the proposal is this member's.
    pub(crate) fn remove(&mut self, id: RequestId) -> Option<Waiter> {
        let proposal = self.waiting.remove(&id)?;
        self.unsent.remove(&id);
        self.kept_bytes -= size(proposal.data.as_ref());
        if let Some(token) = proposal.waiter.token() {
            self.by_token.remove(&token);
        }
        Some(proposal.waiter)
    }

    /// Returns the proposal of a client's call.
    pub(crate) fn id_of(&self, token: Token) -> Option<RequestId> {
        self.by_token.get(&token).copied()
    }

    /// Keeps `id` from being sent. If it is unsent, removes it and returns its waiter.
    pub(crate) fn abandon(&mut self, id: RequestId) -> Option<Waiter> {
        if self.unsent.contains(&id) {
            return self.remove(id);
        }
        // It may still be applied, so it stays. Without its data it cannot be proposed again.
        let data = self.waiting.get_mut(&id)?.data.take();
        self.kept_bytes -= size(data.as_ref());
        None
    }

    /// Returns the unsent proposals, to be sent in the term of a known leader.
    pub(crate) fn send(&mut self, term: Term) -> Vec<Sending> {
        let send = |id| {
            let proposal = self.waiting.get_mut(&id)?;
            proposal.sent_in = Some(term);
            let data = proposal.data.clone()?;
            crate::probe!("write proposed again to a new leader");
            let Proposal { kind, fails_at, .. } = *proposal;
            Some(Sending { id, data, kind, may_forward: true, fails_at })
        };
        core::mem::take(&mut self.unsent).into_iter().filter_map(send).collect()
    }

    /// Whether `id` still waits, and was last sent in that term.
    pub(crate) fn is_sent_in(&self, id: RequestId, term: Term) -> bool {
        self.waiting.get(&id).is_some_and(|proposal| proposal.sent_in == Some(term))
    }

    /// Makes `id` unsent again after it was refused or returned. False if it cannot be repeated.
    pub(crate) fn take_back(&mut self, id: RequestId) -> bool {
        match self.waiting.get_mut(&id) {
            Some(proposal) if proposal.data.is_some() => {
                proposal.sent_in = None;
                self.unsent.insert(id);
                true
            }
            _ => false,
        }
    }

    /// Makes proposals of terms before `term` unsent again: they are lost, because an entry of
    /// `term` is applied. Returns those that cannot be proposed again.
    pub(crate) fn on_term_applied(&mut self, term: Term) -> Vec<RequestId> {
        let is_lost = |p: &Proposal| p.sent_in.is_some_and(|sent_in| sent_in < term);
        let mut unrepeatable = Vec::new();
        for (&id, proposal) in self.waiting.iter_mut().filter(|(_, p)| is_lost(p)) {
            if proposal.data.is_none() {
                unrepeatable.push(id);
                continue;
            }
            proposal.sent_in = None;
            self.unsent.insert(id);
        }
        unrepeatable
    }

    /// Handles a snapshot that skipped entries up to `term`. Proposals among them may have been
    /// applied, so they are never proposed again.
    pub(crate) fn on_terms_skipped(&mut self, term: Term) {
        let may_be_applied = |p: &Proposal| p.sent_in.is_some_and(|sent_in| sent_in <= term);
        for proposal in self.waiting.values_mut().filter(|p| may_be_applied(p)) {
            let data = proposal.data.take();
            self.kept_bytes -= size(data.as_ref());
        }
    }

    /// Removes the next proposal that timed out, and returns its waiter.
    pub(crate) fn poll_late(&mut self, now: Time) -> Option<Waiter> {
        let (&id, proposal) = self.waiting.first_key_value()?;
        if proposal.deadline > now {
            return None;
        }
        self.remove(id)
    }

    /// Whether a client waits for the answer to `id`.
    pub(crate) fn is_awaited(&self, id: RequestId) -> bool {
        self.waiting.get(&id).is_some_and(|p| matches!(p.waiter, Waiter::Client(_)))
    }

    /// Whether `id` revokes a lease because it has expired.
    pub(crate) fn is_expiry(&self, id: RequestId) -> bool {
        self.waiting.get(&id).is_some_and(|p| matches!(p.waiter, Waiter::Expiry(_)))
    }

    /// Returns the number of pending proposals.
    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(crate) fn poll_timeout(&self) -> Option<Wake> {
        let (_, proposal) = self.waiting.first_key_value()?;
        Some(Wake { at: proposal.deadline, timer: "request timeout" })
    }

    /// Proposals that were sent before the term `lost_before` are known to be lost.
    pub(crate) fn check_invariants(&self, timer: Timer, has_leader: bool, lost_before: Term) {
        let Self { waiting, unsent, kept_bytes, .. } = self;
        assert!(waiting.len() <= self.requests_max, "{} proposals wait", waiting.len());
        assert!(*kept_bytes <= self.bytes_max, "proposals keep {kept_bytes} bytes");
        assert!(!has_leader || unsent.is_empty(), "a leader is known, but {unsent:?} are unsent");
        if !is_affordable(waiting.len(), timer.now) {
            return;
        }
        let without_term = waiting.iter().filter(|(_, it)| it.sent_in.is_none()).map(|(id, _)| id);
        assert!(without_term.eq(unsent), "the unsent proposals are not {unsent:?}: {waiting:?}");
        let stray = self.by_token.values().find(|id| !waiting.contains_key(id));
        assert_eq!(stray, None, "a call names a proposal that does not wait");
        let bytes: u64 = waiting.values().map(|it| size(it.data.as_ref())).sum();
        assert_eq!(bytes, *kept_bytes, "the bytes of kept proposals differ from their count");
        for Proposal { deadline, waiter, sent_in, data, .. } in waiting.values() {
            timer.check_deadline("the timeout of a proposal", *deadline, self.timeout);
            let is_leaders = matches!(
                waiter,
                Waiter::Expiry(_) | Waiter::Renewal(_) | Waiter::Checkpoint | Waiter::Decision
            );
            assert!(!is_leaders || data.is_none(), "{waiter:?} is kept for another leader");
            let may_enter_log = sent_in.map_or(data.is_some(), |term| term >= lost_before);
            assert!(may_enter_log, "{waiter:?} waits for a lost proposal of term {sent_in:?}");
        }
    }
}

fn size(data: Option<&Bytes>) -> u64 {
    data.map_or(0, |data| data.len() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TERM: Term = Term(4);
    const LATER: Term = Term(5);
    const CLIENT: Waiter = Waiter::Client(Token(1));

    fn pending() -> Pending {
        Pending::new(&Config::default())
    }

    fn insert(
        pending: &mut Pending,
        bytes: usize,
        waiter: Waiter,
        led_in: Option<Term>,
    ) -> Result<(RequestId, bool), Refusal> {
        let id = pending.next_id();
        let data = Bytes::from(alloc::vec![0; bytes]);
        pending
            .insert(Time(0), id, data, EntryKind::Normal, waiter, led_in)
            .map(|sending| (id, sending.is_some()))
    }

    fn ids(sent: &[Sending]) -> Vec<RequestId> {
        sent.iter().map(|sending| sending.id).collect()
    }

    #[test]
    fn members_with_one_prefix_and_start_use_different_ids() {
        let ids = |member| {
            let member = crate::ids::MemberId(member);
            let mut pending = Pending::new(&Config { member, ..Config::default() });
            alloc::collections::BTreeSet::from_iter((0..10_000).map(|_| pending.next_id()))
        };
        assert!(ids(0xe0dc_8fc2_e00f_ea1b).is_disjoint(&ids(0xab4b_df34_fc62_ea1b)));
    }

    #[test]
    fn without_a_leader_proposals_wait_in_order() {
        let mut pending = pending();
        let (first, is_sent) = insert(&mut pending, 1, CLIENT, None).unwrap();
        assert!(!is_sent);
        let (second, _) = insert(&mut pending, 1, CLIENT, None).unwrap();
        let (gone, _) = insert(&mut pending, 1, CLIENT, None).unwrap();
        pending.remove(gone);
        assert_eq!(pending.unsent.len(), 2, "nothing is kept of what nobody waits for");
        assert_eq!(ids(&pending.send(TERM)), [first, second]);
        assert_eq!(ids(&pending.send(TERM)), []);
    }

    #[test]
    fn dropped_proposal_is_resent_in_the_next_term() {
        let mut pending = pending();
        let (id, is_sent) = insert(&mut pending, 1, CLIENT, Some(TERM)).unwrap();
        assert!(is_sent && pending.is_sent_in(id, TERM));
        assert!(pending.take_back(id));
        assert!(!pending.is_sent_in(id, TERM));
        assert_eq!(ids(&pending.send(LATER)), [id]);
        assert!(pending.is_sent_in(id, LATER) && !pending.is_sent_in(id, TERM));
    }

    #[test]
    fn proposal_skipped_by_a_snapshot_is_not_resent() {
        let mut pending = pending();
        let (old, _) = insert(&mut pending, 1, CLIENT, Some(TERM)).unwrap();
        let (new, _) = insert(&mut pending, 1, CLIENT, Some(LATER)).unwrap();
        pending.on_terms_skipped(TERM);
        assert_eq!(pending.on_term_applied(Term(6)), [old]);
        assert_eq!(ids(&pending.send(Term(6))), [new]);
    }

    #[test]
    fn leader_only_proposal_is_not_resent_to_the_next_leader() {
        let mut pending = pending();
        for waiter in [Waiter::Expiry(LeaseId(7)), Waiter::Checkpoint, Waiter::Decision] {
            assert_eq!(insert(&mut pending, 1, waiter, None), Err(Refusal::NoLeader));
            let (id, _) = insert(&mut pending, 1, waiter, Some(TERM)).unwrap();
            assert_eq!(pending.on_term_applied(LATER), [id]);
            pending.remove(id);
        }
    }

    #[test]
    fn memory_for_resending_is_bounded() {
        let mut pending = pending();
        let large = PENDING_BYTES_MAX as usize;
        let (kept, _) = insert(&mut pending, large, CLIENT, Some(TERM)).unwrap();
        assert_eq!(insert(&mut pending, 1, CLIENT, None), Err(Refusal::NoLeader));
        let (once, is_sent) = insert(&mut pending, 1, CLIENT, Some(TERM)).unwrap();
        assert!(is_sent, "proposed, though never again");
        assert_eq!(pending.on_term_applied(LATER), [once]);
        pending.remove(kept);
        assert!(insert(&mut pending, large, CLIENT, None).is_ok());
    }
}
