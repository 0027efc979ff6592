//! Answers the kernel's FUSE calls.

use std::ffi::OsStr;
use std::sync::{Arc, MutexGuard};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use fuser::{
    Errno, FallocateFlags, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation,
    INodeNo, KernelConfig, LockOwner, Mode, OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate,
    ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyOpen, ReplyStatfs, ReplyWrite, Request,
    SecurityContext, SetAttr, WriteFlags,
};

use super::content::{Bytes, Edit, Held, Names, PAGE_BYTES};
use super::disk::{Kind, Node, Outcome};
use super::{Moment, Shared, State, Synced};

/// Disables the kernel's cache, so that every call arrives here.
const NOT_KEPT: Duration = Duration::ZERO;
const WRITE_BYTES_MAX: u32 = 1 << 20;
/// Size of the disk in pages. It reports half of them as free even when it is full, so that no
/// process is warned.
const DISK_PAGES: u64 = 1 << 20;

/// Translates the kernel's FUSE calls into operations on the disk.
pub(super) struct Server {
    shared: Arc<Shared>,
}

/// The type of a call.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FileOperation {
    Look,
    Change,
    SyncFolder,
}

impl Server {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self { shared }
    }

    /// Waits as the disk's faults require. A call that reaches a frozen disk fails after its
    /// process can no longer see the result.
    fn enter(&self, operation: FileOperation) -> Outcome<MutexGuard<'_, State>> {
        let mut state = self.shared.state.lock().expect("no thread panics holding it");
        let counted = match &mut state.moment {
            Some(Moment::Change(left)) if operation != FileOperation::Look => Some(left),
            Some(Moment::FolderSync(left)) if operation == FileOperation::SyncFolder => Some(left),
            _ => None,
        };
        if let Some(left) = counted {
            *left = left.saturating_sub(1);
            if *left == 0 {
                state.moment = None;
                state.is_frozen = true;
                self.shared.changed.notify_all();
            }
        }
        let mut has_stood_still = false;
        while state.is_frozen || (state.faults.hangs && operation != FileOperation::Look) {
            has_stood_still |= state.is_frozen;
            state = self.shared.changed.wait(state).expect("no thread panics holding it");
        }
        if has_stood_still { Err(Errno::EIO) } else { Ok(state) }
    }

    fn entry(&self, parent: INodeNo, name: &OsStr) -> Outcome<FileAttr> {
        let state = self.enter(FileOperation::Look)?;
        let number = state.disk.lookup(parent.0, name)?;
        attributes(number, state.disk.node(number)?)
    }

    fn make(&self, parent: INodeNo, name: &OsStr, node: Node) -> Outcome<FileAttr> {
        let mut state = self.enter(FileOperation::Change)?;
        if state.faults.is_full {
            return Err(Errno::ENOSPC);
        }
        let number = state.disk.make(parent.0, name, node)?;
        attributes(number, state.disk.node(number)?)
    }

    fn write_at(&self, ino: INodeNo, at: u64, bytes: &[u8]) -> Outcome<u32> {
        let mut state = self.enter(FileOperation::Change)?;
        let end = at + bytes.len() as u64;
        if state.faults.is_full && !state.disk.has_room(ino.0, end) {
            return Err(Errno::ENOSPC);
        }
        state.disk.edit(ino.0, Edit::Write { at, bytes: bytes.to_vec() })?;
        u32::try_from(bytes.len()).map_err(|_| Errno::EINVAL)
    }

    fn resize(&self, ino: INodeNo, size: Option<u64>) -> Outcome<FileAttr> {
        let operation = if size.is_some() { FileOperation::Change } else { FileOperation::Look };
        let mut state = self.enter(operation)?;
        if let Some(size) = size {
            state.disk.edit(ino.0, Edit::Resize(size))?;
        }
        attributes(ino.0, state.disk.node(ino.0)?)
    }

    fn find_room(&self, ino: INodeNo, until: u64, mode: FallocateFlags) -> Outcome<()> {
        let mut state = self.enter(FileOperation::Change)?;
        if !mode.is_empty() {
            return Err(Errno::ENOSYS);
        }
        if state.faults.is_full && !state.disk.has_room(ino.0, until) {
            return Err(Errno::ENOSPC);
        }
        state.disk.allocate(ino.0, until)
    }

    fn sync(&self, ino: INodeNo, what: Synced) -> Outcome<()> {
        let delay = self.enter(FileOperation::Look)?.faults.sync_delay;
        std::thread::sleep(delay);
        let is_folder = what == Synced::Folder;
        let operation = if is_folder { FileOperation::SyncFolder } else { FileOperation::Change };
        let mut state = self.enter(operation)?;
        let fails = state.faults.fails_syncs;
        if state.faults.lies_about == Some(what) { Ok(()) } else { state.disk.sync(ino.0, fails) }
    }

    fn list(&self, ino: INodeNo) -> Outcome<Vec<(u64, FileType, std::ffi::OsString)>> {
        let state = self.enter(FileOperation::Look)?;
        let kind = |number| state.disk.node(number).map(|node| file_type(&node.kind));
        let list = state.disk.list(ino.0)?;
        list.into_iter().map(|(number, name)| Ok((number, kind(number)?, name))).collect()
    }
}

