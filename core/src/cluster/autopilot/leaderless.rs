//! Explains why a cluster has no leader, from the answers that one machine gets.
//!
//! A recovery can lose acknowledged writes. So it is advised only if machines have shown that the
//! data of the voters is gone, and never because they are silent.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use quorate_proto::etcdserverpb::{Member, QuorateClusterStatus};

use super::Profile;
use super::contacts::Contacts;
use super::founders::natural_order;
use super::status::{cause_of_silence, label};
use crate::evidence::{Action, PeerPrecedence, Relation, Situation, compare, decide};
use crate::ids::MemberId;

/// The data that an operator is willing to give up for a recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Force {
    /// Only that of machines which have shown that they have lost it.
    No,
    /// Also that of silent machines, and that in the backup.
    OverSilence,
    /// Also that of members which answer. The operator has named the member that goes on.
    OverNewerData,
}

/// The reason why a machine sees no leader. It is displayed with its remedy, as the rest of a
/// sentence that begins with the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Advice {
    LeaderUnheard { url: Option<String> },
    AwaitData,
    MostAnswer,
    AwaitFounders,
    FewHaveData,
    StartVoters { labels: Vec<String> },
    StartHolder { label: String },
    Recover { name: String },
    Restore,
}

/// The answers that one machine has got, from which it tells why there is no leader.
pub(super) struct Diagnosis<'a> {
    pub(super) own: &'a Profile,
    /// The member whose list of members counts. It is `own` if that has data.
    pub(super) source: &'a Profile,
    pub(super) contacts: &'a Contacts,
}

impl Diagnosis<'_> {
    fn answers(&self) -> impl Iterator<Item = &Profile> {
        let cluster = self.source.evidence();
        let all = [self.own].into_iter().chain(self.contacts.profiles());
        all.filter(move |answer| answer.is_in(&cluster))
    }

    fn answer_of(&self, member: &Member) -> Option<&Profile> {
        self.answers().find(|answer| answer.has_id_of(member))
    }

    fn voters(&self) -> impl Iterator<Item = &Member> {
        self.source.members.iter().filter(|member| !member.is_learner)
    }

    /// A member that leads, or follows another than this one.
    fn find_member_with_leader(&self) -> Option<&Profile> {
        self.answers().find(|answer| answer.has_leader() && !answer.follows(self.own.member_id()))
    }

    fn is_unsupported(&self, member: &Member) -> bool {
        self.contacts.is_unsupported(&member.peer_ur_ls)
    }

    /// Whether another process has taken the member's place, without its data.
    fn is_lost(&self, member: &Member) -> bool {
        if self.answer_of(member).is_some() {
            return false;
        }
        let is_taken = |url| {
            let mut machines = self.contacts.at(core::slice::from_ref(url));
            machines.any(|it| !it.is_open && !self.source.is_continued_by(member, it))
        };
        // The member may still be at a URL that is only silent.
        member.peer_ur_ls.iter().all(is_taken)
    }

    /// Whether the voters cannot elect a leader without so many of them.
    fn blocks_elections(&self, absent: usize) -> bool {
        absent > 0 && 2 * absent >= self.source.count_voters()
    }

    fn is_majority_lost(&self) -> bool {
        let lost = self.voters().filter(|voter| self.is_lost(voter)).count();
        self.source.has_begun()
            && self.find_member_with_leader().is_none()
            && self.blocks_elections(lost)
    }

    /// A voter or spare that does not answer, and may have newer data than those that do.
    fn silent_holder(&self) -> Option<&Member> {
        let may_have_data = |member: &&Member| {
            !member.is_learner || self.source.roster.contains(MemberId(member.id))
        };
        let mut holders = self.source.members.iter().filter(may_have_data);
        holders.find(|member| self.answer_of(member).is_none() && !self.is_lost(member))
    }

    /// The member from which a recovery loses least.
    fn newest(&self) -> Option<&Profile> {
        let votes = |answer: &Profile| self.voters().any(|voter| answer.has_id_of(voter));
        let mut usable: Vec<_> = self.answers().filter(|answer| answer.has_usable_data()).collect();
        // Members with equal data must agree on one of them.
        usable.sort_by_key(|answer| {
            (!votes(answer), natural_order(&answer.name), answer.member_id())
        });
        usable.into_iter().reduce(|best, other| if is_older(best, other) { other } else { best })
    }

    pub(super) fn condition(&self, member: &Member) -> String {
        match self.answer_of(member) {
            Some(answer) if answer.defect.is_empty() => "answers".into(),
            Some(answer) => format!("answers, but {}", answer.defect),
            None if self.is_unsupported(member) => "runs etcd or an older release".into(),
            None => cause_of_silence(self.contacts, member).into(),
        }
    }

    pub(super) fn advice(&self) -> Advice {
        if let Some(find_member_with_leader) = self.find_member_with_leader() {
            return Advice::LeaderUnheard { url: find_member_with_leader.leader_url().cloned() };
        }
        if self.is_majority_lost() {
            return self.advice_after_loss();
        }
        if self.voters().next().is_none() {
            return Advice::AwaitData;
        }
        let unanswered = self.voters().filter(|voter| self.answer_of(voter).is_none());
        let absent: Vec<&Member> = unanswered.filter(|voter| !self.is_unsupported(voter)).collect();
        // An emptied voter answers, but does not vote before a leader has filled it.
        let answers = self.voters().filter_map(|voter| self.answer_of(voter));
        let abstaining = answers.filter(|it| self.source.has_begun() && !it.has_usable_data());
        if absent.is_empty() || !self.blocks_elections(absent.len() + abstaining.count()) {
            return Advice::MostAnswer;
        }
        let labels: Vec<String> =
            absent.into_iter().filter(|voter| !self.is_lost(voter)).map(label).collect();
        if !labels.is_empty() {
            return Advice::StartVoters { labels };
        }
        if self.source.has_begun() { Advice::FewHaveData } else { Advice::AwaitFounders }
    }

    fn advice_after_loss(&self) -> Advice {
        if let Some(silent) = self.silent_holder() {
            return Advice::StartHolder { label: label(silent) };
        }
        match self.newest() {
            Some(newest) => Advice::Recover { name: newest.name.clone() },
            None => Advice::Restore,
        }
    }

    /// Adds what `cluster recover` needs to know.
    pub(super) fn complete(&self, status: &mut QuorateClusterStatus) {
        status.is_majority_lost = self.is_majority_lost();
        if let Some(newest) = self.newest() {
            status.newest_name.clone_from(&newest.name);
            status.newest_id = newest.member_id().get();
        }
    }

    /// Checks that this member may become the only voter.
    pub(super) fn check_recovery(&self, force: Force) -> Result<(), String> {
        if self.own.has_leader() {
            return Err("the cluster has a leader".into());
        }
        if !self.own.has_usable_data() {
            return Err("this member has no usable data".into());
        }
        let refuse = || Err(format!("the cluster {}", self.advice()));
        if self.find_member_with_leader().is_some() {
            return refuse();
        }
        if force == Force::OverNewerData {
            return Ok(());
        }
        // Machines that return may still bring all data.
        let may_return = !self.is_majority_lost() || self.silent_holder().is_some();
        if may_return && force == Force::No {
            return refuse();
        }
        // A copy of this member has its ID, too.
        let is_other = |machine: &&Profile| {
            machine.member_id() != self.own.member_id() || machine.url != self.own.url
        };
        if let Some(newest) = self.newest().filter(is_other) {
            return Err(format!("recover {}, whose data is at least as new", newest.name));
        }
        self.answers().try_for_each(|other| self.check_nothing_given_up(other))
    }

    /// That member may be damaged, may still be starting, or may have another history.
    fn check_nothing_given_up(&self, other: &Profile) -> Result<(), String> {
        let relation = compare(&self.own.evidence(), &other.evidence());
        if decide(Situation::Recovering, relation, PeerPrecedence::None) != Action::Refuse {
            return Ok(());
        }
        let hindrance = match relation {
            Relation::Forked => "it lacks others: their logs have parted".into(),
            _ if other.defect.is_empty() => "it is not ready".into(),
            _ => other.defect.clone(),
        };
        Err(format!(
            "{} has writes that {own} lacks, but {hindrance}. To give them up, run `quorate ctl \
             cluster recover {own} --force`",
            other.name,
            own = self.own.name
        ))
    }
}

