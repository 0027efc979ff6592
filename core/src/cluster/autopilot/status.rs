//! Tells operators the condition of each member, the autopilot's next step, and what that step
//! waits for.
//!
//! The *autopilot* manages the members of a cluster with `--join`. Its *roster* records the wanted
//! number of voters and the members that it may change. A *spare* is a learner in the roster.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use quorate_proto::etcdserverpb::{Member, QuorateClusterMember, QuorateClusterStatus};

use super::contacts::Contacts;
use super::founders::{are_founders, natural_order};
use super::leaderless::{Advice, Diagnosis};
use super::plan::{Planner, SPARES_MAX};
use super::profile::Defect;
use super::reason::StepReason;
use super::size::voters_wanted;
use super::{Profile, Reply};
use crate::address_book::bounded;
use crate::ids::MemberId;
use crate::member::Facts;

/// A member in a sentence. A machine that has lost its disk has two members of one name.
pub(super) fn label(member: &Member) -> String {
    label_of(&member.name, member.id)
}

pub(super) fn label_of(name: &str, id: u64) -> String {
    format!("{} ({})", if name.is_empty() { "the member" } else { name }, MemberId(id))
}

/// A status with the members of these facts, sorted by name.
pub(super) fn of(
    facts: &Facts,
    next: String,
    condition: impl Fn(&Member) -> String,
) -> QuorateClusterStatus {
    // The first leader writes a roster with all founders.
    let is_just_founded = facts.roster.version == 0 && are_founders(facts);
    let describe = |member: &Member| {
        let is_founder = is_just_founded && !member.is_learner;
        let mut row = QuorateClusterMember::default();
        row.id = member.id;
        row.name.clone_from(&member.name);
        row.peer_urls.clone_from(&member.peer_ur_ls);
        row.is_automatic = is_founder || facts.roster.contains(MemberId(member.id));
        row.role = role(facts, member).into();
        row.condition = condition(member);
        row
    };
    let mut members: Vec<&Member> = facts.members.iter().collect();
    members.sort_by_key(|member| natural_order(&member.name));
    let mut status = QuorateClusterStatus::default();
    status.voters = facts.voters().count() as u32;
    status.voters_wanted = voters_wanted(facts) as u32;
    status.next = next;
    status.members = members.into_iter().map(describe).collect();
    status.retired.clone_from(&facts.roster.retired);
    status
}

fn role(facts: &Facts, member: &Member) -> &'static str {
    let id = MemberId(member.id);
    if member.is_learner {
        return if facts.roster.contains(id) { "spare" } else { "learner" };
    }
    if facts.role.leader == Some(id) { "leader" } else { "voter" }
}

/// The status at a member that has no leader, and asks the others itself.
pub(super) fn without_leader(
    facts: &Facts,
    diagnosis: &Diagnosis<'_>,
    missing_writes: Option<&String>,
) -> QuorateClusterStatus {
    let next = match (other_cluster(facts, diagnosis.contacts), diagnosis.advice(), missing_writes)
    {
        (Some(other), ..) => other,
        (None, Advice::MostAnswer, Some(missing)) => missing.clone(),
        (None, advice, _) => advice.to_string(),
    };
    let mut status = of(facts, next, |member| diagnosis.condition(member));
    diagnosis.complete(&mut status);
    note_ports(&mut status, facts, diagnosis.contacts.profiles().chain([diagnosis.own]));
    status.leaderless_name.clone_from(&diagnosis.own.name);
    status.leaderless_id = diagnosis.own.member_id().get();
    status
}

/// The status at a machine that is no member yet, and waits for this reason.
pub(crate) fn before_start(name: &str, wait: &str) -> QuorateClusterStatus {
    let mut status = QuorateClusterStatus::default();
    status.next = format!("does not run on this machine, which waits: {wait}");
    status.leaderless_name = name.into();
    status
}

