//! Tells operators the condition of each member, what comes next, and what that waits for.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use quorate_proto::etcdserverpb::{Member, QuorateClusterMember, QuorateClusterStatus};

use super::contacts::Contacts;
use super::founders::natural_order;
use super::leaderless::Findings;
use super::plan::{Plan, SPARES_MAX};
use super::profile::DISK_LOW;
use super::{Profile, Reply};
use crate::ids::{ClusterId, MemberId};
use crate::member::Facts;
use crate::time::Duration;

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
    let describe = |member: &Member| {
        let (id, mut it) = (MemberId(member.id), QuorateClusterMember::default());
        (it.id, it.name) = (member.id, member.name.clone());
        (it.peer_urls, it.is_automatic) = (member.peer_ur_ls.clone(), facts.roster.contains(id));
        it.role = String::from(match member.is_learner {
            false if facts.role.leader == Some(id) => "leader",
            false => "voter",
            true if it.is_automatic => "spare",
            true => "learner",
        });
        it.condition = condition(member);
        it
    };
    let mut members: Vec<&Member> = facts.members.iter().collect();
    members.sort_by_key(|member| natural_order(&member.name));
    let mut status = QuorateClusterStatus::default();
    (status.voters, status.voters_wanted) = (facts.voters().count() as u32, facts.roster.voters);
    (status.next, status.members) = (next, members.into_iter().map(describe).collect());
    status.retired.clone_from(&facts.roster.retired);
    status
}

