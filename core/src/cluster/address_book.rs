//! The URLs of other members, taken from the membership and from *greetings*: what a peer says
//! about itself when it connects.
//!
//! ```text
//!   membership, as applied here   a: http://a   b: http://b
//!   greetings                     b: http://b2  d: http://d
//!   ------------------------------------------------------------------
//!   routes                        a: http://a   b: http://b, http://b2   d: http://d
//! ```
//!
//! A member that was down has an outdated membership. The leader may have joined or moved since,
//! and can bring that member up to date only if the member's responses reach it. So each member
//! sends its own URLs when it connects.
//!
//! Invariants
//! - The membership's URLs come first, and no greeting replaces them.
//! - A removed member has no route.
//! - Memory is bounded, whatever peers say.
//!
//! See etcd v3.7.1 `server/etcdserver/api/rafthttp/remote.go`

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use crate::ids::MemberId;

/// The most greetings that are kept. Beyond that, the oldest one of a non-member is forgotten.
pub(crate) const GREETINGS_MAX: usize = 32;
/// URLs that are kept of one greeting.
const URLS_MAX: usize = 8;
/// Longest URL in a greeting: a host name has up to 253 bytes.
const URL_BYTES_MAX: usize = 512;

/// One member's routes to the others.
#[derive(Clone, Debug)]
pub struct AddressBook {
    own: MemberId,
    own_urls: Vec<String>,
    /// Whether `locate` has set `own_urls`. The membership then no longer overrides them.
    is_located: bool,
    members: BTreeMap<MemberId, Vec<String>>,
    removed: BTreeSet<MemberId>,
    /// The newest greeting of each peer, oldest first.
    greetings: Vec<(MemberId, Vec<String>)>,
}

impl AddressBook {
    /// Creates the empty address book of that member.
    pub const fn new(own: MemberId) -> Self {
        Self {
            own,
            own_urls: Vec::new(),
            is_located: false,
            members: BTreeMap::new(),
            removed: BTreeSet::new(),
            greetings: Vec::new(),
        }
    }

    /// Replaces the membership. A member that replays the log from before its own addition keeps
    /// its own URLs.
    pub fn set_members(&mut self, members: impl IntoIterator<Item = (MemberId, Vec<String>)>) {
        self.members = members.into_iter().collect();
        if let Some(urls) = self.members.remove(&self.own).filter(|_| !self.is_located) {
            self.own_urls = urls;
        }
    }

    /// Replaces the removed members.
    pub fn set_removed(&mut self, removed: &[MemberId]) {
        self.removed = removed.iter().copied().collect();
        self.greetings.retain(|(member, _)| !self.removed.contains(member));
    }

    /// Notes where a peer of this cluster says it is. Returns whether routes may have changed.
    pub fn handle_greeting(&mut self, from: MemberId, urls: &[String]) -> bool {
        let has_changed = self.note_greeting(from, urls);
        debug_assert!(
            from == self.own
                || self.removed.contains(&from)
                || bounded(urls).all(|url| self.urls_of(from).any(|it| it == url)),
            "member {from} has greeted from {urls:?}, but cannot be answered there"
        );
        has_changed
    }

    /// Notes the URL at which the autopilot, which manages members under `--join`, has found
    /// `member`. If that is this member, it greets with that URL from now on. Returns whether
    /// routes or greetings may have changed.
    pub fn locate(&mut self, member: MemberId, url: String) -> bool {
        if member != self.own {
            return self.handle_greeting(member, &[url]);
        }
        self.own_urls = Vec::from([url]);
        self.is_located = true;
        true
    }

    fn note_greeting(&mut self, from: MemberId, urls: &[String]) -> bool {
        let is_known = |(member, known): &(MemberId, Vec<String>)| {
            *member == from && known.iter().eq(bounded(urls))
        };
        if from == self.own
            || self.removed.contains(&from)
            || bounded(urls).next().is_none()
            || self.greetings.iter().any(is_known)
        {
            return false;
        }
        self.greetings.retain(|(member, _)| *member != from);
        if self.greetings.len() == GREETINGS_MAX {
            let oldest = self.greetings.iter().position(|(member, _)| !self.is_member(*member));
            self.greetings.remove(oldest.unwrap_or(0));
        }
        self.greetings.push((from, bounded(urls).cloned().collect()));
        true
    }

