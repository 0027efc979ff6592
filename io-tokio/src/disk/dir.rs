//! The data directory: its layout, and the locks that keep other processes out.

use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_core::error::StorageFault;
use rustix::io::Errno;

use super::etcd_members::EtcdMembersFile;
use super::first_log::FirstLog;
use super::identity::IdentityFile;
use super::{create_folder, fault, sync_folder, sync_parent, unfinished, wal};

/// How long to wait for another process's lock before a warning is logged.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval of attempts to take the lock.
const LOCK_POLL: Duration = Duration::from_millis(50);

/// Gets the time waited for a lock so far, and returns whether to stop waiting.
type GiveUpPredicate<'a> = &'a dyn Fn(Duration) -> bool;

/// A data directory, locked for this process until it is dropped.
#[derive(Debug)]
pub struct DataDir {
    member: PathBuf,
    wal: PathBuf,
    /// Held, never read.
    _locks: [Option<File>; 2],
}

impl DataDir {
    /// Creates missing folders and takes the lock. Waits while another process holds it, and logs
    /// that after 10 seconds. Leaves other files alone.
    pub fn open(path: &Path) -> Result<Self, StorageFault> {
        let wal = path.join("member").join("wal");
        Self::open_with_wal(path, &wal)
    }

    /// Like [`open`](Self::open), with the log in another folder (`--wal-dir`).
    pub fn open_with_wal(path: &Path, wal: &Path) -> Result<Self, StorageFault> {
        Self::open_unless(path, wal, &|_| false)
    }

    /// Like [`open_with_wal`](Self::open_with_wal), but the wait for a lock can be given up.
    pub(crate) fn open_unless(
        path: &Path,
        wal: &Path,
        should_give_up: GiveUpPredicate<'_>,
    ) -> Result<Self, StorageFault> {
        unfinished::refuse(path, wal)?;
        let this = Self::create_and_lock(path, wal, should_give_up)?;
        // Checked again: a tool may have held the lock during the wait, and died before it
        // finished.
        unfinished::refuse(path, wal)?;
        unfinished::forget(wal).map(|()| this)
    }

    /// Opens a directory for the tool that fills it.
    pub(super) fn open_unfinished(path: &Path, wal: &Path) -> Result<Self, StorageFault> {
        Self::create_and_lock(path, wal, &|_| true)
    }

    /// Removes the folder `member/`, if it exists, unless a process uses it.
    pub(super) fn remove_member(member: &Path) -> Result<(), StorageFault> {
        if !member.exists() {
            return Ok(());
        }
        let path = member.join("lock");
        // It is closed at once: NFS cannot remove a folder with an open file.
        drop(File::open(&path).ok().map(|file| lock(file, &path, &|_| true)).transpose()?);
        std::fs::remove_dir_all(member).map_err(|e| fault("cannot remove", member, &e))?;
        sync_parent(member)
    }

    fn create_and_lock(
        path: &Path,
        wal: &Path,
        should_give_up: GiveUpPredicate<'_>,
    ) -> Result<Self, StorageFault> {
        refuse_etcd_directory(path)?;
        refuse_second_log(path, wal)?;
        create_folder(path)?;
        let member = path.join("member");
        create_folder(&member)?;
        let own_lock = member.join("lock");
        let file = open_lock(&own_lock).map_err(|e| fault("cannot open", &own_lock, &e))?;
        let own_lock = Some(lock(file, &own_lock, should_give_up)?);
        if wal == member.join("wal") {
            // Earlier releases created the log there, and a crash may have left it.
            let _ = std::fs::remove_dir_all(member.join("wal.tmp"));
        } else {
            create_folder(wal)?;
        }
        let locks = [own_lock, lock_log(&member, wal, should_give_up)?];
        // The process that created a folder may have died before it synced the name.
        sync_parent(wal)?;
        sync_folder(&member)?;
        sync_folder(path)?;
        sync_parent(path)?;
        Ok(Self { member, wal: wal.to_path_buf(), _locks: locks })
    }

