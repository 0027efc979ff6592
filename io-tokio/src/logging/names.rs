//! Names of the members, for log lines: operators know members by name, messages only by id.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use quorate_core::ids::MemberId;

/// Names and peer URLs of all members known since the start, also of removed ones. Clones share
/// them.
#[derive(Clone, Debug, Default)]
pub struct MemberNames(Arc<ArcSwap<BTreeMap<MemberId, KnownMember>>>);

#[derive(Clone, Debug, Default)]
struct KnownMember {
    name: String,
    urls: String,
}

impl MemberNames {
    /// Adds these members, each with its name and peer URLs, or replaces what was known of them.
    pub fn learn<'a>(&self, members: impl IntoIterator<Item = (MemberId, &'a str, &'a [String])>) {
        let mut known = BTreeMap::clone(&self.0.load());
        known.extend(members.into_iter().map(|(member, name, urls)| {
            (member, KnownMember { name: name.to_owned(), urls: urls.join(",") })
        }));
        self.0.store(Arc::new(known));
    }

    /// Returns the name of a member; empty if it is unknown or the member has not started yet.
    pub fn name(&self, member: MemberId) -> String {
        self.0.load().get(&member).map_or_else(String::new, |known| known.name.clone())
    }

    /// Returns the name of a member, or its id if the name is not known.
    pub fn name_or_id(&self, member: MemberId) -> String {
        let name = self.name(member);
        if name.is_empty() { member.to_string() } else { name }
    }

    /// Lists members by name, as in a sentence: `a, b and c`.
    pub fn list(&self, members: &[MemberId]) -> String {
        let mut names: Vec<String> =
            members.iter().map(|member| self.name_or_id(*member)).collect();
        names.sort();
        match names.as_slice() {
            [first @ .., last] if !first.is_empty() => format!("{} and {last}", first.join(", ")),
            names => names.concat(),
        }
    }

    /// Lists members with their peer URLs: `a=http://10.0.0.1:2380,b=http://10.0.0.2:2380`.
    pub fn list_urls(&self, members: &[MemberId]) -> String {
        let known = self.0.load();
        let urls = |member| known.get(member).map_or("", |known| known.urls.as_str());
        let all = members.iter().map(|member| {
            let name = self.name_or_id(*member);
            format!("{name}={}", urls(member))
        });
        let mut all: Vec<String> = all.collect();
        all.sort();
        all.join(",")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_listed_by_name_or_else_by_id() {
        let names = MemberNames::default();
        let urls = ["http://10.0.0.1:2380".to_owned()];
        names.learn([(MemberId(1), "a", &urls[..]), (MemberId(2), "b", &[])]);
        names.learn([(MemberId(3), "", &[][..])]);
        let [a, b, c] = [1, 2, 3].map(MemberId);
        assert_eq!(names.list(&[]), "");
        assert_eq!(names.list(&[a]), "a");
        assert_eq!(names.list(&[a, b]), "a and b");
        assert_eq!(names.list(&[c, b, a]), "3, a and b");
        assert_eq!(names.list_urls(&[b, a]), "a=http://10.0.0.1:2380,b=");
        assert_eq!(names.name(c), "");
    }
}
