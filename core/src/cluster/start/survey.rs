//! Collects one round of answers from the peers that a starting member knows of, and the
//! *greetings* of others: what a member says about itself when it connects.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{Answer, Greeting, is_published};
use crate::address_book::{GREETINGS_MAX, bounded};
use crate::config::Peer;
use crate::ids::{ClusterId, MemberId};
use crate::membership::has_served;

/// One URL of a peer, and the outcome of the request to it.
#[derive(Debug)]
pub(super) struct Target {
    pub(super) member: MemberId,
    pub(super) url: String,
    /// The peer's name, if it is in this member's list; `None` for a peer that has only greeted.
    name: Option<String>,
    outcome: Option<Result<Answer, String>>,
    /// Whether the peer has said that its data directory replaces a lost one.
    is_replacement: bool,
}

/// The responses and greetings that peers sent in one round of questions.
#[derive(Debug, Default)]
pub(super) struct Survey {
    /// The newest greeting of each peer, oldest first.
    greetings: Vec<Greeting>,
    targets: Vec<Target>,
    /// Whether a peer has greeted since this round began.
    pub(super) has_news: bool,
}

impl Survey {
    pub(super) fn handle_greeting(&mut self, greeting: Greeting) {
        let peer_urls = bounded(&greeting.peer_urls).cloned().collect();
        let greeting = Greeting { peer_urls, ..greeting };
        if self.greetings.contains(&greeting) {
            return;
        }
        self.greetings.retain(|earlier| earlier.from != greeting.from);
        if self.greetings.len() == GREETINGS_MAX {
            self.greetings.remove(0);
        }
        self.greetings.push(greeting);
        self.has_news = true;
    }

    pub(super) fn greetings(&self) -> &[Greeting] {
        &self.greetings
    }

    /// Begins a round with these peers and those that greeted. Each URL is asked once.
    pub(super) fn begin(&mut self, own: MemberId, listed: &[Peer]) -> &[Target] {
        self.has_news = false;
        self.targets.clear();
        // Greetings come first, because the ID that a peer states is more reliable than a listed
        // one.
        let greeted = self.greetings.iter().map(|it| (it.from, &it.peer_urls));
        let all = greeted.chain(listed.iter().map(|peer| (peer.id, &peer.peer_urls)));
        for (member, urls) in all.filter(|(member, _)| *member != own) {
            for url in urls {
                if self.targets.iter().all(|target| target.url != *url) {
                    let peer = listed.iter().find(|peer| peer.peer_urls.contains(url));
                    let name = peer.map(|peer| peer.name.clone());
                    let url = url.clone();
                    let outcome = None;
                    self.targets.push(Target { member, url, name, outcome, is_replacement: false });
                }
            }
        }
        &self.targets
    }

    /// Notes an outcome. Returns the peer, if it was awaited.
    pub(super) fn handle_answer(
        &mut self,
        url: &str,
        outcome: Result<Answer, String>,
    ) -> Option<MemberId> {
        let mut awaited = self.targets.iter_mut().filter(|target| target.outcome.is_none());
        let target = awaited.find(|target| target.url == url)?;
        target.outcome = Some(outcome);
        Some(target.member)
    }

    /// Notes that `peer` has a new data directory. It may be unable to list any members before an
    /// election, so it does not count as silent.
    pub(super) fn note_replaced_peer(&mut self, peer: MemberId) {
        for target in &mut self.targets {
            target.is_replacement |= target.member == peer;
        }
    }