    /// Opens the directory of a stopped member. Waits up to `timeout` while another process uses
    /// it, or for ever if that is zero. Creates only the lock, and works without write access.
    pub fn open_stopped(path: &Path, wal: &Path, timeout: Duration) -> Result<Self, StorageFault> {
        unfinished::refuse(path, wal)?;
        refuse_etcd_directory(path)?;
        refuse_second_log(path, wal)?;
        let member = path.join("member");
        if !member.is_dir() {
            return Err(StorageFault::new(format!("no data directory at {}", path.display())));
        }
        let should_give_up = &|waited: Duration| !timeout.is_zero() && waited >= timeout;
        let own_lock = member.join("lock");
        let own_lock = match open_lock(&own_lock).or_else(|_| File::open(&own_lock)) {
            Ok(file) => Some(lock(file, &own_lock, should_give_up)?),
            // No process has used this directory.
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(fault("cannot open", &own_lock, &error)),
        };
        let locks = [own_lock, lock_log(&member, wal, should_give_up)?];
        Ok(Self { member, wal: wal.to_path_buf(), _locks: locks })
    }

    /// Whether the directory holds a member. The log decides, because it is created atomically.
    pub fn is_initialised(&self) -> bool {
        wal::exists(&self.wal)
    }

    /// `member/`.
    pub fn member(&self) -> &Path {
        &self.member
    }

    /// The log's folder.
    pub fn wal(&self) -> &Path {
        &self.wal
    }

    /// The file that names the members that run etcd.
    pub fn etcd_members(&self) -> EtcdMembersFile {
        EtcdMembersFile::within(self.member())
    }

    /// Whether the log is the member's first.
    pub fn first_log(&self) -> FirstLog {
        FirstLog::beside(&self.wal)
    }

    /// The store's folder. It holds one folder for each *generation*, a complete version of the
    /// store.
    pub fn store(&self) -> PathBuf {
        self.member.join("store")
    }
}

/// Refuses a directory of etcd. Its log has our format, but the applied state is in etcd's
/// database.
fn refuse_etcd_directory(path: &Path) -> Result<(), StorageFault> {
    let member = path.join("member");
    if !member.join("snap").join("db").exists() || member.join("store").exists() {
        return Ok(());
    }
    Err(StorageFault::new(format!(
        "{} is an etcd member's data; `quorate utl adopt` makes it Quorate's",
        path.display()
    )))
}

/// Refuses a `--wal-dir` that conflicts with the log in the data directory. A member whose data was
/// converted from etcd's (`utl adopt`) has its log in the data directory. The log in `--wal-dir`
/// may still be etcd's, which needs it for a rollback.
fn refuse_second_log(path: &Path, wal: &Path) -> Result<(), StorageFault> {
    let own = path.join("member").join("wal");
    if own.canonicalize().ok() == wal.canonicalize().ok() {
        return Ok(());
    }
    let is_adopted = path.join("member").join("snap").is_file();
    let is_quorates = wal::has_note(wal) || IdentityFile::beside(wal).exists();
    if is_adopted && wal::exists(wal) && !is_quorates {
        return Err(StorageFault::new(format!(
            "the log in {} is etcd's, and lacks all writes since the adoption; start without \
             --wal-dir, with Quorate's log in {}",
            wal.display(),
            own.display()
        )));
    }
    if !wal::exists(&own) {
        return Ok(());
    }
    if !wal::exists(wal) {
        return Err(StorageFault::new(format!(
            "the log is in {}, not in {}; start without --wal-dir, or move the log's files there",
            own.display(),
            wal.display()
        )));
    }
    Err(StorageFault::new(format!(
        "there are two logs, in {} and in {}; start without --wal-dir to use the first. Move it \
         away only if this member has last run with the second, or it loses writes",
        own.display(),
        wal.display()
    )))
}

fn open_lock(path: &Path) -> io::Result<File> {
    File::options().create(true).truncate(false).write(true).open(path)
}

/// Locks the log's folder if it is not the default one: two members with the same `--wal-dir` would
/// write to one file.
fn lock_log(
    member: &Path,
    wal: &Path,
    should_give_up: GiveUpPredicate<'_>,
) -> Result<Option<File>, StorageFault> {
    let folder = File::open(wal).ok().filter(|_| wal != member.join("wal"));
    // Not every file system can lock a folder.
    let is_supported = |it: &File| !matches!(it.try_lock(), Err(TryLockError::Error(_)));
    folder.filter(is_supported).map(|folder| lock(folder, wal, should_give_up)).transpose()
}

