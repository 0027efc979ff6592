//! Names for the numbers in a schedule. The generator writes these, and the world reads them.

use quorate_proto::etcdserverpb::range_request::{SortOrder, SortTarget};

/// A choice that a schedule holds as its place in the list of variants.
macro_rules! numbered_enum {
    ($(#[$doc:meta])* $vis:vis $name:ident { $($(#[$variant_doc:meta])* $variant:ident,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        $vis enum $name {
            $($(#[$variant_doc])* $variant,)*
        }

        impl $name {
            /// All variants, in the order of their numbers.
            $vis const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The variant of that number in a schedule; the first one if there is none.
            $vis fn of(number: u64) -> Self {
                *Self::ALL.iter().find(|it| **it as u64 == number).unwrap_or(&Self::ALL[0])
            }
        }
    };
}

/// The values of a field that says yes or no.
pub(super) const NO: u64 = 0;
pub(super) const YES: u64 = 1;
/// The `pace` of a clock that does not drift.
pub(crate) const EXACT_PACE: u64 = 1_000_000;

numbered_enum! {
    /// The messages that a member loses when it is cut off.
    pub Direction {
        /// 0: all.
        Both,
        /// 1: those to it.
        Inbound,
        /// 2: its own.
        Outbound,
    }
}

numbered_enum! {
    /// The rows that a table loses.
    pub(crate) LostRows { Newest, Oldest, Scattered, All, }
}

numbered_enum! {
    /// The memory that a starved member has left.
    pub(crate) MemoryLeft { Little, None, }
}

numbered_enum! {
    /// The older release with which a member begins.
    pub(crate) Release { First, EtcdRules, }
}

numbered_enum! {
    /// The figure that a limit for clients bounds.
    pub(crate) Bound { StoredBytes, CallsPerSecond, BytesPerSecond, Watches, Leases, }
}

numbered_enum! {
    /// The fault that strikes a member at a moment of change.
    pub(crate) AimedFault { Crash, Cut, StallStore, CutAndCrash, }
}

numbered_enum! {
    /// How a cluster begins with the data of another one.
    pub(crate) ForkWay { Recovery, Copy, Restore, }
}

numbered_enum! {
    /// A member's disk and flags after [`Fault::ReplaceDisk`](super::Fault::ReplaceDisk).
    pub Replacement {
        /// 0: an empty disk, and the flags it had.
        SameFlags,
        /// 1: an empty disk, and `--initial-cluster-state existing`.
        Existing,
        /// 2: an empty disk, and flags that name only the members before it, as under kubeadm. The
        /// first member names only itself, as `new`.
        GrownList,
        /// 3: the same, but all say `new`.
        ForgottenExisting,
        /// 4: a snapshot that was restored on this member only.
        Restored,
        /// 5: a copy of its directory from two seconds before it is stopped.
        OldCopy,
        /// 6: a store that the first release has filled, although the cluster has newer rules.
        LateRollback,
    }
}

impl Replacement {
    /// The event at the member, in words for people.
    pub const fn describe(self) -> &'static str {
        match self {
            Self::SameFlags => "gets an empty disk and starts as new",
            Self::Existing => "gets an empty disk and starts as existing",
            Self::GrownList => "gets an empty disk and names only earlier members",
            Self::ForgottenExisting => "gets an empty disk and names earlier members as new",
            Self::Restored => "is the only one to be restored from a snapshot, and starts",
            Self::OldCopy => "is copied, stops 2 s later and starts from that copy",
            Self::LateRollback => "is rolled back too late, and upgraded again",
        }
    }
}

numbered_enum! {
    /// The condition of a transaction. Those that begin with `Range` concern three keys.
    pub(crate) Guard {
        Missing,
        Exists,
        Unchanged,
        NotFirstVersion,
        RangeOlder,
        ValueGreater,
        SameLease,
        HasLease,
        RangeValuesLess,
        RangeRecent,
    }
}

/// The lease that a call names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lease {
    None,
    /// That of the lease client with this number, from 0.
    Renewed(u64),
    /// The worker's own newest one.
    Own,
    /// One that does not exist.
    Missing,
}

impl Lease {
    /// Its number in a run with so many lease clients.
    pub(crate) const fn number(self, lease_clients: u64) -> u64 {
        match self {
            Self::None => 0,
            Self::Renewed(client) => 1 + client,
            Self::Own => 1 + lease_clients,
            Self::Missing => 2 + lease_clients,
        }
    }

    /// The inverse of [`number`](Self::number).
    pub(crate) const fn of(number: u64, lease_clients: u64) -> Self {
        match number.checked_sub(1) {
            None => Self::None,
            Some(client) if client < lease_clients => Self::Renewed(client),
            Some(client) if client == lease_clients => Self::Own,
            Some(_) => Self::Missing,
        }
    }
}

pub(crate) const NO_LEASE: u64 = Lease::None.number(0);

/// The `id` of a grant. A larger one is [`CHOSEN_ID`] plus the number of a [`Lease`].
pub(crate) const NEW_ID: u64 = 0;
pub(crate) const CHOSEN_ID: u64 = 1;

/// The span of a range that ends before its first key, and so is empty.
pub(crate) const SPAN_NONE: u64 = 999;
/// The span of a range without an end.
pub(crate) const SPAN_ALL: u64 = 1_000;

/// The `back` of the newest revision, and the lowest one of a revision in the future.
pub(crate) const NEWEST: u64 = 0;
pub(crate) const FUTURE: u64 = 1_000_000;

/// Flags of a put.
pub(crate) const PREV_KV: u64 = 1;
pub(crate) const KEEP_VALUE: u64 = 2;
pub(crate) const KEEP_LEASE: u64 = 4;
pub(crate) const SEND_IGNORED: u64 = 8;

/// Flags of a range.
pub(crate) const SERIALIZABLE: u64 = 1;
pub(crate) const COUNT_ONLY: u64 = 2;
pub(crate) const KEYS_ONLY: u64 = 4;

/// Bounds of a range.
pub(crate) const MIN_MOD: u64 = 1;
pub(crate) const MAX_MOD: u64 = 2;
pub(crate) const MIN_CREATE: u64 = 4;
pub(crate) const MAX_CREATE: u64 = 8;

/// Flags of a transaction.
pub(crate) const PUT_OTHER: u64 = 1;
pub(crate) const ELSE_DELETE: u64 = 2;
pub(crate) const NESTED: u64 = 4;
pub(crate) const NESTED_TWICE: u64 = 8;
pub(crate) const KEY_TWICE: u64 = 16;
pub(crate) const OLD_READ: u64 = 32;
pub(crate) const UPDATE_OBJECT: u64 = 64;
pub(crate) const BEING_DELETED: u64 = 128;

/// Number of fields by which a range can be sorted.
pub(crate) const SORT_TARGETS: u64 = SortTarget::Value as u64 + 1;
pub(super) const UNSORTED: u64 = sort(SortOrder::None, SortTarget::Key);
/// The lowest `sort` that is not valid.
pub(super) const INVALID_SORT: u64 = sort(SortOrder::Descend, SortTarget::Value) + 1;

/// The `sort` of a range.
pub(super) const fn sort(order: SortOrder, target: SortTarget) -> u64 {
    SORT_TARGETS * order as u64 + target as u64
}