fn file_type(kind: &Kind) -> FileType {
    match kind {
        Kind::File(..) => FileType::RegularFile,
        Kind::Folder(_) => FileType::Directory,
    }
}

fn attributes(number: u64, node: &Node) -> Outcome<FileAttr> {
    let size = match &node.kind {
        Kind::File(bytes, _) => bytes.current.len,
        Kind::Folder(names) => names.current.len() as u64,
    };
    let then: SystemTime = UNIX_EPOCH;
    Ok(FileAttr {
        ino: INodeNo(number),
        size,
        blocks: size.div_ceil(512),
        atime: then,
        mtime: then,
        ctime: then,
        crtime: then,
        kind: file_type(&node.kind),
        perm: node.mode,
        nlink: 1,
        uid: 0,
        gid: 0,
        rdev: 0,
        blksize: PAGE_BYTES as u32,
        flags: 0,
    })
}

fn permissions(mode: Mode, umask: Mode) -> u16 {
    mode.difference(umask).bits()
}

fn tell(outcome: Outcome<()>, reply: ReplyEmpty) {
    match outcome {
        Ok(()) => reply.ok(),
        Err(error) => reply.error(error),
    }
}

fn tell_entry(outcome: Outcome<FileAttr>, reply: ReplyEntry) {
    match outcome {
        Ok(attributes) => reply.entry(&NOT_KEPT, &attributes, Generation(0)),
        Err(error) => reply.error(error),
    }
}

#[allow(clippy::too_many_arguments, reason = "the kernel's calls have as many as they have")]
impl Filesystem for Server {
    fn init(&mut self, _req: &Request, config: &mut KernelConfig) -> std::io::Result<()> {
        // The kernel may set a smaller size.
        let _ = config.set_max_write(WRITE_BYTES_MAX);
        Ok(())
    }

    fn lookup(&self, _req: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        tell_entry(self.entry(parent, name), reply);
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _fh: Option<FileHandle>, reply: ReplyAttr) {
        match self.resize(ino, None) {
            Ok(attributes) => reply.attr(&NOT_KEPT, &attributes),
            Err(error) => reply.error(error),
        }
    }

    fn setattr(
        &self,
        _req: &Request,
        ino: INodeNo,
        changes: SetAttr,
        _fh: Option<FileHandle>,
        _kill_suid_gid: bool,
        reply: ReplyAttr,
    ) {
        match self.resize(ino, changes.size) {
            Ok(attributes) => reply.attr(&NOT_KEPT, &attributes),
            Err(error) => reply.error(error),
        }
    }

    fn mkdir(
        &self,
        _req: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        umask: Mode,
        _owner: Owner,
        _labels: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let kind = Kind::Folder(Held::<Names>::default());
        tell_entry(self.make(parent, name, Node { mode: permissions(mode, umask), kind }), reply);
    }

