//! Durability only: writes requests to a file, with one sync for all that wait.

use std::cell::RefCell;
use std::fs::File;
use std::path::Path;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::{io, iter, thread};

use quorate_benches::DiskFloor;
use tokio::sync::{mpsc, oneshot};

/// The channel to the writing thread.
pub(super) struct Journal(Sender<SyncRequest>);

struct SyncRequest {
    bytes: Vec<u8>,
    synced: oneshot::Sender<()>,
    /// Channel to the thread that waits.
    reply: Reply,
}

/// Requests that were synced together are confirmed to each thread together, with one wake-up.
type Reply = mpsc::UnboundedSender<Vec<oneshot::Sender<()>>>;

thread_local! {
    static REPLY: RefCell<Option<Reply>> = const { RefCell::new(None) };
}

impl Journal {
    /// Starts the writing thread, with a file in this folder.
    pub(super) fn open(dir: &Path) -> io::Result<Self> {
        let disk = DiskFloor::new(File::create_new(dir.join("journal"))?)?;
        let (journal, inbox) = channel();
        thread::Builder::new().name("journal".into()).spawn(move || keep(disk, &inbox))?;
        Ok(Self(journal))
    }

    /// Returns when the bytes are on disk. Needs a running [`keep_reply`] in this thread.
    pub(super) async fn write(&self, bytes: Vec<u8>) {
        let (synced, is_synced) = oneshot::channel();
        let reply = REPLY.with_borrow(Clone::clone).expect("a thread that takes replies");
        self.0.send(SyncRequest { bytes, synced, reply }).expect("the journal's thread goes on");
        is_synced.await.expect("the journal's thread goes on");
    }
}

/// Receives the confirmations for this thread.
pub(super) async fn keep_reply() {
    let (reply, mut inbox) = mpsc::unbounded_channel();
    REPLY.set(Some(reply));
    while let Some(batch) = inbox.recv().await {
        for synced in batch {
            // The request may have been cancelled.
            let _ = synced.send(());
        }
    }
}

/// Writes and syncs until all senders are dropped.
fn keep(mut disk: DiskFloor, inbox: &Receiver<SyncRequest>) {
    let mut group = Vec::new();
    while let Ok(first) = inbox.recv() {
        let mut batches: Vec<(Reply, Vec<oneshot::Sender<()>>)> = Vec::new();
        for SyncRequest { bytes, synced, reply } in iter::once(first).chain(inbox.try_iter()) {
            group.extend(bytes);
            match batches.iter_mut().find(|(other, _)| other.same_channel(&reply)) {
                Some((_, batch)) => batch.push(synced),
                None => batches.push((reply, vec![synced])),
            }
        }
        disk.write(&group).expect("the disk takes it");
        group.clear();
        for (reply, batch) in batches {
            // The thread may have ended.
            let _ = reply.send(batch);
        }
    }
}
