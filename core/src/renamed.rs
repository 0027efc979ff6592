//! Old names of public items, kept for one version. Only here may they still be used.

/// Declares the old name of a type.
#[doc(hidden)]
#[macro_export]
macro_rules! renamed {
    ($old:ident, $new:path, $note:literal) => {
        #[doc = $note]
        #[deprecated(note = $note)]
        pub type $old = $new;
    };
}

/// Old names in `crate`.
pub mod in_root {
    /// Renamed to `rng`.
    #[deprecated(note = "renamed to `rng`")]
    pub mod draw {
        pub use crate::rng::*;
    }
    /// Renamed to `canonical`.
    #[deprecated(note = "renamed to `canonical`")]
    pub mod encode {
        pub use crate::canonical::*;
    }
    /// Renamed to `history`.
    #[deprecated(note = "renamed to `history`")]
    pub mod event {
        pub use crate::history::*;
    }
    /// Renamed to `tight_limits`.
    #[deprecated(note = "renamed to `tight_limits`")]
    pub mod pinch {
        pub use crate::tight_limits::*;
    }
    /// Renamed to `concurrency`.
    #[deprecated(note = "renamed to `concurrency`")]
    pub mod recipe {
        pub use crate::concurrency::*;
    }
    #[doc(no_inline)]
    pub use crate::rows_awaiting_snapshot as rows_awaiting_image;
    /// Renamed to `counters`.
    #[deprecated(note = "renamed to `counters`")]
    pub mod tally {
        pub use crate::counters::*;
    }
}

/// Old names in `crate::auth`.
pub mod in_auth {
    renamed!(Book, crate::auth::AuthStore, "renamed to `AuthStore`");
    renamed!(Identity, crate::auth::AuthInfo, "renamed to `AuthInfo`");
    /// Renamed to `permission_check`.
    #[deprecated(note = "renamed to `permission_check`")]
    pub mod gate {
        pub use crate::auth::permission_check::*;
    }
}

/// Old names in `crate::rng`.
pub mod in_rng {
    #[doc(no_inline)]
    pub use crate::rng::sample as draw;
    #[doc(no_inline)]
    pub use crate::rng::sample_below as draw_below;
}

/// Old names in `crate::lease`.
pub mod in_lease {
    renamed!(Book, crate::lease::Lessor, "renamed to `Lessor`");
}

/// Old names in `crate::limits`.
pub mod in_limits {
    #[doc(no_inline)]
    pub use crate::limits::CACHED_BYTES_MAX as REMEMBERED_BYTES_MAX;
    #[doc(no_inline)]
    pub use crate::limits::KEY_METADATA_BYTES_MAX as HEADS_BYTES_MAX;
    #[doc(no_inline)]
    pub use crate::limits::KEY_METADATA_RECORDS_MAX as HEADS_RECORDS_MAX;
    #[doc(no_inline)]
    pub use crate::limits::KEY_METADATA_ROWS_PER_BATCH as HEADS_ROWS_PER_BATCH;
}

/// Old names in `crate::membership`.
pub mod in_membership {
    #[doc(no_inline)]
    pub use crate::membership::force_new_cluster as leave_alone;
}

/// Old names in `crate::mvcc`.
pub mod in_mvcc {
    #[doc(no_inline)]
    pub use crate::mvcc::check_key_metadata as check_heads;
}

/// Old names in `crate::peer`.
pub mod in_peer {
    #[doc(no_inline)]
    pub use crate::peer::stays_valid as is_patient;
}

/// Old names in `crate::tight_limits`.
pub mod in_tight_limits {
    renamed!(Pinch, crate::tight_limits::TightLimits, "renamed to `TightLimits`");
    renamed!(Site, crate::tight_limits::TightLimit, "renamed to `TightLimit`");
}

/// Old names in `crate::concurrency`.
pub mod in_concurrency {
    #[doc(no_inline)]
    pub use crate::concurrency::Procedure as Recipe;
}

/// Old names in `crate::schema`.
pub mod in_schema {
    #[doc(no_inline)]
    pub use crate::schema::encode_metadata as encode_mark;
    /// Renamed to `key_metadata`.
    #[deprecated(note = "renamed to `key_metadata`")]
    pub mod heads {
        pub use crate::schema::key_metadata::*;
    }
    #[doc(no_inline)]
    pub use crate::schema::stored_metadata as stored_mark;
}

/// Old names in `crate::storage`.
pub mod in_storage {
    renamed!(RecordsName, crate::storage::RecordsKey, "renamed to `RecordsKey`");
    renamed!(SnapshotMark, crate::storage::SnapshotMetadata, "renamed to `SnapshotMetadata`");
}

/// Old names in `crate::counters`.
pub mod in_counters {
    renamed!(Tally, crate::counters::Counters, "renamed to `Counters`");
}

/// Old names in `crate::view`.
#[allow(deprecated)]
pub mod in_view {
    renamed!(Picture, crate::view::ViewData, "renamed to `ViewData`");
}

/// Old names in `crate::watch`.
pub mod in_watch {
    renamed!(Setup, crate::watch::HubConfig, "renamed to `HubConfig`");
}

/// Old names in `crate::mvcc::index`.
pub mod in_mvcc_index {
    renamed!(Named, crate::mvcc::index::RecordSpan, "renamed to `RecordSpan`");
}

/// Old names in `crate::schema::key_metadata`.
pub mod in_schema_key_metadata {
    #[doc(no_inline)]
    pub use crate::schema::key_metadata::KeyMetadata as Head;
}

/// Old names in `crate::schema::record`.
pub mod in_schema_record {
    #[doc(no_inline)]
    pub use crate::schema::record::load_key_metadata as load_head;
}