    /// Panics if the round is inconsistent. `known` has the peers about which the caller, member
    /// `own`, keeps results.
    pub(super) fn check_invariants(
        &self,
        own: MemberId,
        mut known: impl Iterator<Item = MemberId>,
    ) {
        let Self { greetings, targets, has_news } = self;
        assert!(!self.asks(own), "member {own} asks itself");
        let unasked = known.find(|peer| !self.asks(*peer));
        assert_eq!(unasked, None, "the answer of a peer that is not asked any more is kept");
        for (at, Target { url, .. }) in targets.iter().enumerate() {
            assert!(targets[..at].iter().all(|it| it.url != *url), "{url} is asked twice");
        }
        assert!(greetings.len() <= GREETINGS_MAX, "{} greetings are kept", greetings.len());
        for (at, Greeting { from, peer_urls, .. }) in greetings.iter().enumerate() {
            let is_only = greetings[..at].iter().all(|earlier| earlier.from != *from);
            assert!(is_only, "an older greeting of {from} is kept: {greetings:?}");
            let is_asked = |url: &String| targets.iter().any(|target| target.url == *url);
            assert!(
                *has_news || *from == own || peer_urls.iter().all(is_asked),
                "the greeting of {from} from {peer_urls:?} is neither news nor followed up"
            );
        }
    }

    /// Whether this round asks that peer.
    pub(super) fn asks(&self, peer: MemberId) -> bool {
        self.targets.iter().any(|target| target.member == peer)
    }

    /// Whether no question is open.
    pub(super) fn is_complete(&self) -> bool {
        self.targets.iter().all(|target| target.outcome.is_some())
    }

    pub(super) fn answers(&self) -> impl Iterator<Item = (&Target, &Answer)> + Clone {
        self.targets.iter().filter_map(|it| Some((it, it.outcome.as_ref()?.as_ref().ok()?)))
    }

    /// Each URL that did not answer, with the reason.
    pub(super) fn failures(&self) -> Vec<String> {
        let failure =
            |it: &Target| Some(format!("{}: {}", it.url, it.outcome.as_ref()?.as_ref().err()?));
        self.targets.iter().filter_map(failure).collect()
    }

    /// The listed peers of which no URL gave an answer that `counts`.
    fn listed_without_answer(
        &self,
        counts: impl Fn(&Answer) -> bool,
    ) -> impl Iterator<Item = &Target> {
        self.targets.iter().filter(move |target| {
            let mut own = self.answers().filter(|(other, _)| other.member == target.member);
            target.name.is_some() && !own.any(|(_, answer)| counts(answer))
        })
    }

    /// Whether each listed peer has answered, if only that it is starting.
    pub(super) fn has_heard_all(&self) -> bool {
        self.listed_without_answer(|_| true).next().is_none()
    }

    /// The listed peers that told nothing about `cluster`, in the format of `--initial-cluster`.
    pub(super) fn silent(&self, cluster: ClusterId) -> Vec<String> {
        let describe = |it: &Target| {
            let why = match &it.outcome {
                Some(Ok(answer)) if answer.members.is_empty() => " (still starting)",
                Some(Ok(_)) => " (of another cluster)",
                _ => "",
            };
            format!("{}={}{why}", it.name.as_deref().unwrap_or_default(), it.url)
        };
        // An empty member list normally tells nothing, because the peer may be about to apply its
        // log again. But if restored members have had no leader yet, it comes from a peer that is
        // joining them.
        let is_restored = |it: &Answer| it.history().is_restored() && !it.has_begun();
        let may_be_empty = self.answers().any(|(_, it)| it.cluster == cluster && is_restored(it));
        let tells = |it: &Answer| it.cluster == cluster && (may_be_empty || !it.members.is_empty());
        self.listed_without_answer(tells).filter(|it| !it.is_replacement).map(describe).collect()
    }

    /// Whether `member` has run in `cluster` before, according to the answers; `None` if they
    /// cannot tell yet.
    pub(super) fn has_served(&self, cluster: ClusterId, member: MemberId) -> Option<bool> {
        let answers = self.answers().filter(|(_, answer)| answer.cluster == cluster);
        let members = answers.flat_map(|(_, answer)| &answer.members);
        let listed: Vec<_> = members.map(|it| (MemberId(it.id), is_published(it))).collect();
        has_served(member, &listed, !self.silent(cluster).is_empty())
    }
}