/// Takes the lock, and waits for it if another process has it.
fn lock(
    file: File,
    path: &Path,
    should_give_up: GiveUpPredicate<'_>,
) -> Result<File, StorageFault> {
    let start = Instant::now();
    let mut has_warned = false;
    loop {
        let locked = match file.try_lock() {
            // NFS gives only a shared lock for a file that is open for reading.
            Err(TryLockError::Error(e)) if Errno::from_io_error(&e) == Some(Errno::BADF) => {
                file.try_lock_shared()
            }
            locked => locked,
        };
        match locked {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) => std::thread::sleep(LOCK_POLL),
            Err(TryLockError::Error(e)) => return Err(fault("cannot lock", path, &e)),
        }
        if should_give_up(start.elapsed()) {
            return Err(StorageFault::new(format!(
                "{} is held by another process; stop the server that runs here first",
                path.display()
            )));
        }
        if start.elapsed() >= LOCK_TIMEOUT && !std::mem::replace(&mut has_warned, true) {
            tracing::warn!(
                path = %path.display(),
                "the data directory is in use by another process; waiting until it is free"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::ids::{ClusterId, MemberId};

    use super::*;
    use crate::disk::MemberIdentity;

    #[test]
    fn a_second_opener_waits_for_the_first() {
        let root = tempfile::tempdir().unwrap();
        std::fs::write(root.path().join("somebody-elses"), b"x").unwrap();
        let first = DataDir::open(root.path()).unwrap();
        assert!(!first.is_initialised());
        let path = root.path().to_path_buf();
        let second = std::thread::spawn(move || {
            DataDir::open(&path).unwrap();
            Instant::now()
        });
        std::thread::sleep(Duration::from_millis(200));
        assert!(!second.is_finished());
        let freed = Instant::now();
        drop(first);
        assert!(second.join().unwrap() >= freed);
        assert!(root.path().join("somebody-elses").exists());
    }

    #[test]
    fn an_etcd_members_data_is_left_alone() {
        let root = tempfile::tempdir().unwrap();
        let member = root.path().join("member");
        std::fs::create_dir_all(member.join("snap")).unwrap();
        std::fs::write(member.join("snap").join("db"), b"").unwrap();
        let wal = member.join("wal");
        for refused in [
            DataDir::open(root.path()),
            DataDir::open_stopped(root.path(), &wal, Duration::from_millis(1)),
        ] {
            assert!(refused.unwrap_err().what.contains("quorate utl adopt"));
        }
        assert_eq!(std::fs::read_dir(&member).unwrap().count(), 1);
    }

    #[test]
    fn a_log_elsewhere_is_left_alone_if_there_is_one_here() {
        let root = tempfile::tempdir().unwrap();
        let own = root.path().join("member").join("wal");
        let other = root.path().join("etcds");
        let identity = MemberIdentity { member: MemberId(1), cluster: ClusterId(2) };
        wal::create(&other, identity, &wal::Settings::default()).unwrap();
        std::fs::create_dir_all(&own).unwrap();
        drop(DataDir::open_with_wal(root.path(), &other).unwrap());
        wal::create(&own, identity, &wal::Settings::default()).unwrap();
        let refused = DataDir::open_with_wal(root.path(), &root.path().join("empty"));
        assert!(refused.unwrap_err().what.contains("start without --wal-dir"));
        for refused in [
            DataDir::open_with_wal(root.path(), &other),
            DataDir::open_stopped(root.path(), &other, Duration::from_millis(1)),
        ] {
            assert!(refused.unwrap_err().what.contains("there are two logs"));
        }
        DataDir::open_with_wal(root.path(), &own.join("..").join("wal")).unwrap();
    }

    #[test]
    fn two_data_directories_cannot_share_a_log() {
        let root = tempfile::tempdir().unwrap();
        let [first, second, log] = ["first", "second", "log"].map(|name| root.path().join(name));
        drop(DataDir::open(&second).unwrap());
        let _first = DataDir::open_with_wal(&first, &log).unwrap();
        let refused = DataDir::open_stopped(&second, &log, Duration::from_millis(1));
        assert!(refused.unwrap_err().what.contains("log is held by another process"));
    }

    #[test]
    fn folders_are_private() {
        use std::os::unix::fs::PermissionsExt;
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("new");
        let dir = DataDir::open(&path).unwrap();
        for folder in [&path, dir.member()] {
            let mode = std::fs::metadata(folder).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o700);
        }
    }
}