/// One row for each machine that answers at a listed address, and for each failure there.
pub(super) fn listed_at(contacts: &Contacts, url: &str) -> Vec<QuorateClusterMember> {
    let describe = |reply: Option<&Reply>| {
        let mut row = QuorateClusterMember::default();
        row.name.extend(reply.and_then(Reply::profile).map(|machine| machine.name.as_str()));
        row.peer_urls.push(url.into());
        row.role = "listed".into();
        row.is_automatic = true;
        row.condition = match reply {
            None => "unknown".into(),
            Some(Reply::Failed(why)) => why.clone(),
            Some(Reply::Unsupported) => "runs etcd or an older release".into(),
            Some(Reply::Profile(machine)) if machine.is_open => {
                format!("answers as a member of cluster {}", machine.cluster_id())
            }
            Some(Reply::Profile(_)) => "answers, and is no member".into(),
        };
        row
    };
    let mut rows: Vec<_> = contacts.replies(url).iter().map(Some).map(describe).collect();
    if rows.is_empty() {
        rows.push(describe(None));
    }
    rows.dedup();
    rows
}

/// The sentence to append if one of these machines serves clients that nobody has vouched for.
pub(super) fn exposure<'a>(facts: &Facts, machines: impl Iterator<Item = &'a Profile>) -> String {
    let open = machines.filter(|machine| machine.is_open_to_all);
    let names: Vec<&str> = open.map(|machine| machine.name.as_str()).collect();
    if names.is_empty() || facts.auth.auth_store.is_enabled() {
        return String::new();
    }
    format!(
        ". The client port of {} is open to everybody: set --client-cert-auth and \
         --trusted-ca-file, or enable authentication",
        names.join(" and ")
    )
}

/// Adds to each member's row the ports without TLS that it has named.
pub(super) fn note_ports<'a>(
    status: &mut QuorateClusterStatus,
    facts: &Facts,
    answers: impl Iterator<Item = &'a Profile>,
) {
    for answer in answers.filter(|answer| answer.is_peer(facts)) {
        let Some(row) = status.members.iter_mut().find(|row| row.id == answer.member_id().get())
        else {
            continue;
        };
        row.urls_without_tls = bounded(&answer.urls_without_tls).cloned().collect();
    }
}

/// A machine that has once run alone has a cluster of its own, whatever `--join` says later.
fn other_cluster(facts: &Facts, contacts: &Contacts) -> Option<String> {
    let other = contacts.profiles().find(|other| other.is_open && !other.is_peer(facts))?;
    Some(format!(
        "finds that {} has the data of another cluster. Move the data directory away on the \
         machines whose data does not count, or correct --join",
        if other.url.is_empty() { &other.name } else { &other.url }
    ))
}

pub(super) fn cause_of_silence<'a>(contacts: &'a Contacts, member: &Member) -> &'a str {
    match member.peer_ur_ls.iter().find_map(|url| contacts.failure_at(url)) {
        Some(why) => why,
        None if contacts.has_tried(&member.peer_ur_ls) => "its data is not at its address",
        None => "unknown",
    }
}

