//! Decides whether a member without data has lost it, or starts for the first time.
//!
//! A member *has served* if it has run in its cluster before. The proof is that it is *published*:
//! the membership has the name and client URLs that it announced at its start.

use crate::ids::MemberId;

/// Returns whether member `id` has served, or `None` if the peers cannot tell yet. `listed` has the
/// members that the peers list, each with whether it is published.
///
/// Peers that have no data themselves list nobody as published. Their answers count only if all
/// other peers have answered too (`has_silent` is false).
pub fn has_served(id: MemberId, listed: &[(MemberId, bool)], has_silent: bool) -> Option<bool> {
    if listed.contains(&(id, true)) {
        return Some(true);
    }
    let can_tell = !has_silent || listed.iter().any(|(_, is_published)| *is_published);
    (can_tell && listed.contains(&(id, false))).then_some(false)
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    #[test]
    fn others_are_believed_if_they_have_data_or_all_answer() {
        let told = |own: Option<bool>, other: bool, has_silent: bool| {
            let own = own.map(|is_published| (MemberId(1), is_published));
            let listed: Vec<_> = own.into_iter().chain([(MemberId(2), other)]).collect();
            has_served(MemberId(1), &listed, has_silent)
        };
        assert_eq!(told(Some(true), false, true), Some(true));
        assert_eq!(told(Some(false), true, true), Some(false));
        assert_eq!(told(Some(false), false, false), Some(false));
        assert_eq!(told(Some(false), false, true), None);
        assert_eq!(told(None, true, false), None, "they do not know this member");
    }
}
