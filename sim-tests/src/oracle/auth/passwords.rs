//! Checks that the password hash which a member uses for a login is not empty, and is the same on
//! all members until an entry changes the password.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_proto::etcdserverpb::InternalRaftRequest;

/// The passwords of all users.
#[derive(Debug, Default)]
pub(super) struct Passwords {
    /// The entries that gave each user a password.
    set: BTreeMap<String, BTreeSet<u64>>,
    /// The hash that a member showed first, by user and the entry that set the password.
    shown: BTreeMap<(String, u64), Bytes>,
}

impl Passwords {
    /// Processes an entry that succeeded.
    pub(super) fn commit(&mut self, index: u64, request: &InternalRaftRequest) {
        let added = request.auth_user_add.as_ref().map(|it| &it.name);
        let changed = request.auth_user_change_password.as_ref().map(|it| &it.name);
        if let Some(user) = added.or(changed) {
            self.set.entry(user.clone()).or_default().insert(index);
        }
    }

    /// Checks the hash that a member has at an entry.
    pub(super) fn check(&mut self, index: u64, user: &str, hash: &Bytes) -> Result<(), String> {
        let set = self.set.get(user).and_then(|set| set.range(..=index).next_back());
        let set = set.copied().unwrap_or(0);
        let first = self.shown.entry((user.to_owned(), set)).or_insert_with(|| hash.clone());
        if hash.is_empty() || first != hash {
            return Err(format!(
                "has lost the password of {user} at entry {index}, which entry {set} set"
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb::AuthUserAddRequest;

    use super::*;

    #[test]
    fn a_password_stays_until_an_entry_changes_it() {
        let add = AuthUserAddRequest { name: "u1".into(), ..<_>::default() };
        let add = InternalRaftRequest { auth_user_add: Some(add.into()), ..<_>::default() };
        let mut passwords = Passwords::default();
        passwords.commit(3, &add);
        assert_eq!(passwords.check(5, "u1", &"a".into()), Ok(()));
        passwords.commit(7, &add);
        assert_eq!(passwords.check(7, "u1", &"b".into()), Ok(()));
        let lost = |index, set| {
            Err(format!("has lost the password of u1 at entry {index}, which entry {set} set"))
        };
        assert_eq!(passwords.check(8, "u1", &"a".into()), lost(8, 7));
        assert_eq!(passwords.check(6, "u1", &"".into()), lost(6, 3));
    }
}