impl Planner<'_> {
    /// The status, with the reason for the step that is due. `callers` has the URL and name of each
    /// machine that has asked to be added or followed.
    pub(super) fn status<'a>(
        &self,
        step: Option<StepReason<'_>>,
        callers: impl Iterator<Item = (&'a String, &'a String)>,
    ) -> QuorateClusterStatus {
        let concern = self.concern(step, callers);
        let next = concern.as_deref().unwrap_or("has nothing to do");
        let next = format!("{next}{}", exposure(self.facts, self.answers()));
        let mut status = of(self.facts, next, |member| self.condition(member));
        note_ports(&mut status, self.facts, self.answers());
        status.is_active = self.pause().is_none();
        status.is_settled = concern.is_none();
        status.has_other_cluster = other_cluster(self.facts, self.contacts).is_some();
        status
    }

    /// The most urgent thing that the cluster does or waits for.
    fn concern<'a>(
        &self,
        step: Option<StepReason<'_>>,
        mut callers: impl Iterator<Item = (&'a String, &'a String)>,
    ) -> Option<String> {
        if let Some(full) = self.full_disks() {
            return Some(full);
        }
        if let Some(pause) = self.pause() {
            return Some(format!("changes nothing while {pause}"));
        }
        if let Some(step) = step {
            return Some(step.to_string());
        }
        if !self.has_asked_all() {
            return Some("asks the members".into());
        }
        if let Some(Profile { name, .. }) = self.obstacle_to_requests() {
            return Some(format!(
                "retires no machine while {name} runs an earlier release: upgrade it"
            ));
        }
        other_cluster(self.facts, self.contacts)
            .or_else(|| callers.find_map(|(url, name)| self.why_unreachable(url, name)))
            .or_else(|| self.newcomers().next().map(|newcomer| self.why_not_added(newcomer)))
            .or_else(|| self.wait())
            .or_else(|| self.why_leader_not_followed())
            .or_else(|| self.warning())
    }

    /// Says that writes fail, if the voters with space are no majority.
    fn full_disks(&self) -> Option<String> {
        let is_full = |voter: &&Member| {
            self.answer_of(voter).and_then(Profile::defect) == Some(Defect::DiskLow)
        };
        let full: Vec<String> = self.facts.voters().filter(is_full).map(label).collect();
        (!full.is_empty() && 2 * full.len() >= self.own.count_voters()).then(|| {
            format!(
                "refuses writes that need space, because the disks of {} are nearly full. Make \
                 room there, or delete keys, compact and defragment",
                full.join(" and ")
            )
        })
    }

    fn warning(&self) -> Option<String> {
        if let Some(spare) = self.spares().find(|spare| self.is_kept_apart(spare)) {
            return Some(format!(
                "sends no entries to {}: the leader's log says why",
                label(spare)
            ));
        }
        let alarm = self.facts.alarms.first()?.alarm().as_str_name();
        Some(format!("has the alarm {alarm}: see `alarm list`"))
    }

    fn why_unreachable(&self, url: &String, name: &str) -> Option<String> {
        let own = (self.own.url == *url).then_some(self.own);
        let found: Vec<_> = self.contacts.at(core::slice::from_ref(url)).chain(own).collect();
        if let Some(other) = found.last()
            && found.iter().all(|machine| machine.name != name)
        {
            return Some(format!(
                "cannot reach {name}, because {url} leads to {}. Correct the \
                 --initial-advertise-peer-urls of {name}",
                other.name
            ));
        }
        let why = self.contacts.failure_at(url)?;
        Some(format!(
            "cannot reach {url}, which has asked to join: {why}. If that lasts, read its log, \
             open that port, or correct its --initial-advertise-peer-urls"
        ))
    }

    fn why_leader_not_followed(&self) -> Option<String> {
        let Profile { name, url, .. } = self.own;
        (!self.is_leader_reached()).then(|| {
            format!(
                "follows {name} to {url} once a member has reached it there. If that lasts, open \
                 that port, or correct its --initial-advertise-peer-urls"
            )
        })
    }

    fn why_not_added(&self, newcomer: &Profile) -> String {
        let Profile { name, url, .. } = newcomer;
        let Some(holder) = self.own.member_at(url) else {
            return format!("cannot add {name}: there are {SPARES_MAX} spares already");
        };
        if self.own.is_continued_by(holder, newcomer) {
            return format!("waits for {name} to open");
        }
        format!("cannot add {name}: {} was added by hand at {url}", label(holder))
    }

    /// The replacement that is due for a voter which does not work.
    fn replacement(&self, voter: &Member) -> String {
        let limit = self.settings.replace_after;
        if self.is_retired(voter) || self.health(voter).time_failing(self.now) >= Some(limit) {
            return format!("replaces {}", label(voter));
        }
        let state = if self.is_silent(voter) { "silence" } else { "trouble" };
        format!("replaces {} after {limit:?} of {state}", label(voter))
    }

    fn wait(&self) -> Option<String> {
        if let Some(leaving) = self.leaving() {
            let leaving = label(leaving);
            return Some(format!("removes {leaving} after its last calls, if a quorum keeps up"));
        }
        let voters = self.own.count_voters();
        let wanted = voters_wanted(self.facts);
        if voters > wanted {
            return Some("removes a voter once the others have kept up for a while".into());
        }
        if voters < wanted {
            return Some(format!("adds a voter, {}", self.prospect()));
        }
        if let Some(voter) = self.retired_voter().or_else(|| self.failing_voter()) {
            if !self.is_managed(voter) {
                return Some(format!("does not replace {}, which was added by hand", label(voter)));
            }
            return Some(format!("{}, {}", self.replacement(voter), self.prospect()));
        }
        let lagging = self.facts.voters().find(|voter| !self.is_in_sync(voter))?;
        Some(format!("waits for {} to catch up", label(lagging)))
    }

    /// A voter that does not work, and if possible one that the cluster can replace.
    fn failing_voter(&self) -> Option<&Member> {
        let voters = self.facts.voters();
        let failing = voters.filter(|voter| self.is_silent(voter) || self.is_failing(voter));
        failing.max_by_key(|voter| self.is_managed(voter))
    }

    /// Says when a spare can get a vote.
    fn prospect(&self) -> String {
        let usable =
            self.promotable_spares().filter(|spare| !self.is_silent(spare)).filter(|spare| {
                self.answer_of(spare).and_then(Profile::defect) != Some(Defect::DiskLow)
            });
        let Some(best) = usable.max_by_key(|spare| self.is_stable(spare)) else {
            return format!("once there is a spare: {}", self.way_to_spare());
        };
        if !self.is_stable(best) {
            return format!("once {} has caught up", label(best));
        }
        format!("if a quorum keeps up: {} is ready", label(best))
    }

    fn way_to_spare(&self) -> String {
        let mut empty = self.contacts.profiles().filter(|machine| !machine.is_open);
        match empty.find(|machine| !self.facts.roster.is_retired(&machine.name)) {
            Some(machine) => format!("{} is joining. If that lasts, read its log", machine.name),
            None => "start another machine with --join".into(),
        }
    }

    fn is_silent(&self, member: &Member) -> bool {
        self.health(member).silence(self.now).is_some()
    }

    fn is_in_sync(&self, member: &Member) -> bool {
        self.health(member).time_in_sync(self.now).is_some()
    }

    /// Whether a spare answers, and yet the only voter has not found that their logs agree.
    fn is_kept_apart(&self, spare: &Member) -> bool {
        self.kept_spares.contains(&MemberId(spare.id)) && self.answer_of(spare).is_some()
    }

    fn condition(&self, member: &Member) -> String {
        let health = self.health(member);
        if health.is_unsupported {
            return "runs etcd or an older release".into();
        }
        if let Some(silence) = health.silence(self.now) {
            let why = cause_of_silence(self.contacts, member);
            return format!("silent for {}s: {why}", silence.as_secs());
        }
        if self.is_kept_apart(member) {
            return "may have writes that the leader lacks".into();
        }
        if self.is_in_sync(member) {
            return "healthy".into();
        }
        let Some(answer) = self.answer_of(member) else { return "unknown".into() };
        if !answer.defect.is_empty() {
            return answer.defect.clone();
        }
        if !answer.follows(self.own.member_id()) {
            return "hears no leader".into();
        }
        let behind = self.facts.committed.get().saturating_sub(answer.applied);
        let stall = if self.is_failing(member) { ", and applies none" } else { "" };
        format!("{behind} entries behind{stall}")
    }
}
