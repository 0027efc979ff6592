//! The next step of a migration.
//!
//! ```text
//!   add a learner -> start it -> promote it -> (move the leader) -> remove an old member -> again
//!
//!   in place:  (move the leader) -> stop etcd, adopt its directory, start Quorate -> again
//! ```
//!
//! A member is added before another is removed, and only one is stopped at a time. So a majority of
//! three or more members is up at every moment.

use super::checks::{check_addition, check_adoption, check_cluster, check_releases, silence};
use super::flags::INITIAL_MEMBERS;
use super::survey::{Survey, SurveyedMember};
use super::{Arguments, Program};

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
    /// Start Quorate on the data of this member: only an operator can.
    Adopt(u64),
    /// The same for all members together.
    AdoptAll,
    /// All members run the program.
    Nothing,
}

/// Returns the next step, or why the cluster should not be changed now.
pub(super) fn next(survey: &Survey, args: &Arguments) -> Result<Step, String> {
    let to = args.to;
    if to == Program::Etcd && (args.is_in_place || args.is_all_at_once) {
        return Err(
            "etcd cannot adopt Quorate's data; leave --in-place and --all-at-once out".into()
        );
    }
    if !args.is_all_at_once {
        check_releases(survey)?;
    }
    check_cluster(survey, to)?;
    if args.is_all_at_once {
        let has_etcd = survey.members.iter().any(|member| member.runs(Program::Etcd));
        return Ok(if has_etcd { Step::AdoptAll } else { Step::Nothing });
    }
    let chosen = args.member.as_deref().map(|name| find(survey, name)).transpose()?;
    if let Some(member) = chosen.filter(|one| one.runs(to))
        && survey.members.iter().any(|other| other.status.is_some() && !other.runs(to))
    {
        return Err(format!("{} runs {} already; choose another --member", member.name, to.name()));
    }
    if args.is_in_place {
        return next_in_place(survey, to, chosen);
    }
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
    // The leader is replaced last, so that leadership moves only once.
    let old = survey.voters().filter(|one| !one.runs(to)).min_by_key(|one| one.is_leader());
    let size = match args.size {
        Some(size) => size.get(),
        None if old.is_none() => voters,
        None => infer_size(survey, to)?,
    };
    match chosen.or(old) {
        _ if old.is_none() && voters == size => Ok(Step::Nothing),
        _ if voters <= size => {
            check_addition(survey, to, &args.name, &args.peer_urls).map(|()| Step::Add)
        }
        Some(member) => {
            Ok(transfer_leadership(survey, member, to).unwrap_or(Step::Remove(member.id)))
        }
        None => Err(format!("there are more members than --size {size}; choose one with --member")),
    }
}

fn next_in_place(
    survey: &Survey,
    to: Program,
    chosen: Option<&SurveyedMember>,
) -> Result<Step, String> {
    if let Some(silent) = survey.members.iter().find(|member| member.status.is_none()) {
        return Err(silence(silent));
    }
    let old = survey.members.iter().filter(|member| member.runs(Program::Etcd));
    old.clone().try_for_each(check_adoption)?;
    // The member on this machine is the one that was examined.
    let next = old.min_by_key(|member| (member.is_leader(), member.local.is_none()));
    Ok(match next.map(|next| chosen.unwrap_or(next)) {
        Some(member) => transfer_leadership(survey, member, to).unwrap_or(Step::Adopt(member.id)),
        None => Step::Nothing,
    })
}

/// Finds a member by its ID, or by its name if no other has it.
fn find<'a>(survey: &'a Survey, name: &str) -> Result<&'a SurveyedMember, String> {
    let is_meant = |one: &&SurveyedMember| one.name == name || format!("{:x}", one.id) == name;
    match survey.members.iter().filter(is_meant).collect::<Vec<_>>()[..] {
        [member] => Ok(member),
        [] => Err(format!("no member has the name or ID {name}")),
        _ => Err(format!("several members are named {name}; give --member an ID")),
    }
}

