//! A store that lacks any of its rows is refused when it is opened.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use quorate_core::error::StorageFault;
use quorate_core::member::State;
use quorate_core::mvcc::{KvHash, Mvcc};
use quorate_core::schema::checksum::{self, Checksum};
use quorate_core::storage::{EntryKind, Rows, StateRead, Table};
use quorate_core::tight_limits::{TightLimit, TightLimits};
use quorate_proto::authpb;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::membershippb::ClusterVersionSetRequest;
use quorate_proto::raftpb::{ConfChange, ConfChangeType};

use crate::scripted::Scripted;

/// Time for all slices of a compaction.
const COMPACTION: Duration = Duration::from_secs(6);

impl Scripted {
    fn rows(&self) -> &Rows {
        &self.shell.disk.store
    }

    fn open(&self, rows: &Rows) -> Result<State, StorageFault> {
        State::open(&self.config, Arc::new(rows.clone()), self.shell.now)
    }

    fn restart(&mut self) {
        assert_eq!(self.shell.outbox.fault, None);
        self.reopen(self.shell.disk.store.clone());
        self.win_election();
    }

    fn put(&mut self, key: String, lease: i64) {
        let put = pb::PutRequest { key: key.into(), lease, ..Default::default() };
        self.commit_request(|it| it.put = Some(put));
    }

    /// Puts, overwrites and deletes keys, different ones in each round.
    fn write_keys(&mut self, round: u64) {
        for n in 0..60 {
            self.put(format!("key{}", (n * (round + 3)) % 97), 0);
        }
        let key = Bytes::from(format!("key{round}"));
        let delete = pb::DeleteRangeRequest { key, ..Default::default() };
        self.commit_request(|it| it.delete_range = Some(delete.into()));
    }

    fn compact(&mut self) {
        let revision = self.last as i64 / 2;
        self.commit_request(|it| {
            it.compaction = Some(pb::CompactionRequest { revision, physical: false }.into())
        });
    }

