//! Distinguishes a member that has moved to another address from a copy of a member's data, which
//! must not run.

use alloc::string::String;
use core::fmt;

use super::contacts::Contacts;
use super::{Profile, Settings};
use crate::ids::MemberId;
use crate::member::Facts;

/// The way in which this member was found to run on a copy of a data directory. Its `Display` text
/// includes the remedy.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum DetectedCopy<'a> {
    /// Another process runs as this member, at the URL that the membership has for it.
    OriginalRuns { member: MemberId, url: &'a str },
    /// Another machine was restored as the same member.
    RestoredTwice { other_name: &'a str },
    /// This member is at a new address, and its `--join` does not lead to its cluster.
    ClusterUnlisted { url: &'a str },
}

/// Decides from other machines' answers whether this member is a copy. `is_located` says that it
/// has already passed this check once, and has told the others its URL.
pub(super) fn find<'a>(
    settings: &Settings,
    facts: &Facts,
    contacts: &'a Contacts,
    is_located: bool,
) -> Option<DetectedCopy<'a>> {
    let mut others = contacts.profiles().filter(|other| other.url != settings.url);
    if let Some(original) = others.find(|other| is_original(other, facts, is_located)) {
        return Some(DetectedCopy::OriginalRuns { member: facts.member, url: &original.url });
    }
    if is_located {
        return None;
    }
    let own = facts.members.iter().find(|member| member.id == facts.member.get());
    if own.is_some_and(|own| own.peer_ur_ls.contains(&settings.url)) {
        return None;
    }
    find_other_restore(settings, facts, contacts)
        .or_else(|| find_other_list(&settings.addresses, facts, contacts))
}

fn is_original(other: &Profile, facts: &Facts, is_located: bool) -> bool {
    if !other.is_member(facts, facts.member) {
        return false;
    }
    if !other.is_at_listed_url() {
        return false;
    }
    if !is_located {
        return true;
    }
    // This member may have served clients since, so it yields only to a process that has a leader
    // and has applied at least as much.
    other.has_leader() && other.applied >= facts.applied.get()
}

/// Detects that the same snapshot was restored on several machines, which makes separate clusters
/// with the same IDs.
fn find_other_restore<'a>(
    settings: &Settings,
    facts: &Facts,
    contacts: &'a Contacts,
) -> Option<DetectedCopy<'a>> {
    if !facts.history.is_restored() || facts.members.len() != 1 {
        return None;
    }
    let mut with_same_ids =
        contacts.profiles().filter(|other| other.runs_as(facts.cluster, facts.member));
    let other = with_same_ids.find(|other| other.name != settings.name || !other.is_peer(facts))?;
    Some(DetectedCopy::RestoredTwice { other_name: &other.name })
}

/// Detects a copy made for tests, whose `--join` list does not lead to the original cluster.
fn find_other_list<'a>(
    own: &[String],
    facts: &Facts,
    contacts: &'a Contacts,
) -> Option<DetectedCopy<'a>> {
    let has_stayed = |other: &Profile| other.is_peer(facts) && other.is_at_listed_url();
    let other = contacts.profiles().find(|other| has_stayed(other))?;
    if !contacts.has_tried(own) {
        return None;
    }
    // The list does reach the cluster, perhaps under other host names.
    if contacts.at(own).any(has_stayed) {
        return None;
    }
    // A list that only turns TLS on or off is the same list.
    let mut known = other.addresses.iter().chain([&other.url]).map(|url| without_scheme(url));
    if known.any(|address| own.iter().any(|url| without_scheme(url) == address)) {
        return None;
    }
    Some(DetectedCopy::ClusterUnlisted { url: &other.url })
}

fn without_scheme(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_, rest)| rest)
}

impl fmt::Display for DetectedCopy<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OriginalRuns { member, url } => write!(
                f,
                "member {member} runs at {url} already, and this data directory is a copy of its \
                 own. To add this machine, start it with an empty data directory. To move the \
                 member here, stop it there first"
            ),
            Self::RestoredTwice { other_name } => write!(
                f,
                "{other_name} was restored as the same member. With --join, keep the restored data \
                 on only one machine, and start each other one with an empty data directory"
            ),
            Self::ClusterUnlisted { url } => write!(
                f,
                "this data directory is at a new address, and --join does not lead to its cluster, \
                 which runs at {url}. To move the member here, add that address to --join. For a \
                 separate copy of the cluster, restore a snapshot, and use another secret"
            ),
        }
    }
}
