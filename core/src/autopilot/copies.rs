//! Tells a member that has moved from a copy of its data, which must not run.

use alloc::format;
use alloc::string::String;

use super::contacts::Contacts;
use super::{Profile, Settings};
use crate::member::Facts;

/// Returns the advice for the operator, if this member is a copy. One that `is_located` has told
/// others its URL already.
pub(super) fn find(
    settings: &Settings,
    facts: &Facts,
    contacts: &Contacts,
    is_located: bool,
) -> Option<String> {
    let member = facts.member;
    let original = contacts.profiles().find(|it| {
        it.is_member(facts, member.get())
            && it.url != settings.url
            && it.is_at_listed_url()
            && (!is_located || it.leader != 0 && it.applied >= facts.applied.get())
    });
    if let Some(Profile { url, .. }) = original {
        return Some(format!(
            "member {member} runs at {url} already, and this data directory is a copy of its own. \
             To add this machine, start it with an empty data directory. To move the member here, \
             stop it there first"
        ));
    }
    let own = facts.members.iter().find(|it| it.id == member.get());
    if is_located || own.is_some_and(|it| it.peer_ur_ls.contains(&settings.url)) {
        return None;
    }
    find_other_restore(settings, facts, contacts)
        .or_else(|| find_other_list(&settings.addresses, facts, contacts))
}

/// Equal restores on several machines make as many clusters, all with the same IDs.
fn find_other_restore(settings: &Settings, facts: &Facts, contacts: &Contacts) -> Option<String> {
    let ids = (facts.cluster.get(), facts.member.get());
    let mut twins = contacts.profiles().filter(|it| it.is_open && (it.cluster, it.member) == ids);
    let other = twins.find(|it| it.name != settings.name || !it.is_peer(facts))?;
    (facts.history.is_restored() && facts.members.len() == 1).then(|| {
        format!(
            "{} was restored as the same member. With --join, keep the restored data on only one \
             machine, and start each other one with an empty data directory",
            other.name
        )
    })
}

/// A copy for tests has a list of its own. One that only turns TLS on or off is the same list.
fn find_other_list(own: &[String], facts: &Facts, contacts: &Contacts) -> Option<String> {
    let has_stayed = |it: &&Profile| it.is_peer(facts) && it.is_at_listed_url();
    let other = contacts.profiles().find(has_stayed)?;
    let is_listed = |url: &String| own.iter().any(|it| without_scheme(it) == without_scheme(url));
    let is_meant = !contacts.has_tried(own)
        || other.addresses.iter().chain([&other.url]).any(is_listed)
        || contacts.at(own).any(|it| has_stayed(&it));
    (!is_meant).then(|| {
        format!(
            "this data directory is at a new address, and --join does not lead to its cluster, \
             which runs at {}. To move the member here, add that address to --join. For a separate \
             copy of the cluster, restore a snapshot, and use another secret",
            other.url
        )
    })
}

fn without_scheme(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_, rest)| rest)
}
