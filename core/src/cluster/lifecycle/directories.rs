//! Records the data directory of each peer, and finds this member in the records of others.
//!
//! ```text
//!   b greets as directory 7f --> a records "b: 7f" --> a takes b's vote
//!   b is emptied, and is directory 2c now <-- a shows "b: 7f" -- b may have voted, so it abstains
//! ```
//!
//! A *record* is an `Identity`: a directory's own random ID, and the IDs of its peers' directories.
//!
//! Invariants
//! - A peer's messages count only after this member's disk knows that the peer has had a directory.
//! - A record never changes while its member is one: each later directory replaces the first.
//! - Others are shown only what is durable, so a restart does not look like another directory.

use alloc::vec::Vec;

use crate::address_book::GREETINGS_MAX;
use crate::evidence::{Action, Evidence, PeerPrecedence, Situation, compare, decide};
use crate::identity::Identity;
use crate::ids::{ClusterId, LogIndex, MemberId};
use crate::member::Facts;
use crate::rng::mix;

/// Most peers in one record.
const PEERS_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct Directories {
    own: Identity,
    /// The version of `own` that is on the disk.
    durable: Option<Identity>,
    being_written: Option<Identity>,
    /// The ID that the directory gets if it has none.
    new_id: u64,
    /// The newest record of each peer, oldest first.
    peer_records: Vec<Identity>,
}

impl Directories {
    pub(super) fn new(stored: Option<Identity>, seed: u64) -> Self {
        Self {
            own: stored.clone().unwrap_or_default(),
            durable: stored,
            being_written: None,
            new_id: mix(!seed).max(1),
            peer_records: Vec::new(),
        }
    }

    /// The directory belongs to this member from now on.
    pub(super) fn open(&mut self, ClusterId(cluster): ClusterId, MemberId(member): MemberId) {
        if (self.own.cluster, self.own.member) != (cluster, member) {
            self.own = Identity { cluster, member, directory: self.new_id, ..Identity::default() };
            self.durable = None;
        }
    }

    /// The log has this index on disk, so the record is not written for it.
    pub(super) fn show_committed(&mut self, LogIndex(committed): LogIndex) {
        self.own.committed = committed;
        self.durable.iter_mut().for_each(|durable| durable.committed = committed);
    }

    pub(super) const fn durable(&self) -> Option<&Identity> {
        self.durable.as_ref()
    }

    /// Keeps the record that a peer has shown.
    pub(super) fn hear(&mut self, shown: Option<Identity>) {
        let Some(shown) = shown.filter(|shown| shown.peers.len() <= PEERS_MAX) else { return };
        self.peer_records.retain(|old| (old.cluster, old.member) != (shown.cluster, shown.member));
        if self.peer_records.len() == GREETINGS_MAX {
            self.peer_records.remove(0);
        }
        self.peer_records.push(shown);
    }

    /// The records of other members of this cluster.
    fn of_peers(&self) -> impl Iterator<Item = &Identity> {
        let Identity { cluster, member, .. } = self.own;
        self.peer_records
            .iter()
            .filter(move |peer| peer.cluster == cluster && peer.member != member)
    }

    /// Notes and returns whether a peer has recorded another directory of this member. It asks only
    /// the peers that `counts` accepts.
    pub(super) fn find_predecessor(&mut self, counts: impl Fn(MemberId) -> bool) -> bool {
        let knows_another = |peer: &Identity| {
            let relation = compare(&evidence(&self.own), &evidence(peer));
            decide(Situation::Member, relation, PeerPrecedence::None) == Action::Abstain
                && counts(MemberId(peer.member))
        };
        let is_found = self.of_peers().any(knows_another);
        self.own.is_replacement |= is_found;
        self.own.is_replacement
    }

    /// Whether this member's disk does not show yet that the peer has had a directory. If the peer
    /// then lost its data, this member could not tell it so.
    pub(super) fn lacks_record(&self, MemberId(peer): MemberId, facts: &Facts) -> bool {
        if self.durable.as_ref().is_some_and(|durable| durable.peers.contains_key(&peer)) {
            return false;
        }
        // The log says that it has served. So a full disk does not cut this member off.
        if facts.members.iter().any(|it| it.id == peer && !it.client_ur_ls.is_empty()) {
            return false;
        }
        self.of_peers().any(|shown| shown.member == peer)
    }

    /// Adds the peers that `count`. Returns the record if it is to be written now.
    pub(super) fn poll_record(
        &mut self,
        facts: &Facts,
        counts: impl Fn(MemberId) -> bool,
    ) -> Option<Identity> {
        let is_new = |peer: &&Identity| {
            !self.own.peers.contains_key(&peer.member) && counts(MemberId(peer.member))
        };
        let new: Vec<_> =
            self.of_peers().filter(is_new).map(|it| (it.member, it.directory)).collect();
        self.own.peers.extend(new);
        if self.own.peers.len() > PEERS_MAX {
            self.forget_former_members(facts);
        }
        // The report of a write does not say which version it had, so only one is under way.
        if self.being_written.is_some() || self.durable.as_ref() == Some(&self.own) {
            return None;
        }
        self.being_written = Some(self.own.clone());
        self.being_written.clone()
    }

    /// A peer that was heard of late stays: this member's list may be outdated.
    fn forget_former_members(&mut self, facts: &Facts) {
        let members = facts.members.iter().map(|member| member.id);
        let all = self.of_peers().map(|peer| peer.member).chain(members);
        let kept: Vec<u64> = all.take(PEERS_MAX).collect();
        self.own.peers.retain(|peer, _| kept.contains(peer));
    }

    pub(super) fn handle_recorded(&mut self) {
        if let Some(written) = self.being_written.take() {
            self.durable = Some(written);
        }
    }

    pub(super) fn check_invariants(&self) {
        let Self { own, durable, peer_records, .. } = self;
        assert!(
            own.peers.len() <= PEERS_MAX && peer_records.len() <= GREETINGS_MAX,
            "{self:?} is large"
        );
        let stored = durable.as_ref().map_or(own.directory, |durable| durable.directory);
        assert_eq!(stored, own.directory, "the directory has two IDs");
    }
}

fn evidence(record: &Identity) -> Evidence<'_> {
    let cluster = ClusterId(record.cluster);
    let member = MemberId(record.member);
    Evidence { cluster, member, directory: Some(record), ..Evidence::default() }
}