/// Moves leadership away from a member that is about to go, if possible to one that stays.
fn transfer_leadership(survey: &Survey, member: &SurveyedMember, to: Program) -> Option<Step> {
    let others = survey.voters().filter(|other| other.id != member.id && member.is_leader());
    let successor = others.min_by_key(|other| !other.runs(to))?;
    Some(Step::MoveLeader { from: member.url.clone(), to: successor.id })
}

/// The number of voting members to end with, if the operator has not said it.
///
/// An even number of voters means that one was just added, or that one was removed to make room.
/// Mistaking a removal for an addition would shrink three members to one. The members'
/// `--initial-cluster` tells the cases apart: after an addition, the new member's names all voters,
/// and no other member's is longer.
fn infer_size(survey: &Survey, to: Program) -> Result<usize, String> {
    let voters = survey.voters().count();
    if !voters.is_multiple_of(2) {
        return Ok(voters);
    }
    let listed = |member: &SurveyedMember| member.flags.number(INITIAL_MEMBERS);
    let is_addition =
        |one: &SurveyedMember| one.runs(to) && listed(one).is_none_or(|it| it == voters as u64);
    let was_larger = survey.voters().any(|member| listed(member) > Some(voters as u64));
    if survey.voters().any(is_addition) && !was_larger {
        return Ok(voters - 1);
    }
    Err(format!(
        "the cluster has an even number of members; say how many it has in the end: --size {} if \
         one was removed to make room, --size {} if one was added, or --size {voters}",
        voters + 1,
        voters - 1
    ))
}

impl Step {
    /// Whether `--do` has nothing to do.
    pub(super) const fn needs_operator(&self) -> bool {
        matches!(self, Self::Start(_) | Self::Adopt(_) | Self::AdoptAll | Self::Nothing)
    }

