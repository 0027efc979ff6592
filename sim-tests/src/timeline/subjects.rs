//! What an event or a violation is about: calls, entries, revisions, keys.

use bytes::Bytes;

/// Something with a number that a sentence can name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    Call(u64),
    Entry(u64),
    Revision(u64),
    /// The compaction to this revision.
    Compaction(u64),
    Lease(u64),
    Stream(u64),
    Watch(u64),
    Term(u64),
    Member(u64),
}

impl Subject {
    /// The ID of a member.
    pub(super) const fn member(&self) -> Option<u64> {
        if let Self::Member(id) = self { Some(*id) } else { None }
    }
}

/// Subjects that a sentence names, such as "entry 11 of term 2 on member 2", in its order.
pub(super) fn named_in(text: &str) -> Vec<Subject> {
    let is_between = |char: char| !char.is_alphanumeric();
    let text = text.replace("compaction to ", "compacted ");
    let words: Vec<&str> = text.split(is_between).filter(|word| !word.is_empty()).collect();
    let subject = |pair: &[&str]| {
        let [name, number] = pair else { return None };
        let decimal = number.parse().ok();
        Some(match *name {
            "operation" | "call" => Subject::Call(decimal?),
            "entry" => Subject::Entry(decimal?),
            "revision" | "compaction" => Subject::Revision(decimal?),
            "compacted" => Subject::Compaction(decimal?),
            "lease" => Subject::Lease(decimal?),
            "stream" => Subject::Stream(decimal?),
            "watch" => Subject::Watch(decimal?),
            "term" => Subject::Term(decimal?),
            // As members print their IDs.
            "member" | "leader" => Subject::Member(u64::from_str_radix(number, 16).ok()?),
            _ => return None,
        })
    };
    words.windows(2).filter_map(subject).collect()
}

/// The times that a sentence names at `now`, in milliseconds: "at 12.345 s", or "for 80 ms".
pub(super) fn times_in(text: &str, now: u64) -> Vec<u64> {
    let words = Vec::from_iter(text.split([' ', ',', ':', ';', '(', ')']));
    let time = |pair: &[&str]| match *pair {
        [span, "ms"] => now.checked_sub(span.parse().ok()?),
        [time, "s"] => {
            let (seconds, fraction) = time.split_once('.')?;
            format!("{seconds}{fraction:0<3.3}").parse().ok()
        }
        _ => None,
    };
    words.windows(2).filter_map(time).collect()
}

/// Keys from the first up to the second, as in etcd's requests: an empty end means one key, and a
/// zero byte all that follow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Keys(pub(super) Bytes, pub(super) Bytes);

impl Keys {
    pub(super) fn overlap(&self, other: &Self) -> bool {
        self.begins_in(other) || other.begins_in(self)
    }

    fn begins_in(&self, other: &Self) -> bool {
        let Self(key, end) = other;
        match &end[..] {
            [] => self.0 == key,
            [0] => self.0 >= key,
            _ => self.0 >= key && self.0 < end,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sentence_names_its_subjects() {
        let text = "operation 7 (Put by client 2 on member d): entry 11, of term 2, lease: none";
        let expected =
            [Subject::Call(7), Subject::Member(13), Subject::Entry(11), Subject::Term(2)];
        assert_eq!(named_in(text), expected);
        assert_eq!(named_in("since the compaction to 9"), [Subject::Compaction(9)]);
        assert_eq!(times_in("since 1.5 s, and for 80 ms", 3_000), [1_500, 2_920]);
    }

    #[test]
    fn ranges_overlap_when_they_share_a_key() {
        let keys = |from: &'static str, to: &'static str| Keys(from.into(), to.into());
        let overlap = |a: &Keys, b: &Keys| a.overlap(b) && b.overlap(a);
        assert!(overlap(&keys("b", ""), &keys("a", "c")));
        assert!(overlap(&keys("b", ""), &keys("a", "\0")));
        assert!(overlap(&keys("b", "d"), &keys("a", "c")));
        assert!(!keys("c", "").overlap(&keys("a", "c")));
        assert!(!keys("a", "").overlap(&keys("b", "\0")));
    }
}
