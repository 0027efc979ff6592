//! The calls of workers.

use crate::world::engine::plain_text::worded_enum;

worded_enum! {
    /// A call of a worker. Keys and leases are given by number: lease 0 is none, then come the
    /// lease clients' leases, then the worker's own newest one, then one that does not exist. A
    /// span is a number of keys: 0 or 1 is only the first, 1000 all from it on, 999 none. Revisions
    /// count back from the newest one that the client knows; those of one million and more are in
    /// the future.
    ClientCall {
        /// Puts a value that was never used before.
        Put "put" {
            /// The key.
            key,
            /// The lease it is attached to.
            lease,
            /// Bits: 1 return the previous value, 2 keep the old value, 4 keep the old lease, 8
            /// also send the ignored value or lease.
            flags,
        }
        /// Deletes keys.
        Delete "delete" {
            /// The first key.
            key,
            /// Number of keys.
            span,
            /// 1: return the previous values.
            prev,
        }
        /// Reads keys.
        Range "range" {
            /// The first key.
            key,
            /// Number of keys.
            span,
            /// Maximum number of keys to return; 0: all.
            limit,
            /// Revision; 0: the newest.
            back,
            /// Bits: 1 serializable, 2 count only, 4 keys only.
            flags,
            /// Five times the sort order plus the sort target; 15 and more are invalid.
            sort,
            /// Bits: 1 minimum, 2 maximum mod revision, 4 minimum, 8 maximum create revision.
            bounds,
        }
        /// A transaction: if `guard` holds for `key`, puts and reads it; otherwise reads or
        /// deletes.
        Txn "txn" {
            /// The key.
            key,
            /// The condition.
            guard,
            /// Another key.
            other,
            /// Bits: 1 also put the other key, 2 delete a range if the guard fails, 4 nest, 8 nest
            /// deeper, 16 put a key twice, 32 read an old revision. With 64, it only replaces an
            /// object as Kubernetes does, and with 128 that object is being deleted.
            flags,
            /// The lease the keys are attached to.
            lease,
            /// Flags of the put, as in `Put`.
            put_flags,
        }
        /// A read-only transaction.
        Read "read" {
            /// The key.
            key,
            /// The condition.
            guard,
            /// Another key.
            other,
            /// Revision of one of its reads; 0: the newest.
            back,
            /// 1: serializable.
            flags,
        }
        /// Compacts the history.
        Compact "compact" {
            /// Revision.
            back,
            /// 1: answer after the physical compaction.
            physical,
        }
        /// Grants a lease to the worker, which is never renewed.
        Grant "grant" {
            /// TTL in seconds.
            ttl,
            /// ID: 0 a new one, 1 chosen by the member, otherwise that of the lease with this
            /// number minus one.
            id,
        }
        /// Revokes a lease.
        Revoke "revoke" {
            /// The lease.
            lease,
        }
        /// Reads a lease's remaining time.
        TimeToLive "time-to-live" {
            /// The lease.
            lease,
            /// 1: with its keys.
            keys,
        }
        /// Lists all leases.
        Leases "leases" {}
        /// Puts as many keys in a row as one transaction may.
        Fill "fill" {
            /// The first key.
            key,
            /// Number of keys.
            count,
            /// Bytes of each value.
            bytes,
        }
        /// Puts a value of this size.
        Large "large" {
            /// The key.
            key,
            /// Bytes of the value.
            bytes,
        }
        /// A transaction of any form.
        Compose "compose" {
            /// Seed of its random numbers.
            dice,
            /// Maximum number of operations in a branch.
            width,
            /// Maximum number of nested levels.
            depth,
        }
        /// Any request, with numbers from the whole range of their type.
        Extreme "extreme" {
            /// Seed of its random numbers.
            dice,
        }
        /// Reads, raises or clears an alarm.
        Alarm "alarm" {
            /// 0: read, 1: raise, 2: clear.
            action,
            /// The member.
            member,
            /// 0: all, 1: no space, 2: corrupt.
            kind,
        }
        /// Lowers the cluster's version, or cancels that.
        Downgrade "downgrade" {
            /// 0: validate, 1: enable, 2: cancel.
            action,
            /// Minor version 3.x.
            minor,
        }
    }
}