    fn create(
        &self,
        _req: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        umask: Mode,
        _flags: OpenFlags,
        _kill_suid_gid: bool,
        _owner: Owner,
        _labels: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let kind = Kind::File(Held::<Bytes>::default(), 0);
        match self.make(parent, name, Node { mode: permissions(mode, umask), kind }) {
            Ok(attributes) => {
                let handle = FileHandle(0);
                let flags = FopenFlags::FOPEN_DIRECT_IO;
                reply.created(&NOT_KEPT, &attributes, Generation(0), handle, flags);
            }
            Err(error) => reply.error(error),
        }
    }

    fn unlink(&self, _req: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let outcome = self.enter(FileOperation::Change);
        tell(outcome.and_then(|mut state| state.disk.remove(parent.0, name)), reply);
    }

    fn rmdir(&self, req: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.unlink(req, parent, name, reply);
    }

    fn rename(
        &self,
        _req: &Request,
        parent: INodeNo,
        name: &OsStr,
        newparent: INodeNo,
        newname: &OsStr,
        _flags: RenameFlags,
        _owner: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        if parent != newparent {
            return reply.error(Errno::EXDEV);
        }
        let outcome = self.enter(FileOperation::Change);
        tell(outcome.and_then(|mut state| state.disk.rename(parent.0, name, newname)), reply);
    }

    fn open(&self, _req: &Request, _ino: INodeNo, _flags: OpenFlags, _: bool, reply: ReplyOpen) {
        reply.opened(FileHandle(0), FopenFlags::FOPEN_DIRECT_IO);
    }

    fn read(
        &self,
        _req: &Request,
        ino: INodeNo,
        _fh: FileHandle,
        offset: u64,
        size: u32,
        _flags: OpenFlags,
        _lock_owner: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let state = self.enter(FileOperation::Look);
        match state.and_then(|state| state.disk.read(ino.0, offset, size as usize)) {
            Ok(bytes) => reply.data(&bytes),
            Err(error) => reply.error(error),
        }
    }

    fn write(
        &self,
        _req: &Request,
        ino: INodeNo,
        _fh: FileHandle,
        offset: u64,
        data: &[u8],
        _write_flags: WriteFlags,
        _flags: OpenFlags,
        _lock_owner: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        match self.write_at(ino, offset, data) {
            Ok(size) => reply.written(size),
            Err(error) => reply.error(error),
        }
    }

    fn fsync(&self, _: &Request, ino: INodeNo, _fh: FileHandle, _: bool, reply: ReplyEmpty) {
        tell(self.sync(ino, Synced::File), reply);
    }

    fn fsyncdir(&self, _: &Request, ino: INodeNo, _fh: FileHandle, _: bool, reply: ReplyEmpty) {
        tell(self.sync(ino, Synced::Folder), reply);
    }

    fn readdir(
        &self,
        _req: &Request,
        ino: INodeNo,
        _fh: FileHandle,
        offset: u64,
        mut reply: ReplyDirectory,
    ) {
        match self.list(ino) {
            Ok(list) => {
                let from = usize::try_from(offset).unwrap_or(usize::MAX);
                for (at, (number, kind, name)) in list.into_iter().enumerate().skip(from) {
                    if reply.add(INodeNo(number), at as u64 + 1, kind, name) {
                        break;
                    }
                }
                reply.ok();
            }
            Err(error) => reply.error(error),
        }
    }

    fn statfs(&self, _req: &Request, _ino: INodeNo, reply: ReplyStatfs) {
        let free = DISK_PAGES / 2;
        let page = PAGE_BYTES as u32;
        reply.statfs(DISK_PAGES, free, free, DISK_PAGES, DISK_PAGES, page, 255, page);
    }

    fn fallocate(
        &self,
        _req: &Request,
        ino: INodeNo,
        _fh: FileHandle,
        offset: u64,
        length: u64,
        mode: FallocateFlags,
        reply: ReplyEmpty,
    ) {
        tell(self.find_room(ino, offset + length, mode), reply);
    }
}