/// The status at a member that has no leader, and asks the others itself.
pub(super) fn without_leader(facts: &Facts, findings: &Findings<'_>) -> QuorateClusterStatus {
    let next = other_cluster(facts, findings.contacts).unwrap_or_else(|| findings.advice());
    let mut status = of(facts, next, |member| findings.condition(member));
    findings.complete(&mut status);
    // The first leader writes the roster.
    if findings.own.has_join && !findings.own.has_begun() {
        status.members.iter_mut().for_each(|founder| founder.is_automatic = true);
    }
    status.leaderless_name.clone_from(&findings.own.name);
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
        (row.role, row.is_automatic) = ("listed".into(), true);
        row.condition = match reply {
            None => "unknown".into(),
            Some(Reply::Failed(why)) => why.clone(),
            Some(Reply::Unsupported) => "runs etcd or an older release".into(),
            Some(Reply::Profile(machine)) if machine.is_open => {
                format!("answers as a member of cluster {}", ClusterId(machine.cluster))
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

/// A machine that has once run alone has a cluster of its own, whatever `--join` says later.
fn other_cluster(facts: &Facts, contacts: &Contacts) -> Option<String> {
    let other = contacts.profiles().find(|it| it.is_open && !it.is_peer(facts))?;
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

impl Plan<'_> {
    /// The status, with the sentence of the step that is due. `callers` has the URL and name of
    /// each machine that has asked to be added or followed.
    pub(super) fn status<'a>(
        &self,
        step: Option<String>,
        callers: impl Iterator<Item = (&'a String, &'a String)>,
    ) -> QuorateClusterStatus {
        let pause = self.pause();
        let other = other_cluster(self.facts, self.contacts);
        let has_other_cluster = other.is_some();
        let next = match (&pause, step) {
            (Some(why), _) => Some(format!("changes nothing while {why}")),
            (None, None) if !self.has_asked_all() => Some("asks the members".into()),
            (None, step) => {
                let step = step.or_else(|| self.obstacle_to_requests());
                step.or(other).or_else(|| self.refusal(callers)).or_else(|| self.wait())
            }
        };
        let next = next.or_else(|| {
            let spare = self.spares().find(|it| self.is_kept_apart(it))?;
            Some(format!("sends no entries to {}: the leader's log says why", label(spare)))
        });
        let alarm = self.facts.alarms.first().map(|it| it.alarm().as_str_name());
        let next = next.or_else(|| Some(format!("has the alarm {}: see `alarm list`", alarm?)));
        let is_settled = next.is_none();
        let mut next = next.unwrap_or_else(|| "has nothing to do".into());
        next +=
            &exposure(self.facts, self.facts.members.iter().filter_map(|it| self.answer_of(it)));
        let mut status = of(self.facts, next, |member| self.condition(member));
        (status.is_active, status.is_settled) = (pause.is_none(), is_settled);
        status.has_other_cluster = has_other_cluster;
        status
    }

    /// Why a machine that has asked is not added or followed.
    fn refusal<'a>(
        &self,
        mut callers: impl Iterator<Item = (&'a String, &'a String)>,
    ) -> Option<String> {
        let unreachable = callers.find_map(|(url, name)| {
            let own = Some(self.own).filter(|it| it.url == *url);
            let found = self.contacts.at(core::slice::from_ref(url)).chain(own);
            if let Some(other) =
                found.max_by_key(|it| it.name == *name).filter(|it| it.name != *name)
            {
                return Some(format!(
                    "cannot reach {name}, because {url} leads to {}. Correct the \
                     --initial-advertise-peer-urls of {name}",
                    other.name
                ));
            }
            let why = self.contacts.failure_at(url)?;
            Some(format!(
                "cannot reach {url}, which has asked to join: {why}. If it has ended, read its \
                 log. Otherwise open that port, or correct its --initial-advertise-peer-urls"
            ))
        });
        unreachable.or_else(|| {
            let newcomer = self.newcomers().next()?;
            let (name, url) = (&newcomer.name, &newcomer.url);
            Some(match self.own.member_at(url) {
                Some(it) if self.own.is_continued_by(it, newcomer) => {
                    format!("waits for {name} to open")
                }
                Some(it) => format!("cannot add {name}: {} was added by hand at {url}", label(it)),
                None => format!("cannot add {name}: there are {SPARES_MAX} spares already"),
            })
        })
    }

    /// The replacement that is due for a voter which does not work.
    fn replacement(&self, voter: &Member) -> String {
        let limit = self.settings.replace_after;
        if self.is_retired(voter) || self.health(voter).time_failing(self.now) >= Some(limit) {
            return format!("replaces {}", label(voter));
        }
        let state = if self.is_silent_for(voter, Duration::ZERO) { "silence" } else { "trouble" };
        format!("replaces {} after {limit:?} of {state}", label(voter))
    }

    fn wait(&self) -> Option<String> {
        if let Some(leaving) = self.leaving() {
            let leaving = label(leaving);
            return Some(format!("removes {leaving} after its last calls, if a quorum keeps up"));
        }
        let (voters, wanted) = (self.own.count_voters(), self.facts.roster.voters());
        let is_silent = |it: &Member| self.is_silent_for(it, Duration::ZERO);
        let lagging =
            self.facts.voters().find(|it| self.health(it).time_in_sync(self.now).is_none());
        let failing = self.facts.voters().filter(|it| is_silent(it) || self.is_failing(it));
        let goal = match self.retired_voter().or(failing.max_by_key(|it| self.is_managed(it))) {
            _ if voters > wanted => {
                return Some("removes a voter once the others have kept up for a while".into());
            }
            _ if voters < wanted => "adds a voter".into(),
            Some(it) if !self.is_managed(it) => {
                return Some(format!("does not replace {}, which was added by hand", label(it)));
            }
            Some(it) => self.replacement(it),
            None => return lagging.map(|it| format!("waits for {} to catch up", label(it))),
        };
        let has_space = |it: &&Member| self.answer_of(it).is_none_or(|it| it.defect != DISK_LOW);
        let spares = self.successors().filter(|it| !is_silent(it)).filter(has_space);
        Some(match spares.max_by_key(|it| self.is_stable(it)) {
            None => format!("{goal}, once there is a spare: start another machine with --join"),
            Some(it) if !self.is_stable(it) => format!("{goal}, once {} has caught up", label(it)),
            Some(it) => format!("{goal}, if a quorum keeps up: {} is ready", label(it)),
        })
    }

    /// Whether a spare answers, and yet the only voter has not found that their logs agree.
    fn is_kept_apart(&self, spare: &Member) -> bool {
        self.kept_spares.contains(&MemberId(spare.id)) && self.answer_of(spare).is_some()
    }

    fn condition(&self, member: &Member) -> String {
        let health = self.health(member);
        match (health.silence(self.now), self.answer_of(member)) {
            _ if health.is_unsupported => "runs etcd or an older release".into(),
            (Some(silence), _) => {
                let why = cause_of_silence(self.contacts, member);
                format!("silent for {}s: {why}", silence.as_secs())
            }
            _ if self.is_kept_apart(member) => "may have writes that the leader lacks".into(),
            _ if health.time_in_sync(self.now).is_some() => "healthy".into(),
            (None, Some(answer)) if !answer.defect.is_empty() => answer.defect.clone(),
            (None, Some(answer)) if answer.leader != self.own.member => "hears no leader".into(),
            (None, Some(answer)) => {
                let behind = self.facts.committed.get().saturating_sub(answer.applied);
                let stall = if self.is_failing(member) { ", and applies none" } else { "" };
                format!("{behind} entries behind{stall}")
            }
            (None, None) => "unknown".into(),
        }
    }
}
