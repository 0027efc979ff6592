//! Polls a changing set of URLs, and keeps the newest reply from each. Each URL is polled on its
//! own schedule, so a dead machine delays no other.
//!
//! A machine replies with its *profile*, a description of itself. A URL has one reply for each
//! address that its host name resolves to.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use quorate_proto::etcdserverpb::Member;

use super::{Profile, Reply};
use crate::time::{Duration, Time};

/// Most URLs that are asked.
const URLS_MAX: usize = 96;
/// The most replies that are kept for one URL. A single failure is added in place of the rest.
const REPLIES_MAX: usize = 32;

#[derive(Debug, Default)]
pub(super) struct Contacts {
    contacts: BTreeMap<String, Contact>,
    /// The URLs with a request in flight, each with whether its replies are still wanted.
    asked: BTreeMap<String, bool>,
}

#[derive(Debug, Default)]
struct Contact {
    asked_at: Option<Time>,
    /// Empty until the first outcome.
    replies: Vec<Reply>,
}

pub(super) fn peer_urls(members: &[Member]) -> impl Iterator<Item = String> {
    members.iter().flat_map(|member| member.peer_ur_ls.clone())
}

impl Contacts {
    /// Replaces the URLs, of which the first are the most important. Returns those to ask now.
    pub(super) fn poll<'a>(
        &mut self,
        now: Time,
        interval: Duration,
        urls: impl IntoIterator<Item = &'a String>,
    ) -> Vec<String> {
        let urls: BTreeSet<&String> = urls.into_iter().take(URLS_MAX).collect();
        self.contacts.retain(|url, _| urls.contains(url));
        let mut due = Vec::new();
        for url in urls {
            let contact = self.contacts.entry(url.clone()).or_default();
            if self.asked.contains_key(url) || self.asked.len() >= 2 * URLS_MAX {
                continue;
            }
            if contact.asked_at.is_some_and(|at| now.since(at) < interval) {
                continue;
            }
            contact.asked_at = Some(now);
            self.asked.insert(url.clone(), true);
            due.push(url.clone());
        }
        due
    }

    /// Stores the replies from `url`, and returns when they were requested. `None` if they are no
    /// longer wanted.
    pub(super) fn handle_replies(&mut self, url: &str, mut replies: Vec<Reply>) -> Option<Time> {
        let counts = self.asked.remove(url)?;
        if !counts {
            return None;
        }
        let contact = self.contacts.get_mut(url)?;
        // The URL may have been dropped and added again since the question.
        let asked_at = contact.asked_at?;
        if replies.len() > REPLIES_MAX {
            replies.truncate(REPLIES_MAX);
            replies.push(Reply::Failed("the name has too many addresses".into()));
        }
        contact.replies = replies;
        Some(asked_at)
    }

    /// Forgets all replies, also those that are on their way.
    pub(super) fn forget(&mut self) {
        self.contacts.clear();
        self.asked.values_mut().for_each(|counts| *counts = false);
    }

    /// The newest replies from that URL; none before its first outcome.
    pub(super) fn replies(&self, url: &str) -> &[Reply] {
        self.contacts.get(url).map_or(&[], |contact| &contact.replies)
    }

    /// Why no address of that URL has answered.
    pub(super) fn failure_at(&self, url: &str) -> Option<&str> {
        let all @ [Reply::Failed(why), ..] = self.replies(url) else { return None };
        all.iter().all(|reply| reply.profile().is_none()).then_some(why)
    }

    /// Whether etcd or an older release has replied at one of these URLs.
    pub(super) fn is_unsupported(&self, urls: &[String]) -> bool {
        urls.iter().any(|url| self.replies(url).contains(&Reply::Unsupported))
    }

    /// Whether each of these URLs has had an outcome.
    pub(super) fn has_tried(&self, urls: &[String]) -> bool {
        urls.iter().all(|url| !self.replies(url).is_empty())
    }

    /// The profiles from these URLs.
    pub(super) fn at<'a>(&'a self, urls: &'a [String]) -> impl Iterator<Item = &'a Profile> {
        urls.iter().flat_map(|url| self.replies(url)).filter_map(Reply::profile)
    }

    pub(super) fn profiles(&self) -> impl Iterator<Item = &Profile> {
        self.contacts.values().flat_map(|contact| &contact.replies).filter_map(Reply::profile)
    }

    /// The profiles of machines that were reached at the URL which they name.
    pub(super) fn reachable(&self) -> impl Iterator<Item = &Profile> {
        self.contacts.iter().flat_map(|(url, contact)| {
            contact
                .replies
                .iter()
                .filter_map(Reply::profile)
                .filter(move |machine| machine.url == *url)
        })
    }
}
