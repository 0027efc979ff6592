//! Converts an etcd member's data to Quorate's format, with the same ids and revisions.
//!
//! ```text
//! DIR/member/snap/db   rows up to the consistent index  -->  member/store
//! DIR/member/wal       the entries after it             -->  member/wal
//! ```
//!
//! etcd's database always lags behind its log. Quorate applies the missing entries when it starts;
//! if it does not support one of them, nothing is adopted.
//!
//! In place, the new directory is written beside the old one, and the two are exchanged in one
//! step, or in two where the file system cannot do that. The old one stays as `member.etcd`;
//! renamed back to `member`, etcd can use it again.
//!
//! New files have the owner and the modes of etcd's; in an existing `--data-dir`, its owner.
//!
//! See etcd v3.7.1 `server/etcdserver/bootstrap.go`, `server/storage/backend.go`

mod access;
mod membership;
mod old_snapshot;

use std::fs;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::check_known;
use quorate_core::error::StorageFault;
use quorate_core::etcd_log::OldCall;
use quorate_core::ids::LogIndex;
use quorate_core::member::Config;
use quorate_core::schema::{adopted_row, stored_metadata};
use quorate_core::storage::{Entry, LogContents, LogRead as _, StateRead};
use quorate_io_tokio::bolt::BoltFile;
use quorate_io_tokio::disk::recovery::InitialData;
use quorate_io_tokio::disk::{MemberIdentity, WithoutJoin, fault, sync_folder, unfinished, wal};
use quorate_io_tokio::overlay::Overlay;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;

use self::access::Access;
use self::membership::EffectiveState;
use super::{Failure, source};

/// Name of the new directory until it is complete.
const DRAFT: &str = "member.adopting";
/// New name of etcd's directory.
pub(crate) const KEPT: &str = "member.etcd";
/// Any put makes each release of etcd store how far it has come.
const CATCH_UP: &str = "start etcd again, put any key, stop etcd with SIGTERM, and run adopt again";

/// Adopts `etcd_dir`, in place or to another directory.
pub(super) fn adopt(
    etcd_dir: &Path,
    wal_dir: &Path,
    data_dir: Option<&Path>,
    timeout: Duration,
) -> Result<String, Failure> {
    let about = |failure: Failure| Failure {
        text: format!("cannot adopt {}: {}", etcd_dir.display(), failure.text),
        ..failure
    };
    if data_dir.is_none() && is_interrupted(etcd_dir) {
        finish(etcd_dir).map_err(|fault| about(fault.into()))?;
        eprintln!("completed the interrupted adoption of {}", etcd_dir.display());
        return Ok(String::new());
    }
    let found = read(&etcd_dir.join("member"), wal_dir, timeout).map_err(about)?;
    let access = Access::of(etcd_dir, data_dir).map_err(about)?;
    let text = format!(
        "adopted member {} of cluster {}: entries up to {} are in the store, {} more in the log",
        found.identity.member,
        found.identity.cluster,
        found.metadata.index,
        found.entries.len()
    );
    match data_dir {
        Some(data_dir) if data_dir.join("member").exists() && !unfinished::is_in(data_dir) => {
            let text = format!(
                "{} holds a member already, which lacks all that etcd has written since; set \
                 another --data-dir",
                data_dir.display()
            );
            return Err(about(Failure::new(text)));
        }
        Some(data_dir) => write(data_dir, found, &access).map_err(about)?,
        None => in_place(etcd_dir, found, &access).map_err(about)?,
    }
    eprintln!("{text}");
    let own_dir = data_dir.unwrap_or(etcd_dir);
    let own_dir = std::path::absolute(own_dir).unwrap_or_else(|_| own_dir.to_owned());
    eprintln!("Next: start Quorate with --data-dir={}, and without --wal-dir.", own_dir.display());
    Ok(String::new())
}

/// Reads and validates all of etcd's data.
fn read(member: &Path, wal_dir: &Path, timeout: Duration) -> Result<InitialData, Failure> {
    if !member.is_dir() {
        return Err(Failure::new(
            "there is no member's data; name etcd's --data-dir, which has the folder `member`",
        ));
    }
    if member.join("store").exists() {
        return Err(Failure::new("it is in Quorate's format already"));
    }
    if !wal_dir.is_dir() {
        let log = wal_dir.display();
        return Err(Failure::new(format!("there is no log in {log}; set etcd's --wal-dir")));
    }
    let file = source::open(&member.join("snap").join("db"), timeout)?;
    check_supported(&file)?;
    let stored = stored_metadata(&file)?.index;
    if stored.get() == 0 {
        return Err(Failure::new(format!("its database has applied no entry yet; {CATCH_UP}")));
    }
    let snapshots = member.join("snap");
    check_snapshots(&snapshots, stored)?;
    let EffectiveState { rows, metadata, differences, has_old_keys } =
        membership::find(Arc::new(file), &snapshots, wal_dir)?;
    if metadata.conf_state.voters.is_empty() {
        return Err(Failure::new(format!("its database lacks the members; {CATCH_UP}")));
    }
    let rows: Arc<dyn StateRead> = Arc::new(Overlay::new(rows, [adopted_row()]));
    let (identity, log, _) = wal::read(wal_dir, &metadata)?;
    let LogContents { hard_state, mut entries, .. } = log.load(&metadata)?;
    entries.retain(|entry| entry.index > metadata.index);
    entries.iter_mut().try_for_each(take_over)?;
    let MemberIdentity { member, cluster } = identity;
    source::check_rows(&Config::of(member, cluster), &rows)?;
    for difference in differences {
        eprintln!(
            "Note: {difference}. etcd ignores that, and so the adopted data does not have it."
        );
    }
    if has_old_keys {
        eprintln!(
            "Warning: clients have written keys through etcd's API v2. Quorate does not serve that \
             API, so those keys stay only in etcd's data."
        );
    }
    Ok(InitialData { identity, rows, metadata, entries, hard_state })
}

