//! `usage`: the sizes by prefix in a snapshot.

use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use quorate_core::error::StorageFault;
use quorate_core::mvcc::{Mvcc, RowKey};
use quorate_core::storage::{StateRead, Table};
use quorate_io_tokio::bolt::BoltFile;
use quorate_io_tokio::units::show_bytes;

use super::{Failure, source};
use crate::usage::as_json;
use crate::usage::prefixes::{RowFlags, tree};

/// Operands and flags of `usage`.
#[derive(Args, Debug)]
pub(super) struct Prefixes {
    /// Snapshot of Quorate or etcd, or an etcd database.
    #[arg(value_name = "filename")]
    file: PathBuf,
    /// Count only the keys with this prefix.
    #[arg(value_name = "prefix")]
    prefix: Option<String>,
    #[command(flatten)]
    rows: RowFlags,
}

/// Returns the report.
pub(super) fn usage(args: Prefixes, is_json: bool, timeout: Duration) -> Result<String, Failure> {
    let request = args.rows.request(args.prefix.unwrap_or_default().as_bytes(), 0)?;
    if args.file.is_dir() {
        return Err(Failure::new("that is a directory; `snapshot save` makes a snapshot of it"));
    }
    let file = source::open_verified(&args.file, timeout)?;
    let store_bytes = file.bytes_paged();
    let keys = Mvcc::open(Arc::new(FileWithSizes::new(file)?))?;
    let mut answer = quorate_core::usage::prefixes(&keys.view(), &request, &[])?;
    answer.store_bytes = store_bytes;
    if is_json {
        return Ok(as_json("PrefixesResponse", &answer));
    }
    Ok(format!(
        "Snapshot: {} at revision {}.\n{}\n\
         Next: add a prefix to look closer, or --children to list one level.\n",
        show_bytes(store_bytes),
        answer.revision,
        tree(&request.prefix, &answer, false).join("\n")
    ))
}

/// A file with the sizes of its records, from one scan. Each single read would take several pages
/// from the disk.
struct FileWithSizes {
    file: BoltFile,
    /// In the order of the rows.
    sizes: Vec<(RowKey, usize)>,
}

impl FileWithSizes {
    fn new(file: BoltFile) -> Result<Self, StorageFault> {
        let mut sizes = Vec::new();
        file.scan(Table::Key, &[], &[], &mut |key, record| {
            // `Mvcc::open` reports a damaged key.
            sizes.extend(RowKey::parse(key).map(|row| (row, record.len())));
            ControlFlow::Continue(())
        })?;
        Ok(Self { file, sizes })
    }
}

impl StateRead for FileWithSizes {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, StorageFault> {
        self.file.get(table, key)
    }

    fn record_bytes(&self, key: &[u8]) -> Result<Option<usize>, StorageFault> {
        let found = self.sizes.binary_search_by_key(&RowKey::parse(key)?, |(row, _)| *row);
        Ok(found.ok().map(|at| self.sizes[at].1))
    }

    fn scan(
        &self,
        table: Table,
        from: &[u8],
        until: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageFault> {
        self.file.scan(table, from, until, visit)
    }
}