/// Whether the other member's log has entries that count, and that this one's lacks.
fn is_older(one: &Profile, other: &Profile) -> bool {
    matches!(compare(&one.evidence(), &other.evidence()), Relation::Behind | Relation::Shorter)
}

impl fmt::Display for Advice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const LOST: &str = "has lost the data of most voters";
        match self {
            Self::LeaderUnheard { url } => write!(
                f,
                "has a leader at {}, from which this machine has not heard. If that lasts, repair \
                 the network between them. If this machine's address has changed, restart it",
                url.as_deref().unwrap_or("an unknown address")
            ),
            Self::AwaitData => write!(f, "waits for a leader, which must send the cluster's data"),
            Self::MostAnswer => write!(
                f,
                "waits for a leader, although most voters answer. If that lasts, check their \
                 disks, that each reaches the others, and that proxies pass the header Upgrade"
            ),
            Self::AwaitFounders => write!(f, "waits for its other founders"),
            Self::FewHaveData => write!(
                f,
                "waits for a leader, but the voters with usable data are no majority. If that \
                 lasts, read their logs, and the manual's page about a lost majority"
            ),
            Self::StartVoters { labels } => write!(
                f,
                "waits for a leader, which needs most voters. If that lasts, start {}, or repair \
                 the connection. If a disk is gone for good, start an empty machine at its address",
                labels.join(" and ")
            ),
            Self::StartHolder { label } => write!(
                f,
                "{LOST}. Start {label}, which may have the newest data. If it is gone for good, \
                 too, run `quorate ctl cluster recover --force`"
            ),
            Self::Recover { name } => write!(
                f,
                "{LOST}. If their disks cannot come back, run `quorate ctl cluster recover` with \
                 the endpoint of {name}, which may lack the last writes"
            ),
            Self::Restore => write!(
                f,
                "{LOST}. If their disks cannot come back, empty all machines, and start them with \
                 --restore-from"
            ),
        }
    }
}
