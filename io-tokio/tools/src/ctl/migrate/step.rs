//! The next step of a migration.
//!
//! ```text
//!   add a learner -> start it -> promote it -> (move the leader) -> remove an old member -> again
//! ```
//!
//! A member is added before another is removed, so a majority is up at every moment.

use super::survey::{Seen, Survey};
use super::{Program, flags};

/// A step. IDs are those of members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Add a learner.
    Add,
    /// Start the learner: only an operator can.
    Start(u64),
    Promote(u64),
    MoveLeader {
        /// Client URL of the present leader.
        from: String,
        to: u64,
    },
    Remove(u64),
    /// All members run the program.
    Nothing,
}

/// Returns the next step, or why the cluster should not be changed now.
pub(super) fn next(survey: &Survey, to: Program, size: Option<usize>) -> Result<Step, String> {
    if survey.has_alarms {
        return Err("an alarm is raised; see `alarm list`".to_owned());
    }
    if survey.has_difference {
        return Err("members have different keys; see `endpoint hashkv`".to_owned());
    }
    if let Some(silent) = survey.voters().find(|member| member.status.is_none()) {
        return Err(format!("member {} does not answer", silent.name));
    }
    check_versions(survey)?;
    flags::check_shown(survey)?;
    if let Some(learner) = survey.members.iter().find(|member| member.is_learner) {
        return match &learner.status {
            Some(status) if status.program != to => {
                let program = status.program.name();
                Err(format!("the learner {} runs {program}; remove it", learner.name))
            }
            Some(_) => Ok(Step::Promote(learner.id)),
            None => Ok(Step::Start(learner.id)),
        };
    }
    let voters = survey.voters().count();
    let (new, old): (Vec<&Seen>, Vec<&Seen>) = survey.voters().partition(|one| one.runs(to));
    if old.is_empty() && size.is_none_or(|size| voters <= size) {
        return Ok(Step::Nothing);
    }
    let is_even = voters.is_multiple_of(2);
    let size = match size {
        Some(size) => size,
        // An even number of members comes from the last addition.
        None if is_even && !new.is_empty() => voters - 1,
        None if is_even => {
            return Err(format!(
                "the cluster has an even number of members; confirm with --size {voters}"
            ));
        }
        None => voters,
    };
    if voters <= size {
        return Ok(Step::Add);
    }
    match (old.iter().find(|member| !member.is_leader()), new.first()) {
        (Some(member), _) => Ok(Step::Remove(member.id)),
        (None, Some(successor)) => {
            let leader = old.first().map(|leader| leader.url.clone());
            Ok(Step::MoveLeader { from: leader.unwrap_or_default(), to: successor.id })
        }
        (None, None) => Err(format!("there are more members than --size {size}")),
    }
}

/// All members that answer must have version 3.6 or later.
fn check_versions(survey: &Survey) -> Result<(), String> {
    let minor = |version: &str| {
        let mut parts = version.split('.').map(|part| part.parse::<u32>().unwrap_or(0));
        (parts.next().unwrap_or(0), parts.next().unwrap_or(0))
    };
    let versions = survey.members.iter().filter_map(|member| member.status.as_ref());
    let old = versions.map(|status| &status.version).find(|version| minor(version) < (3, 6));
    match old {
        Some(version) => Err(format!("a member has version {version}; upgrade all to 3.6 first")),
        None => Ok(()),
    }
}

impl Step {
    /// Describes the step.
    pub(super) fn tell(&self, survey: &Survey, to: Program) -> String {
        let name = |id: u64| {
            let member = survey.members.iter().find(|member| member.id == id);
            let name = member.map_or("", |member| &member.name);
            if name.is_empty() { format!("{id:x}") } else { name.to_owned() }
        };
        let program = to.name();
        match self {
            Self::Add => format!("add a member that runs {program}, as a learner"),
            Self::Start(id) => format!("start {program} as the new member {}", name(*id)),
            Self::Promote(id) => format!("promote {}, so that it votes", name(*id)),
            Self::MoveLeader { to, .. } => format!("make {} the leader", name(*to)),
            Self::Remove(id) => format!("remove {}; its process ends by itself", name(*id)),
            Self::Nothing => format!("nothing: all members run {program}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::survey::Status;
    use super::*;

    /// A member's program by a letter: `e` and `q`, in capitals for the leader; `-` does not
    /// answer; `l` is a learner of Quorate, `?` one that has not started.
    fn cluster(members: &str) -> Survey {
        let seen = |(id, letter): (u64, char)| {
            let program = match letter.to_ascii_lowercase() {
                'e' => Some(Program::Etcd),
                'q' | 'l' => Some(Program::Quorate),
                _ => None,
            };
            Seen {
                id,
                name: format!("m{id}"),
                url: format!("http://m{id}"),
                is_learner: "l?".contains(letter),
                status: program
                    .map(|program| Status::of(program, "3.7.4", letter.is_ascii_uppercase())),
            }
        };
        Survey { members: (0..).zip(members.chars()).map(seen).collect(), ..Survey::default() }
    }

    /// Follows the steps until there is none, as a cluster would.
    fn follow(mut members: String, to: Program, size: Option<usize>) -> Vec<String> {
        let mut all = Vec::new();
        loop {
            let step = next(&cluster(&members), to, size).expect("it is safe");
            let at = |id: u64| usize::try_from(id).expect("a small number");
            let letter = if to == Program::Quorate { "q" } else { "e" };
            match step {
                Step::Nothing => return all,
                Step::Add => members.push('?'),
                Step::Start(id) => members.replace_range(at(id)..=at(id), "l"),
                Step::Promote(id) => members.replace_range(at(id)..=at(id), letter),
                Step::MoveLeader { to, .. } => {
                    members = members.to_lowercase();
                    let next = members[at(to)..=at(to)].to_uppercase();
                    members.replace_range(at(to)..=at(to), &next);
                }
                Step::Remove(id) => drop(members.remove(at(id))),
            }
            all.push(members.clone());
        }
    }

    #[test]
    fn every_member_is_replaced_and_the_leader_last() {
        let steps = follow("Eee".into(), Program::Quorate, None);
        let expected = "Eee? Eeel Eeeq Eeq Eeq? Eeql Eeqq Eqq Eqq? Eqql Eqqq eQqq Qqq";
        assert_eq!(steps.join(" "), expected);
        assert_eq!(follow("E".into(), Program::Quorate, None).join(" "), "E? El Eq eQ Q");
        assert_eq!(follow("Ee".into(), Program::Quorate, Some(2)).last().unwrap(), "Qq");
    }

    #[test]
    fn unsafe_clusters_are_left_alone() {
        let why = |survey: &Survey| next(survey, Program::Quorate, None).expect_err("unsafe");
        assert!(why(&cluster("Ee-")).contains("m2 does not answer"));
        assert!(why(&cluster("Ee")).contains("--size 2"));
        assert!(why(&Survey { has_alarms: true, ..cluster("E") }).contains("alarm"));
        assert!(why(&Survey { has_difference: true, ..cluster("E") }).contains("different keys"));
        let mut old = cluster("E");
        old.members[0].status = Some(Status::of(Program::Etcd, "3.5.33", true));
        assert!(why(&old).contains("upgrade all to 3.6"));
        let other = next(&cluster("Eel"), Program::Etcd, None).expect_err("another program");
        assert!(other.contains("runs Quorate; remove it"), "{other}");
    }
}
