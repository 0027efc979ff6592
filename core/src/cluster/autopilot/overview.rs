//! Reports the condition of all members from a member that runs without `--join`. Such a member
//! polls the others only while an operator asks for the status, so it has one answer from each and
//! no history.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;

use quorate_proto::etcdserverpb::Member;

use super::Profile;
use super::contacts::Contacts;
use crate::ids::MemberId;
use crate::member::Facts;

/// Entries that a member may lack in one answer: under load, some are always on their way.
const LAG_MAX: u64 = 1_000;

#[derive(Debug, Default)]
pub(super) struct Overview {
    /// The entries that each member lacked when its last answer arrived.
    lags: BTreeMap<MemberId, u64>,
}

impl Overview {
    pub(super) fn note_answers<'a>(
        &mut self,
        facts: &Facts,
        answers: impl Iterator<Item = &'a Profile>,
    ) {
        for answer in answers.filter(|answer| answer.is_peer(facts)) {
            self.lags
                .insert(answer.member_id(), facts.committed.get().saturating_sub(answer.applied));
        }
        self.lags.retain(|id, _| facts.members.iter().any(|member| member.id == id.get()));
    }

    pub(super) fn condition(
        &self,
        facts: &Facts,
        own: &Profile,
        contacts: &Contacts,
        member: &Member,
    ) -> String {
        let mut answers = [own].into_iter().chain(contacts.at(&member.peer_ur_ls));
        let Some(answer) = answers.find(|answer| answer.is_member(facts, MemberId(member.id)))
        else {
            return describe_absence(contacts, member);
        };
        if !answer.defect.is_empty() {
            return answer.defect.clone();
        }
        if !answer.has_leader() {
            return "hears no leader".into();
        }
        match self.lags.get(&MemberId(member.id)) {
            Some(lag) if *lag > LAG_MAX => format!("{lag} entries behind"),
            _ => "healthy".into(),
        }
    }
}

fn describe_absence(contacts: &Contacts, member: &Member) -> String {
    if contacts.is_unsupported(&member.peer_ur_ls) {
        return "runs etcd or an older release".into();
    }
    if !contacts.has_tried(&member.peer_ur_ls) {
        return "unknown".into();
    }
    format!("silent: {}", super::status::cause_of_silence(contacts, member))
}