    /// Panics if there is a route that must not exist, or a greeting beyond the limits. Simulators
    /// call it once members and removed members are both set; a server never does.
    pub fn check_invariants(&self) {
        let Self { own, members, removed, greetings, .. } = self;
        let mut routed = members.keys().chain(greetings.iter().map(|(member, _)| member));
        let stray = routed.find(|member| *member == own || removed.contains(member));
        assert_eq!(stray, None, "member {own} has a route to itself or to a removed member");
        assert!(greetings.len() <= GREETINGS_MAX, "{} greetings are kept", greetings.len());
        for (at, (member, urls)) in greetings.iter().enumerate() {
            let is_only = greetings[..at].iter().all(|(earlier, _)| earlier != member);
            assert!(is_only, "an older greeting of {member} is kept: {greetings:?}");
            assert!(!urls.is_empty() && bounded(urls).eq(urls), "{member} is reached at {urls:?}");
        }
    }

    /// The URLs with which this member greets others.
    pub fn own_urls(&self) -> &[String] {
        &self.own_urls
    }

    /// Whether the membership has this other member.
    pub fn is_member(&self, member: MemberId) -> bool {
        self.members.contains_key(&member)
    }

    /// The URLs of another member, in the order in which to try them.
    pub fn urls_of(&self, member: MemberId) -> impl Iterator<Item = &String> {
        let listed = self.members.get(&member).map_or(&[][..], Vec::as_slice);
        let greetings = self.greetings.iter().filter(move |(from, _)| *from == member);
        let greeted = greetings.flat_map(|(_, urls)| urls).filter(|url| !listed.contains(url));
        listed.iter().chain(greeted)
    }

    /// All members to which this one connects, with their URLs.
    pub fn routes(&self) -> BTreeMap<MemberId, Vec<String>> {
        let all = self.members.keys().chain(self.greetings.iter().map(|(member, _)| member));
        all.map(|member| (*member, self.urls_of(*member).cloned().collect())).collect()
    }
}

/// The URLs of a greeting that are kept.
pub(crate) fn bounded(urls: &[String]) -> impl Iterator<Item = &String> {
    urls.iter().filter(|url| (1..=URL_BYTES_MAX).contains(&url.len())).take(URLS_MAX)
}

#[cfg(test)]
mod tests {
    use alloc::{format, vec};

    use super::*;

    fn at(host: &str) -> Vec<String> {
        vec![format!("http://{host}")]
    }

    /// The address book of member 1, whose membership has member 2 as well.
    fn book() -> AddressBook {
        let mut book = AddressBook::new(MemberId(1));
        book.set_members([(MemberId(1), at("a")), (MemberId(2), at("b"))]);
        book
    }

    #[test]
    fn greeting_adds_routes_to_unknown_and_moved_members() {
        let mut book = book();
        assert!(book.handle_greeting(MemberId(4), &at("d")));
        assert!(book.handle_greeting(MemberId(2), &at("b2")));
        assert!(!book.handle_greeting(MemberId(4), &at("d")), "nothing new");
        assert!(!book.handle_greeting(MemberId(1), &at("x")), "this member itself");
        let routes = [(MemberId(2), [at("b"), at("b2")].concat()), (MemberId(4), at("d"))];
        assert_eq!(book.routes(), BTreeMap::from(routes));
    }

    #[test]
    fn replay_of_an_earlier_membership_keeps_the_leader_and_own_urls() {
        let mut book = book();
        book.handle_greeting(MemberId(2), &at("b"));
        book.set_members([(MemberId(3), at("c"))]);
        assert_eq!(book.routes(), BTreeMap::from([(MemberId(2), at("b")), (MemberId(3), at("c"))]));
        assert_eq!(book.own_urls(), at("a"));
    }

    #[test]
    fn removed_member_has_no_route() {
        let mut book = book();
        book.handle_greeting(MemberId(4), &at("d"));
        book.set_removed(&[MemberId(4)]);
        assert!(!book.handle_greeting(MemberId(4), &at("d")));
        assert_eq!(book.routes(), BTreeMap::from([(MemberId(2), at("b"))]));
    }

    #[test]
    fn flood_of_greetings_is_bounded_and_spares_members() {
        let mut book = book();
        book.handle_greeting(MemberId(2), &at("b2"));
        let urls: Vec<_> =
            (0..100).map(|n| format!("http://{}", "x".repeat(1_000 - 9 * n))).collect();
        for member in 10..1_000 {
            book.handle_greeting(MemberId(member), &urls);
        }
        let routes = book.routes();
        assert_eq!(routes.len(), GREETINGS_MAX);
        assert_eq!(routes[&MemberId(2)], [at("b"), at("b2")].concat());
        assert_eq!(routes[&MemberId(999)].len(), URLS_MAX);
        assert!(routes.values().flatten().all(|url| url.len() <= URL_BYTES_MAX));
    }
}
