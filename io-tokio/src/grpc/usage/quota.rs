//! Checks that a new quota would not stop all writes.
//!
//! A member compares its own bytes in use with its quota before each write. One member that has no
//! room raises the alarm NOSPACE, which stops the writes of all.

use quorate_proto::usage::Store;

use crate::units::show_bytes;

/// A quota must exceed the store's size by a tenth of that size, clamped to these bounds. The upper
/// bound is above the default of `--max-request-bytes`.
const ROOM_BYTES_MIN: u64 = 16_000;
const ROOM_BYTES_MAX: u64 = 2_000_000;

/// A member whose quota a change concerns.
pub(super) struct MemberStore {
    pub(super) name: String,
    /// The error says why the member's store is not known.
    pub(super) store: Result<Store, String>,
}

/// Refuses a quota that stops writes, or may do so. `None` stands for each member's own flag.
pub(super) fn check_room(
    members: &[MemberStore],
    current: Option<u64>,
    wanted: Option<u64>,
) -> Result<(), String> {
    if wanted == current {
        return Ok(());
    }
    let known = || members.iter().filter_map(|it| Some((&it.name, it.store.as_ref().ok()?)));
    // A member that lags will grow to the size of the others.
    let used = known().map(|(_, store)| store.bytes_in_use).max().unwrap_or(0);
    let needed = used.saturating_add((used / 10).clamp(ROOM_BYTES_MIN, ROOM_BYTES_MAX));
    let mut is_raised = wanted.is_some();
    for (name, store) in known() {
        let flag = store.quota_backend_bytes.unwrap_or(u64::MAX);
        let quota = wanted.unwrap_or(flag);
        is_raised &= quota >= current.unwrap_or(flag);
        if quota < needed {
            let origin =
                wanted.map_or(format!(", the --quota-backend-bytes of {name},"), |_| "".into());
            return Err(format!(
                "the store has {} already, so a quota of {}{origin} would stop all writes. Set a \
                 quota above {}, or delete and compact first; --force changes it anyway",
                show_bytes(used),
                show_bytes(quota),
                show_bytes(needed)
            ));
        }
    }
    match members.iter().find_map(|it| Some((&it.name, it.store.as_ref().err()?))) {
        // Raising the quota is allowed even so, because a full store must be fixable while a member
        // is down.
        Some((name, reason)) if !is_raised => Err(format!(
            "this quota could stop all writes, because the store and the --quota-backend-bytes of \
             {name} are not known: {reason}. Repeat the command when that has changed; --force \
             changes the quota anyway"
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1_000_000;

    fn member(name: &str, bytes_in_use: u64, flag: Option<u64>) -> MemberStore {
        let store = Ok(Store { bytes_in_use, quota_backend_bytes: flag });
        MemberStore { name: name.into(), store }
    }

    #[test]
    fn quota_must_leave_room_above_the_largest_store() {
        for (used, needed) in [(0, 16_000), (MB, 1_100_000), (900 * MB, 902 * MB)] {
            let members = [member("a", 0, None), member("b", used, None)];
            assert_eq!(check_room(&members, None, Some(needed)), Ok(()));
            let refusal = check_room(&members, None, Some(needed - 1)).unwrap_err();
            assert!(refusal.contains("would stop all writes"), "{refusal}");
        }
    }

    #[test]
    fn default_must_leave_room_under_the_flag_of_each_member() {
        let members = |flag| [member("a", 3 * MB, Some(9 * MB)), member("lagging", 0, flag)];
        let refusal = check_room(&members(Some(2 * MB)), Some(20 * MB), None).unwrap_err();
        assert!(refusal.contains("2.0 MB, the --quota-backend-bytes of lagging,"), "{refusal}");
        for flag in [Some(4 * MB), None] {
            assert_eq!(check_room(&members(flag), Some(20 * MB), None), Ok(()));
        }
    }

    #[test]
    fn unknown_member_allows_only_a_higher_quota_or_the_same() {
        let silent = MemberStore { name: "b".into(), store: Err("no answer".into()) };
        let members = [member("a", MB, Some(9 * MB)), silent];
        for (current, wanted, is_allowed) in [
            (None, None, true),
            (None, Some(10 * MB), true),
            (None, Some(8 * MB), false),
            (Some(5 * MB), Some(5 * MB), true),
            (Some(5 * MB), Some(6 * MB), true),
            (Some(5 * MB), Some(4 * MB), false),
            (Some(5 * MB), None, false),
        ] {
            let checked = check_room(&members, current, wanted);
            assert_eq!(checked.is_ok(), is_allowed, "{current:?} to {wanted:?}: {checked:?}");
        }
    }
}
