//! Checks entries that another server may have written for fields that this release does not know.
//! Applying such an entry would silently ignore those fields.

use prost::Message;
use quorate_proto::etcdserverpb::InternalRaftRequest;
use quorate_proto::raftpb::{ConfChange, ConfChangeV2};

use super::decode::decode_request;
use crate::auth;
use crate::member::ApplyRules;
use crate::membership::Change;
use crate::storage::{Entry, EntryKind};

const NOT_SERVED: &str = "a request of a kind that is not served here";

/// Checks an entry of a log that is to be adopted: applying it must do all that its writer meant,
/// and no downgrade may be in progress. The error says what it is.
pub fn check_known(entry: &Entry) -> Result<(), &'static str> {
    check_understood(entry)?;
    let request = InternalRaftRequest::decode(entry.data.clone()).ok();
    match request.filter(|_| entry.kind == EntryKind::Normal) {
        // A shorter encoding shows that unknown fields were dropped: the envelope is canonical.
        Some(request) if request.encoded_len() != entry.data.len() => {
            Err("a request with parts that are not known here")
        }
        Some(request) if request.downgrade_info_set.is_some() => Err(NOT_SERVED),
        _ => Ok(()),
    }
}

/// Checks that this release applies an entry as etcd does; the error says what it is. Clients may
/// send fields that no etcd of this version knows: its members ignore them, too.
pub(crate) fn check_understood(entry: &Entry) -> Result<(), &'static str> {
    match entry.kind {
        EntryKind::Normal if entry.data.is_empty() => Ok(()),
        EntryKind::Normal => match decode_request(&entry.data, ApplyRules::Etcd, &mut |_| true) {
            Some(request) if has_clear_password(&request) => {
                Err("a password in clear, as only etcd before 3.5 writes it")
            }
            Some(request) if is_known(&request) => Ok(()),
            Some(_) => Err(NOT_SERVED),
            None => Err("a request that cannot be read"),
        },
        EntryKind::ConfChange => match ConfChange::decode(entry.data.clone()) {
            Ok(change) if Change::load(&change).is_some() => Ok(()),
            _ => Err("a change of members that cannot be read"),
        },
        EntryKind::ConfChangeV2 => match ConfChangeV2::decode(entry.data.clone()) {
            Ok(change) if change.changes.is_empty() => Ok(()),
            _ => Err("several changes of members at once"),
        },
    }
}

/// Each member that applies such an entry would hash the password itself, to another hash. etcd
/// ignores a password that comes with a hash, or for a user who is to have none.
fn has_clear_password(request: &InternalRaftRequest) -> bool {
    let added = request.auth_user_add.as_ref();
    let added = added.filter(|add| add.options.is_none_or(|options| !options.no_password));
    let added = added.map(|add| (&add.password, &add.hashed_password));
    let changed = request.auth_user_change_password.as_ref();
    let changed = changed.map(|change| (&change.password, &change.hashed_password));
    added.or(changed).is_some_and(|(password, hash)| !password.is_empty() && hash.is_empty())
}

/// Whether `dispatch` handles the request or it only reads: etcd's log has some reads, too.
fn is_known(request: &InternalRaftRequest) -> bool {
    request.put.is_some()
        || request.delete_range.is_some()
        || request.txn.is_some()
        || request.compaction.is_some()
        || request.lease_grant.is_some()
        || request.lease_revoke.is_some()
        || request.lease_checkpoint.is_some()
        || request.alarm.is_some()
        || request.cluster_version_set.is_some()
        || request.cluster_member_attr_set.is_some()
        || request.downgrade_info_set.is_some()
        || request.downgrade_version_test.is_some()
        || request.authenticate.is_some()
        || auth::is_change(request)
        || request.auth_status.is_some()
        || request.auth_user_get.is_some()
        || request.auth_user_list.is_some()
        || request.auth_role_get.is_some()
        || request.auth_role_list.is_some()
        || request.range.is_some()
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString as _;
    use alloc::vec::Vec;

    use bytes::Bytes;
    use quorate_proto::etcdserverpb::{AuthEnableRequest, AuthUserAddRequest, PutRequest};
    use quorate_proto::membershippb::DowngradeInfoSetRequest;

    use super::*;

    fn entry(kind: EntryKind, data: Vec<u8>) -> Entry {
        Entry { kind, data: data.into(), ..Entry::default() }
    }

    fn put() -> InternalRaftRequest {
        let put = PutRequest { key: Bytes::from_static(b"k"), ..PutRequest::default() };
        InternalRaftRequest { id: 7, put: Some(put), ..InternalRaftRequest::default() }
    }

    #[test]
    fn fully_supported_entries_are_known() {
        assert_eq!(check_known(&entry(EntryKind::Normal, Vec::new())), Ok(()));
        assert_eq!(check_known(&entry(EntryKind::Normal, put().encode_to_vec())), Ok(()));
        let enable = InternalRaftRequest {
            auth_enable: Some(AuthEnableRequest {}.into()),
            ..InternalRaftRequest::default()
        };
        assert_eq!(check_known(&entry(EntryKind::Normal, enable.encode_to_vec())), Ok(()));
        let context = br#"{"id":5,"peerURLs":["http://a:1"],"name":"a"}"#;
        let change = ConfChange {
            node_id: 5,
            context: Bytes::from_static(context),
            ..ConfChange::default()
        };
        assert_eq!(check_known(&entry(EntryKind::ConfChange, change.encode_to_vec())), Ok(()));
    }

    #[test]
    fn entries_with_unsupported_fields_are_unknown() {
        let downgrade = InternalRaftRequest {
            downgrade_info_set: Some(DowngradeInfoSetRequest::default().into()),
            ..InternalRaftRequest::default()
        };
        let name = "alice".to_string();
        let password = "apw".to_string();
        let add = AuthUserAddRequest { name, password, ..AuthUserAddRequest::default() };
        let clear = InternalRaftRequest {
            auth_user_add: Some(add.into()),
            ..InternalRaftRequest::default()
        };
        // Field 2 is a request of etcd's old API.
        let mut old = put().encode_to_vec();
        old.extend_from_slice(b"\x12\x02\x08\x01");
        for (kind, data, why) in [
            (
                EntryKind::Normal,
                downgrade.encode_to_vec(),
                "a request of a kind that is not served here",
            ),
            (
                EntryKind::Normal,
                clear.encode_to_vec(),
                "a password in clear, as only etcd before 3.5 writes it",
            ),
            (EntryKind::Normal, old, "a request with parts that are not known here"),
            (EntryKind::Normal, alloc::vec![0xff], "a request that cannot be read"),
            (EntryKind::ConfChange, alloc::vec![1], "a change of members that cannot be read"),
        ] {
            assert_eq!(check_known(&entry(kind, data)), Err(why));
        }
    }
}
