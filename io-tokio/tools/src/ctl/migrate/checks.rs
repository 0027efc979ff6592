//! Finds what would make a step unsafe, or the one after it fail.

use std::collections::BTreeSet;

use quorate_core::membership::check_etcd_version;
use quorate_io_tokio::address::Url;

use super::hashes::KeyComparison;
use super::survey::{Survey, SurveyedMember};
use super::{Program, flags};

/// Checks that each etcd can share a cluster with Quorate.
pub(super) fn check_releases(survey: &Survey) -> Result<(), String> {
    for member in survey.members.iter().filter(|member| member.runs(Program::Etcd)) {
        let version = member.status.as_ref().map_or("", |status| &status.version);
        let refused = |why| format!("{}: {why}, or use --all-at-once", member.name);
        check_etcd_version(version).map_err(refused)?;
    }
    Ok(())
}

/// Checks what every step needs.
pub(super) fn check_cluster(survey: &Survey, to: Program) -> Result<(), String> {
    let mut statuses = survey.members.iter().filter_map(|member| member.status.as_ref());
    if to == Program::Quorate && statuses.any(|status| status.is_downgrading) {
        return Err("a downgrade is in progress; run `downgrade cancel` first".to_owned());
    }
    if survey.has_alarms {
        return Err(
            "an alarm is raised; see `alarm list`, remove its cause, and run `alarm disarm`"
                .to_owned(),
        );
    }
    if let Some(silent) = survey.voters().find(|member| member.status.is_none()) {
        return Err(silence(silent));
    }
    match &survey.keys {
        KeyComparison::Equal => flags::check_shown(survey, to),
        KeyComparison::Different => {
            Err("members have different keys; see `endpoint hashkv`".to_owned())
        }
        KeyComparison::Unknown(why) => Err(format!("the members' keys cannot be compared: {why}")),
    }
}

/// Says why a member has no status.
pub(super) fn silence(member: &SurveyedMember) -> String {
    match &member.error {
        Some(error) => format!("member {} does not answer: {error}", member.name),
        None => format!("member {:x} has not started; start it, or remove it", member.id),
    }
}

/// Checks that `--initial-cluster` can name all members and a new one. `name` and `peer_urls` are
/// empty if the operator has not given them yet.
pub(super) fn check_addition(
    survey: &Survey,
    to: Program,
    name: &str,
    peer_urls: &str,
) -> Result<(), String> {
    let is_listable = |name: &str| !name.contains([',', '=']) && name.trim() == name;
    let mut names = BTreeSet::new();
    for member in &survey.members {
        if !is_listable(&member.name) || !names.insert(member.name.as_str()) {
            return Err(format!(
                "the name {:?} of member {:x} cannot stand in a new member's --initial-cluster; \
                 restart it with a --name of its own, without commas and equals signs",
                member.name, member.id
            ));
        }
    }
    if !is_listable(name) {
        return Err(format!("--name {name:?} has a comma, an equals sign or a space at its end"));
    }
    if !name.is_empty() && names.contains(name) {
        return Err(format!(
            "a member is named {name} already; choose another --name, or keep names and URLs with \
             --in-place"
        ));
    }
    let present = survey.members.iter().flat_map(|member| &member.peer_urls).map(String::as_str);
    let urls = present.chain(peer_urls.split(',').filter(|url| !url.is_empty()));
    for url in urls.filter(|_| to == Program::Quorate) {
        let refused = |error| format!("Quorate would refuse the peer URL {url}: {error}");
        Url::parse(url.trim()).map_err(refused)?;
    }
    Ok(())
}

/// Checks that Quorate can start in place of a member that runs etcd.
pub(super) fn check_adoption(member: &SurveyedMember) -> Result<(), String> {
    member.flags.check_accepted().map_err(|why| {
        format!("Quorate would refuse the flags of {}; restart etcd without it: {why}", member.name)
    })
}
