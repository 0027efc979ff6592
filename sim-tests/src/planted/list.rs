//! The list of planted bugs.

use super::from_issues::FROM_ISSUES;

/// A planted bug. See the module above.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bug {
    /// Name of the bug, as in `planted!("name")`.
    pub name: &'static str,
    /// Project and issue in which the bug occurred, or the common class of bugs it stands for.
    pub from: &'static str,
    /// Consequence of the bug.
    pub breaks: &'static str,
    /// Location of the branch: file, function, and what the planted code does.
    pub place: &'static str,
    /// Oracle expected to find it first.
    pub oracle: &'static str,
}

/// All planted bugs.
pub const BUGS: &[Bug] = &{
    let mut all = [FIRST[0]; FIRST.len() + FROM_ISSUES.len()];
    let mut n = 0;
    while n < all.len() {
        all[n] = if n < FIRST.len() { FIRST[n] } else { FROM_ISSUES[n - FIRST.len()] };
        n += 1;
    }
    all
};

/// The bugs that the simulator was developed with.
const FIRST: &[Bug] = &[
    Bug {
        name: "vote-before-persist",
        from: "raft: a vote sent before it is persisted",
        breaks: "after a crash a member votes twice in one term; two leaders",
        place: "core/src/raft/unsynced.rs hold(): MsgVote and MsgVoteResp do not wait for the disk",
        oracle: "durability",
    },
    Bug {
        name: "wiped-first-member-founds",
        from: "Quorate: kubeadm's first node starts on an empty directory",
        breaks: "a second cluster with the same ID acknowledges writes",
        place: "core/src/start/first_start.rs decide(): a sole member founds without listening",
        oracle: "history",
    },
    Bug {
        name: "unknown-leader-unanswered",
        from: "Quorate: a member was down while its leader joined",
        breaks: "the member cannot answer its leader, and never catches up",
        place: "core/src/address_book.rs handle_greeting(): greetings of non-members are ignored",
        oracle: "liveness",
    },
    Bug {
        name: "ack-before-sync",
        from: "etcd 14370: a write acknowledged before the log is synced",
        breaks: "an acknowledged write is lost in a crash",
        place: "core/src/raft/unsynced.rs hold(): MsgAppResp does not wait for the disk",
        oracle: "durability",
    },
    Bug {
        name: "applied-index-ahead",
        from: "etcd 13766: the applied index stored ahead of its data",
        breaks: "a crash between the two skips entries; members differ",
        place: "core/src/schema/progress.rs encode(): stores the index after the applied one",
        oracle: "agreement",
    },
    Bug {
        name: "entry-reapplied",
        from: "etcd 14685: entries replayed twice after a restart",
        breaks: "one entry creates two revisions; members differ",
        place: "core/src/schema/progress.rs encode(): stores the index before the applied one",
        oracle: "agreement",
    },
    Bug {
        name: "read-barrier-skipped",
        from: "etcd 7331: a read answered before the first commit of the term",
        breaks: "a deposed leader answers linearizable reads with old data",
        place: "core/src/replica.rs handle_barrier(): the leader answers at once with its commit \
                index",
        oracle: "linear",
    },
    Bug {
        name: "alone-unasked",
        from: "Quorate: the last remaining member answers reads before a barrier confirms its \
                leadership",
        breaks: "it may lack the last writes of the other member, for which it may have voted",
        place: "core/src/state/single_member.rs is_single_member(): does not wait for a barrier",
        oracle: "linear",
    },
    Bug {
        name: "alone-with-learners",
        from: "Quorate: a sole voter uses the single-member fast path although there are learners",
        breaks: "a learner acknowledges a write that the voter has not applied yet",
        place: "core/src/state/single_member.rs is_single_member(): does not count learners",
        oracle: "linear",
    },
    Bug {
        name: "compaction-drops-live",
        from: "etcd 18089: compaction at exactly the tombstone's revision",
        breaks: "reads and watches at the compacted revision miss a change",
        place: "core/src/mvcc/index/history.rs remains(): also drops the version at the compacted \
                revision",
        oracle: "linear",
    },
    Bug {
        name: "watch-progress-overtakes",
        from: "etcd 15220: watch progress overtakes events",
        breaks: "a client resumes after events that it never received",
        place: "core/src/watch/progress.rs notify(), answer_progress(): report progress of \
                unsynced watchers",
        oracle: "watch",
    },
    Bug {
        name: "watch-splits-revision",
        from: "common: a transaction split over two watch responses",
        breaks: "watchers see half a transaction",
        place: "core/src/watch/hub.rs push_response(): one event per response, not marked as \
                fragments",
        oracle: "watch",
    },
    Bug {
        name: "install-overwritten",
        from: "etcd 13922: a snapshot overwritten by an older commit",
        breaks: "old rows reappear after a snapshot was installed",
        place: "io-sim/src/world/disk/store.rs complete(), crash(): batches from before the \
                snapshot are executed",
        oracle: "agreement",
    },
    Bug {
        name: "torn-tail-accepted",
        from: "etcd 15069: torn last log record",
        breaks: "garbage is read as an entry",
        place: "io-sim/src/world/disk/log.rs crash(): a torn last entry stays, with half of its \
                data",
        oracle: "raft",
    },
    Bug {
        name: "revision-differs-after-restart",
        from: "common: a revision reused after a restart",
        breaks: "two writes share a revision",
        place: "core/src/mvcc/current_state.rs load_index(): takes the revision of the newest live \
                key, not the last record's",
        oracle: "agreement",
    },
    Bug {
        name: "heads-stay-when-records-go",
        from: "Quorate: key metadata stays when the records it describes are compacted",
        breaks: "deleted keys reappear after a restart, without a value",
        place: "core/src/mvcc/key_metadata.rs remove(): does not store which records are gone",
        oracle: "panic",
    },
    Bug {
        name: "head-without-lease",
        from: "Quorate: key metadata is stored without the lease",
        breaks: "keys outlive their lease after a restart",
        place: "core/src/mvcc/history_reads.rs key_metadata(): leaves the lease out",
        oracle: "panic",
    },
    Bug {
        name: "expired-lease-forgotten",
        from: "etcd 10686: an expired lease forgotten after one failed revoke",
        breaks: "a lease never ends",
        place: "core/src/lease/expiry.rs take_expired(): does not retry",
        oracle: "lease",
    },
    Bug {
        name: "message-for-another",
        from: "etcd 17813: a message addressed to another member accepted",
        breaks: "votes and acknowledgements count for the wrong member",
        place: "core/src/raft/message.rs check_address(): does not check the receiver's ID",
        oracle: "raft",
    },
    Bug {
        name: "stale-proposal-taken",
        from: "Quorate: a forwarded proposal accepted by the leader of a later term",
        breaks: "a write that was proposed again is applied twice",
        place: "core/src/raft/message.rs ignores(): does not check the proposal's term",
        oracle: "linear",
    },
    Bug {
        name: "repeated-too-early",
        from: "Quorate: a proposal repeated before the new leader's log is applied",
        breaks: "a write that the old leader had replicated is applied twice",
        place: "core/src/state.rs handle_role(): requests in flight count as lost as soon as the \
                term changes",
        oracle: "linear",
    },
    Bug {
        name: "watch-goes-back",
        from: "etcd 15271: a watch goes back in time after a snapshot",
        breaks: "a client receives revisions again",
        place: "core/src/watch/fan_out.rs on_installed(): watchers resume five revisions too early",
        oracle: "watch",
    },
    Bug {
        name: "watchers-lost-at-install",
        from: "etcd 8427: watchers not restored after a snapshot",
        breaks: "watchers miss the changes that a snapshot contains",
        place: "core/src/watch/fan_out.rs on_installed(): synced watchers count as still synced",
        oracle: "watch",
    },
    Bug {
        name: "watch-event-repeated",
        from: "etcd 17247: an event sent twice from a write buffer",
        breaks: "a client whose stream was full receives the previous response again",
        place: "core/src/watch/fan_out.rs tell(): a slow watcher catches up from one revision too \
                early",
        oracle: "watch",
    },
    Bug {
        name: "previous-value-is-new",
        from: "Quorate: the previous value read at the event's own revision",
        breaks: "prev_kv is the new value",
        place: "core/src/watch/fan_out.rs read_previous(): does not read one revision before",
        oracle: "watch",
    },
    Bug {
        name: "future-watch-told-progress",
        from: "etcd 20221: a watch from a future revision gets progress",
        breaks: "a client resumes from before its start revision",
        place: "core/src/watch/progress.rs notify(): does not check whether the start revision is \
                reached",
        oracle: "watch",
    },
    Bug {
        name: "canceled-id-reused",
        from: "common: the ID of a cancelled watch reused too early",
        breaks: "late responses of one watch are taken for another's",
        place: "core/src/watch/stream.rs assign_id(): assigns the lowest free ID",
        oracle: "watch",
    },
    Bug {
        name: "compact-revision-wrong",
        from: "Quorate: a cancellation for compaction names the requested revision as \
                compact_revision",
        breaks: "a client that resumes from there is cancelled again and again",
        place: "core/src/watch/catch_up.rs cancel_compacted(): names the watcher's own revision",
        oracle: "liveness",
    },
    Bug {
        name: "deposed-leader-revokes",
        from: "etcd 12528, 15247: a deposed or stalled leader revokes leases",
        breaks: "a lease that was renewed at the new leader ends",
        place: "core/src/requests/pending.rs is_leaders_own(): expiries are forwarded and \
                repeated like other requests",
        oracle: "lease",
    },
    Bug {
        name: "renewed-by-deposed",
        from: "Quorate, and etcd's fast keep-alive: contact measured from when messages arrive",
        breaks: "a deposed leader renews leases that its successor lets expire",
        place: "core/src/state/reads.rs led_recently(): always true",
        oracle: "lease",
    },
    Bug {
        name: "checkpoint-repeated",
        from: "Quorate: a deposed leader's lease checkpoint proposed again to its successor",
        breaks: "a lease that was renewed in between has less time left",
        place: "core/src/requests/pending.rs is_leaders_own(): false for checkpoints",
        oracle: "lease",
    },
    Bug {
        name: "lease-time-lost",
        from: "etcd 17132: remaining time of a lease lost after leader changes",
        breaks: "a renewed lease ends when an older checkpoint says so",
        place: "core/src/lease/expiry.rs renew(): does not clear the checkpoint first",
        oracle: "lease",
    },
    Bug {
        name: "revoke-spread",
        from: "common: the end of a lease spread over several revisions",
        breaks: "readers see some of a lease's keys without the others",
        place: "core/src/apply/dispatch.rs revoke(): deletes each key in its own revision",
        oracle: "panic",
    },
    Bug {
        name: "key-dies-with-old-lease",
        from: "Quorate: a key put with another lease stays attached to the previous one",
        breaks: "a key is deleted although its lease lives",
        place: "core/src/lease/lessor.rs attach(): does not detach first",
        oracle: "agreement",
    },
    Bug {
        name: "deleted-key-stays-attached",
        from: "Quorate: a deleted key, or one put without a lease, stays attached",
        breaks: "a key created again is deleted with a lease that it never had",
        place: "core/src/apply/dispatch.rs carry_to_leases(): does not detach",
        oracle: "agreement",
    },
    Bug {
        name: "attachments-lost-at-restart",
        from: "Quorate: a restarted member forgets which keys are attached to which lease",
        breaks: "members differ when a lease ends",
        place: "core/src/apply/mod.rs open(): does not attach the keys again",
        oracle: "agreement",
    },
    Bug {
        name: "compare-after-writes",
        from: "common: a compare evaluated after writes",
        breaks: "a nested transaction compares with what the outer one has just put",
        place: "core/src/txn/execute.rs execute(): chooses nested branches only when it reaches \
                them",
        oracle: "linear",
    },
    Bug {
        name: "read-txn-error-swallowed",
        from: "etcd 14110: the error path of read-only transactions",
        breaks: "a read of a compacted or future revision gets an empty answer",
        place: "core/src/txn/read.rs step(), check_ranges(): ignore the revision error",
        oracle: "linear",
    },
    Bug {
        name: "txn-lease-unchecked",
        from: "Quorate: a put in a transaction does not check that its lease exists",
        breaks: "keys are attached to leases that never end",
        place: "core/src/txn/execute.rs check_put(): without check_lease()",
        oracle: "linear",
    },
    Bug {
        name: "compacted-revision-refused",
        from: "Quorate: a transaction may not read the compacted revision itself",
        breaks: "a valid read is refused",
        place: "core/src/txn/execute.rs check_revision(): refuses the compacted revision, not \
                only older ones",
        oracle: "linear",
    },
    Bug {
        name: "ignore-lease-ignored",
        from: "Quorate: a put with ignore_lease loses the key's lease",
        breaks: "a key outlives its lease",
        place: "core/src/txn/execute.rs parts(): takes the request's lease",
        oracle: "linear",
    },
    Bug {
        name: "promote-half-stored",
        from: "etcd 19557: a promotion stored in one place of two",
        breaks: "after a restart a voter is listed as a learner",
        place: "core/src/membership/change.rs apply_change(): does not write the member's row",
        oracle: "membership",
    },
    Bug {
        name: "second-change-pending",
        from: "raft: a second membership change while one is pending",
        breaks: "two majorities without a common member",
        place: "core/src/state/membership_changes.rs propose_change(), \
                core/src/raft/node/membership.rs: do not check for a pending change",
        oracle: "raft",
    },
    Bug {
        name: "learner-votes",
        from: "raft: a learner counted as a voter",
        breaks: "the quorum is larger than the number of voters",
        place: "core/src/raft/confchange.rs parse_single(): adds a learner as a voter",
        oracle: "membership",
    },
    Bug {
        name: "group-of-log-mark",
        from: "raft: quorum computed from the wrong members",
        breaks: "a restarted member counts the voters of an old membership",
        place: "core/src/raft/node.rs open(): takes conf_state from the log's snapshot \
                metadata, not the store's",
        oracle: "membership",
    },
    Bug {
        name: "cut-mark-newest-group",
        from: "Quorate: the snapshot metadata of a log cut holds the newest membership, not that \
                of its index",
        breaks: "changes after the cut are applied twice after a restart",
        place: "core/src/raft/confchange.rs known_at(): the newest conf_state for every index",
        oracle: "membership",
    },
    Bug {
        name: "removed-leader-stays",
        from: "Quorate: a removed leader continues to lead",
        breaks: "the raft crate looks for it among the members",
        place: "core/src/raft/node/membership.rs apply_change(): does not step down",
        oracle: "panic",
    },
    Bug {
        name: "two-images-in-a-row",
        from: "etcd 18055: two snapshots in a row",
        breaks: "entries that the second snapshot covers count as not applied",
        place: "core/src/replica.rs handle_persisted(): one snapshot per report",
        oracle: "halt",
    },
    Bug {
        name: "image-visible-half",
        from: "disk: a snapshot visible before it is complete",
        breaks: "after a crash half a snapshot is taken for a whole one",
        place: "io-sim/src/world/disk/log.rs crash(): installs half of the records",
        oracle: "agreement",
    },
    Bug {
        name: "fsync-error-retried",
        from: "disk: a failed fsync retried",
        breaks: "acknowledged data that the failed sync covered is lost",
        place: "io-sim/src/world/outputs.rs log_done(): the next sync counts for the failed one",
        oracle: "durability",
    },
    Bug {
        name: "peer-url-shared",
        from: "Quorate: two members share a peer URL",
        breaks: "one server counts as two members",
        place: "core/src/membership/change.rs check_urls(): does not compare with other members",
        oracle: "membership",
    },
    Bug {
        name: "removed-leaves-at-once",
        from: "Quorate: a removed member stops as soon as its own log says so",
        breaks: "members that have not learned of the removal wait for its vote for ever",
        place: "core/src/replica.rs handle_changed(): does not wait for another member's \
                confirmation",
        oracle: "liveness",
    },
    Bug {
        name: "change-before-commit-synced",
        from: "Quorate: a membership change takes effect before its commit index is durable",
        breaks: "after a crash a member forgets the removal, and waits for the removed member's \
                vote for ever",
        place: "core/src/raft/unsynced.rs hold_committed(): hands out entries at once",
        oracle: "liveness",
    },
    Bug {
        name: "stale-wish-taken",
        from: "Quorate: a membership change request accepted by the leader of a later term",
        breaks: "a change that was made is answered as refused",
        place: "core/src/state/membership_changes.rs handle_change_request(): does not check \
                the request's term",
        oracle: "raft",
    },
    Bug {
        name: "rights-empty-after-load",
        from: "etcd 14571: a member's permission cache is empty after a snapshot",
        breaks: "a member refuses permitted requests after a restart or a snapshot",
        place: "core/src/auth/auth_store.rs load(): does not merge the permissions of users' roles",
        oracle: "agreement",
    },
    Bug {
        name: "auth-index-unsaved",
        from: "etcd 11651: auth writes do not save the applied index",
        breaks: "a restarted member applies auth changes again; members differ",
        place: "core/src/schema/progress.rs encode(): writes no index for a batch with auth rows",
        oracle: "durability",
    },
    Bug {
        name: "old-rights-count",
        from: "Quorate: the auth revision of an entry is not checked",
        breaks: "a write is applied although users or permissions changed since the request",
        place: "core/src/auth/auth_store.rs check_keys(): accepts an older revision",
        oracle: "auth",
    },
    Bug {
        name: "else-branch-unjudged",
        from: "Quorate: only the success branch of a transaction is checked for permissions",
        breaks: "a transaction whose compare fails reads and writes any key",
        place: "core/src/auth/permission_check.rs check_txn(): skips the failure branch",
        oracle: "auth",
    },
    Bug {
        name: "previous-value-unjudged",
        from: "Quorate: a put returns a previous value without read permission",
        breaks: "a user with write permission only can read",
        place: "core/src/auth/permission_check.rs check_put(): does not require read permission \
                for prev_kv",
        oracle: "auth",
    },
    Bug {
        name: "lease-of-others",
        from: "Quorate: a key may be attached to a lease with keys of other users",
        breaks: "a key is attached to a lease that its writer may not revoke",
        place: "core/src/auth/permission_check.rs check_put(): does not check the lease's keys",
        oracle: "auth",
    },
    Bug {
        name: "token-outlives-password",
        from: "Quorate: old tokens stay valid after a password change",
        breaks: "a user who was locked out stays logged in",
        place: "core/src/auth/change.rs end_tokens(): ignores password changes",
        oracle: "auth",
    },
    Bug {
        name: "blank-member-votes",
        from: "raft: a member that lost its disk votes at once",
        breaks: "a leader without acknowledged writes is elected",
        place: "core/src/raft/node/lost_data.rs blank(): no member counts as having lost its data",
        oracle: "durability",
    },
    Bug {
        name: "blank-member-served-unconfirmed",
        from: "Quorate: a leader replicates to a member without data before it confirms its \
                leadership",
        breaks: "a deposed leader commits with a member that has followed its successor",
        place: "core/src/raft/node/lost_data.rs append_confirmation(): waits for no entry",
        oracle: "durability",
    },
    Bug {
        name: "physical-answered-early",
        from: "Quorate: a physical compaction answered when its entry is applied",
        breaks: "a client that waits for free space finds the old rows still there",
        place: "core/src/state/committed.rs answer(): Waiter::Physical does not wait for the store",
        oracle: "compaction",
    },
    Bug {
        name: "missing-rows-accepted",
        from: "Quorate: a start does not count the rows it reads",
        breaks: "a member serves an incomplete store",
        place: "core/src/schema/checksum.rs expect(), check_named(): accept any count",
        oracle: "agreement",
    },
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_are_unique_words_and_all_is_told() {
        let names: BTreeSet<&str> = BUGS.iter().map(|bug| bug.name).collect();
        assert_eq!(names.len(), BUGS.len());
        for bug in BUGS {
            let is_plain = bug.name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-');
            assert!(is_plain, "{}", bug.name);
            assert!(bug.place.starts_with("core/src/") || bug.place.starts_with("io-sim/src/"));
            let oracles = [
                "linear",
                "watch",
                "agreement",
                "durability",
                "raft",
                "lease",
                "bounds",
                "liveness",
                "membership",
                "auth",
                "compaction",
                "progress",
                "locks",
                "version",
                "history",
                "halt",
                "panic",
            ];
            assert!(oracles.contains(&bug.oracle), "{}", bug.oracle);
        }
    }
}