    /// Describes the step.
    pub(super) fn describe(&self, survey: &Survey, to: Program) -> String {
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
            Self::Adopt(id) => format!("replace etcd by Quorate on the host of {}", name(*id)),
            Self::AdoptAll => "replace etcd by Quorate on all hosts, with a downtime".to_owned(),
            Self::Nothing => format!("nothing: all members run {program}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::super::flags::Flags;
    use super::super::hashes::KeyComparison;
    use super::super::survey::Status;
    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: Arguments,
    }

    fn next_with(survey: &Survey, flags: &str) -> Result<Step, String> {
        next(
            survey,
            &Line::parse_from(["migrate"].into_iter().chain(flags.split_whitespace())).args,
        )
    }

    /// Gives a member a command line.
    fn started(mut survey: Survey, member: usize, line: &str) -> Survey {
        survey.members[member].flags = Flags::parse(line.split(' ').map(str::to_owned).collect());
        survey
    }

    /// A member's program by a letter: `e` and `q`, in capitals for the leader; `-` does not
    /// answer; `l` is a learner of Quorate, `?` one that has not started.
    fn cluster(members: &str) -> Survey {
        let seen = |(id, letter): (u64, char)| {
            let program = match letter.to_ascii_lowercase() {
                'e' => Some(Program::Etcd),
                'q' | 'l' => Some(Program::Quorate),
                _ => None,
            };
            SurveyedMember {
                id,
                name: format!("m{id}"),
                url: format!("http://m{id}"),
                is_learner: "l?".contains(letter),
                status: program
                    .map(|program| Status::of(program, "3.7.4", letter.is_ascii_uppercase())),
                error: (letter == '-').then(|| "refused".to_owned()),
                ..SurveyedMember::default()
            }
        };
        Survey { members: (0..).zip(members.chars()).map(seen).collect(), ..Survey::default() }
    }

    /// Follows the steps until there is none, as a cluster would.
    fn follow(members: &str, flags: &str) -> String {
        let mut members = members.to_owned();
        let mut all = Vec::new();
        loop {
            let step = next_with(&cluster(&members), flags).expect("it is safe");
            let at = |id: u64| usize::try_from(id).expect("a small number");
            match step {
                Step::Nothing => return all.join(" "),
                Step::AdoptAll => members = members.replace('E', "Q").replace('e', "q"),
                Step::Add => members.push('?'),
                Step::Start(id) => members.replace_range(at(id)..=at(id), "l"),
                Step::Promote(id) | Step::Adopt(id) => members.replace_range(at(id)..=at(id), "q"),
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
        let expected = "Eee? Eeel Eeeq Eeq Eeq? Eeql Eeqq Eqq Eqq? Eqql Eqqq eQqq Qqq";
        assert_eq!(follow("Eee", ""), expected);
        assert_eq!(follow("E", ""), "E? El Eq eQ Q");
        assert!(follow("Ee", "--size 2").ends_with(" Qq"));
        assert_eq!(follow("Qq", "--size 3"), "Qq? Qql Qqq");
        assert_eq!(follow("Eee", "--in-place"), "Eqe Eqq eQq qQq");
        assert_eq!(follow("Eee", "--all-at-once"), "Qqq");
    }

    #[test]
    fn chosen_member_goes_next_and_hands_leadership_over_first() {
        let moved = |to| Ok(Step::MoveLeader { from: "http://m0".to_owned(), to });
        assert_eq!(next_with(&cluster("Eeeq"), "--member m2"), Ok(Step::Remove(2)));
        assert_eq!(next_with(&cluster("Eeeq"), "--member 0"), moved(3));
        assert_eq!(next_with(&cluster("Eee"), "--in-place --member m2"), Ok(Step::Adopt(2)));
        assert_eq!(next_with(&cluster("Eee"), "--in-place --member m0"), moved(1));
        assert_eq!(next_with(&cluster("Qqqq"), "--size 3 --member m1"), Ok(Step::Remove(1)));
    }

    #[test]
    fn unsafe_clusters_are_left_alone() {
        let old = |version| {
            let mut old = cluster("E");
            old.members[0].status = Some(Status::of(Program::Etcd, version, true));
            old
        };
        let mut twins = cluster("Eee");
        twins.members[2].name = "m1".to_owned();
        let keys = |keys| Survey { keys, ..cluster("E") };
        for (survey, flags, why) in [
            (cluster("Ee-"), "", "m2 does not answer: refused"),
            (cluster("Ee?"), "--in-place", "2 has not started"),
            (cluster("Ee"), "", "--size 3 if one was removed"),
            (started(cluster("Eq"), 1, "--initial-cluster=a=1,b=2,c=3"), "", "--size 3 if"),
            (started(cluster("Eq"), 1, "--initial-cluster=a=1"), "", "--size 3 if"),
            (cluster("Qqqq"), "--size 3", "choose one with --member"),
            (Survey { has_alarms: true, ..cluster("E") }, "", "alarm"),
            (keys(KeyComparison::Different), "", "different keys"),
            (keys(KeyComparison::Unknown("late".to_owned())), "", "cannot be compared: late"),
            (old("3.5.33"), "", "upgrade it to 3.6.14"),
            (old("3.4.23"), "--in-place", "or use --all-at-once"),
            (old("3.7.0"), "--in-place", "upgrade it to 3.7.1"),
            (cluster("Eel"), "--to etcd", "runs Quorate; remove it"),
            (cluster("Qqq"), "--to etcd --in-place", "etcd cannot adopt"),
            (cluster("Eeeq"), "--member m3", "m3 runs Quorate already"),
            (cluster("Eeeq"), "--member m9", "no member has the name or ID m9"),
            (cluster("E"), "--name m0", "a member is named m0 already"),
            (cluster("E"), "--name a,b", "has a comma"),
            (cluster("E"), "--peer-urls http://user@host:1", "would refuse the peer URL"),
            (twins, "", "\"m1\" of member 2 cannot stand"),
            (started(cluster("Eee"), 0, "--no-such-flag"), "--in-place", "refuse the flags of m0"),
        ] {
            let found = next_with(&survey, flags).expect_err(why);
            assert!(found.contains(why), "{found}");
        }
    }
}