    /// Writes rows to every table.
    fn fill_kv_stores(&mut self) {
        self.commit(Bytes::new());
        for id in [2, 3] {
            let context = format!(r#"{{"id":{id},"peerURLs":["http://m{id}:1"],"name":"m{id}"}}"#);
            let change = ConfChange {
                r#type: ConfChangeType::ConfChangeAddNode as i32,
                node_id: id,
                context: context.into(),
                ..Default::default()
            };
            self.commit_as(EntryKind::ConfChange, change.encode_to_vec().into());
        }
        let remove = ConfChange {
            r#type: ConfChangeType::ConfChangeRemoveNode as i32,
            node_id: 3,
            ..Default::default()
        };
        self.commit_as(EntryKind::ConfChange, remove.encode_to_vec().into());
        for id in 1..=9 {
            self.commit_request(|it| {
                it.lease_grant = Some(pb::LeaseGrantRequest { ttl: 6_000, id }.into())
            });
            self.put(format!("leased{id}"), id);
        }
        self.commit_request(|it| it.lease_revoke = Some(pb::LeaseRevokeRequest { id: 4 }.into()));
        let user = pb::AuthUserAddRequest {
            name: "alice".into(),
            hashed_password: "eA==".into(),
            options: Some(authpb::UserAddOptions { no_password: false }),
            ..Default::default()
        };
        self.commit_request(|it| it.auth_user_add = Some(user.into()));
        self.commit_request(|it| {
            it.auth_role_add = Some(pb::AuthRoleAddRequest { name: "r".into() }.into())
        });
        let ver = "3.7.0".into();
        self.commit_request(|it| {
            it.cluster_version_set = Some(ClusterVersionSetRequest { ver, apply_rules: 2 }.into())
        });
    }

    /// Raises an alarm for which all members refuse to write keys.
    fn raise_alarm(&mut self) {
        let alarm = pb::AlarmRequest {
            action: pb::alarm_request::AlarmAction::Activate as i32,
            member_id: 2,
            alarm: pb::AlarmType::Nospace as i32,
        };
        self.commit_request(|it| it.alarm = Some(alarm.into()));
    }
}

/// Returns a member with several compactions behind it, reopened many times on the way.
fn grown(tight_limits: TightLimits) -> Scripted {
    let mut member = Scripted::with(|config| config.tight_limits = tight_limits);
    member.is_deaf = true;
    member.win_election();
    member.fill_kv_stores();
    for round in 0..12 {
        member.write_keys(round);
        member.restart();
        if round % 4 == 2 {
            member.compact();
            // Restart in the middle of a compaction, too.
            member.restart();
            member.wait(COMPACTION);
            member.restart();
        }
    }
    // Key metadata of the newest records leaves with the next batch.
    member.put("last".into(), 0);
    member
}

/// Returns everything that reads of history find.
fn history(rows: &Rows) -> (KvHash, u64) {
    let mvcc = Mvcc::open(Arc::new(rows.clone())).expect("a whole store");
    (mvcc.now().hash(0).expect("a hash"), mvcc.keys_live())
}

/// Creates a member with one record per row of key metadata, so that there are many rows.
fn with_many_rows() -> Scripted {
    grown(TightLimits(1 << TightLimit::CompactedKeys as u32))
}

#[test]
fn a_store_without_one_of_its_rows_is_refused() {
    let mut member = with_many_rows();
    member.raise_alarm();
    let tables: BTreeSet<_> = member.rows().0.keys().map(|(table, _)| *table).collect();
    assert!(tables.iter().eq(&Table::ALL), "every table has rows, not {tables:?} alone");
    let history = history(member.rows());
    for (number, row) in member.rows().0.keys().enumerate() {
        if [Table::Key, Table::KeyMetadata].contains(&row.0) && number % 17 != 0 {
            continue;
        }
        let mut rows = member.rows().clone();
        rows.0.remove(row);
        let opened = member.open(&rows).map(drop);
        if row.1 == checksum::NAME.as_bytes() {
            assert_eq!(opened, Ok(()), "an older release may have written it");
            continue;
        }
        if row.0 == Table::KeyMetadata && opened.is_ok() {
            // The row belongs to removed records, or to the newest, which are then read instead.
            assert_eq!(self::history(&rows), history, "{row:?}");
            continue;
        }
        let fault = opened.expect_err(&format!("{row:?} is missing"));
        assert!(fault.is_damage || row.0 == Table::Meta, "{row:?}: {fault}");
    }
}

#[test]
fn a_store_whose_rows_are_older_than_its_index_is_refused() {
    let mut member = with_many_rows();
    let older = member.rows().clone();
    member.fill_kv_stores();
    member.write_keys(20);
    member.compact();
    member.wait(COMPACTION);
    for table in Table::ALL.into_iter().filter(|table| *table != Table::Meta) {
        let mut rows = member.rows().clone();
        rows.0.retain(|(of, _), _| *of != table);
        let of_table = older.0.iter().filter(|((of, _), _)| *of == table);
        rows.0.extend(of_table.map(|(key, value)| (key.clone(), value.clone())));
        if rows.0 != member.rows().0 {
            let fault = member.open(&rows).map(drop).unwrap_err();
            assert!(fault.what.contains("the store is incomplete"), "{table:?}: {fault}");
        }
    }
}

/// An older release leaves the row as it was. A release that knows it accepts such a store, and
/// writes the row with its first batch.
#[test]
fn a_release_that_does_not_know_the_checksum_may_have_written_since() {
    let mut member = grown(TightLimits::default());
    let row = (Table::Meta, Bytes::from(checksum::NAME));
    let old_checksum = member.rows().0[&row].clone();
    member.write_keys(30);
    member.fill_kv_stores();
    Arc::make_mut(&mut member.shell.disk.store).0.insert(row, old_checksum);
    member.restart();
    member.put("again".into(), 0);
    member.restart();
    let lease = member.rows().0.keys().find(|(table, _)| *table == Table::Lease).unwrap().clone();
    let mut rows = member.rows().clone();
    rows.0.remove(&lease);
    let fault = member.open(&rows).map(drop).unwrap_err();
    assert!(fault.what.contains("other rows"), "{fault}");
}

/// Reading all rows while the member runs gives the same checksum.
#[test]
fn full_scan_detects_missing_rows() {
    let member = grown(TightLimits::default());
    let read = |rows: &Rows| {
        let mut found = Checksum::default();
        for ((table, key), value) in &rows.0 {
            found.add(*table, key, value)?;
        }
        found.check(rows as &dyn StateRead)
    };
    assert_eq!(read(member.rows()), Ok(()));
    for table in [Table::Key, Table::Lease, Table::AuthUsers, Table::Members] {
        let mut rows = member.rows().clone();
        let row = rows.0.keys().find(|(of, _)| *of == table).unwrap().clone();
        rows.0.remove(&row);
        assert!(read(&rows).unwrap_err().is_damage, "{table:?}");
    }
}