/// Refuses a database that this release would not serve as etcd does.
pub(crate) fn check_supported(file: &BoltFile) -> Result<(), Failure> {
    source::check_known(file)?;
    source::check_no_downgrade(file)
}

/// Checks that Quorate can apply an entry that the database lacks.
fn take_over(entry: &mut Entry) -> Result<(), Failure> {
    if OldCall::of(entry).is_some() {
        entry.data.clear();
    }
    check_known(entry).map_err(|what| {
        let index = entry.index;
        Failure::new(format!("its database lacks log entry {index}, which is {what}; {CATCH_UP}"))
    })
}

/// Refuses a member that has received its leader's snapshot and has not applied it yet.
fn check_snapshots(folder: &Path, stored: LogIndex) -> Result<(), Failure> {
    match old_snapshot::list(folder)?.pop().filter(|(index, _)| *index > stored.get()) {
        None => Ok(()),
        Some((_, path)) => Err(Failure::new(format!(
            "the snapshot {} is not applied to its database yet; {CATCH_UP}",
            path.display()
        ))),
    }
}

/// Writes the new data directory.
fn write(data_dir: &Path, found: InitialData, access: &Access) -> Result<(), Failure> {
    let create = || {
        // At once: the next attempt takes the owner from the folder that it finds.
        if !data_dir.exists() {
            let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(data_dir);
            created.map_err(|e| fault("cannot create", data_dir, &e))?;
            access.give(data_dir)?;
        }
        let log = data_dir.join("member").join("wal");
        unfinished::create(data_dir, &log, found, |member| {
            WithoutJoin::within(member).create()?;
            keep_etcd_out(member)?;
            access.give(member)
        })
    };
    create().map_err(|fault| {
        // Advice in the fault is for running members.
        let cause = fault.what.split("; ").next().unwrap_or_default();
        Failure::new(format!("{cause}; etcd's data is unchanged: solve this and run adopt again"))
    })
}

/// An etcd with its own `--wal-dir` would start here, and take writes that Quorate never sees. It
/// cannot start if its folder of snapshots is a file.
fn keep_etcd_out(member: &Path) -> Result<(), StorageFault> {
    let path = member.join("snap");
    let text = "This data directory is Quorate's, and this file keeps etcd from starting in it.\n\
                `quorate utl snapshot save` writes a database that etcd can restore.\n";
    fs::write(&path, text).map_err(|e| fault("cannot create", &path, &e))?;
    sync_folder(member)
}

fn in_place(etcd_dir: &Path, found: InitialData, access: &Access) -> Result<(), Failure> {
    let member = etcd_dir.join("member");
    let kept = etcd_dir.join(KEPT);
    if kept.exists() {
        return Err(Failure::new(format!("{} exists; move it away first", kept.display())));
    }
    if member.is_symlink() {
        return Err(Failure::new(format!(
            "{} is a link, and the new data would not be on its disk; let --data-dir name a new \
             directory there",
            member.display()
        )));
    }
    let draft = etcd_dir.join(DRAFT);
    if draft.exists() {
        fs::remove_dir_all(&draft).map_err(|e| fault("cannot remove", &draft, &e))?;
    }
    // On a full disk, etcd could not start again beside the draft.
    write(&draft, found, access).inspect_err(|_| _ = fs::remove_dir_all(&draft))?;
    let new = draft.join("member");
    let replaced = match renameat_with(CWD, &new, CWD, &member, RenameFlags::EXCHANGE) {
        // NFS and some other file systems lack the exchange.
        Err(Errno::INVAL | Errno::NOSYS | Errno::NOTSUP) => fs::rename(&member, &kept),
        exchanged => exchanged.map_err(Into::into),
    };
    if let Err(error) = replaced {
        _ = fs::remove_dir_all(&draft);
        return Err(Failure::new(format!(
            "cannot replace {}: {error}; etcd's data is unchanged: let --data-dir name another \
             directory",
            member.display()
        )));
    }
    Ok(finish(etcd_dir)?)
}

/// Whether an adoption in place has ended between its two steps.
fn is_interrupted(etcd_dir: &Path) -> bool {
    let has = |path: &str| etcd_dir.join(path).exists();
    let draft = etcd_dir.join(DRAFT);
    let is_exchanged = has("member/store") && draft.join("member/snap").is_dir();
    let is_moved_away = !has("member") && has(KEPT) && draft.join("member/store").exists();
    is_exchanged || is_moved_away
}

/// Empties the draft. It has etcd's data after an exchange, and otherwise the new data.
fn finish(etcd_dir: &Path) -> Result<(), StorageFault> {
    let draft = etcd_dir.join(DRAFT);
    let member = etcd_dir.join("member");
    let target = if member.exists() { etcd_dir.join(KEPT) } else { member };
    let moved = fs::rename(draft.join("member"), &target).and_then(|()| fs::remove_dir(&draft));
    moved.map_err(|e| fault("cannot create", &target, &e))?;
    sync_folder(etcd_dir)
}
