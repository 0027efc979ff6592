//! Receives a snapshot from an etcd member. It arrives as a bbolt file, which is converted into a
//! store like that of any other snapshot.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::schema::{adopted_row, stored_metadata};
use quorate_proto::peer::SnapshotHeader;
use quorate_proto::raftpb;

use super::receive::{Incoming, SnapshotError, give_up, remove};
use super::send::SnapshotChunks;
use crate::bolt::BoltFile;
use crate::disk::budget::SpaceClaim;
use crate::disk::fault;
use crate::overlay::Overlay;

/// The folder that holds the file while it is needed; the next start removes what a crash leaves.
const FOLDER: &str = "etcd.incoming";
/// Time to wait for the file's lock, which nobody else holds.
const LOCK_MAX: Duration = Duration::from_secs(1);

impl Incoming {
    /// Receives the database that belongs to `announce`; blocking. An error among the pieces aborts
    /// the transfer.
    pub(super) fn receive_file(
        &self,
        announce: raftpb::Message,
        pieces: &mut dyn Iterator<Item = Result<Bytes, String>>,
    ) -> Result<raftpb::Message, SnapshotError> {
        let (_only_one, mut claim) = self.begin()?;
        let folder = self.folder().join(FOLDER);
        remove(&folder);
        let file = write(&folder, pieces, &mut claim);
        let taken = file.and_then(|file| self.convert(file, announce, &mut claim));
        remove(&folder);
        taken
    }

    fn convert(
        &self,
        file: BoltFile,
        announce: raftpb::Message,
        claim: &mut SpaceClaim,
    ) -> Result<raftpb::Message, SnapshotError> {
        let about = announce.snapshot.as_ref().and_then(|it| it.metadata.as_ref());
        if about.map(|about| about.index) != Some(stored_metadata(&file)?.index.get()) {
            return Err(SnapshotError::Malformed("its message and its database differ"));
        }
        let rows = Arc::new(Overlay::new(Arc::new(file), [adopted_row()]));
        let header = SnapshotHeader { announce: Some(announce), ..SnapshotHeader::default() };
        let mut broken = None;
        let chunks = SnapshotChunks::new(header, rows);
        let chunks = chunks.map_while(|chunk| chunk.map_err(|fault| broken = Some(fault)).ok());
        let taken = self.take_in(chunks, claim);
        broken.map_or(taken, |fault| Err(fault.into()))
    }
}

/// Writes the file, and opens it.
fn write(
    folder: &Path,
    pieces: &mut dyn Iterator<Item = Result<Bytes, String>>,
    claim: &mut SpaceClaim,
) -> Result<BoltFile, SnapshotError> {
    let path = folder.join("db");
    let failed = |error| fault("cannot write", &path, &error);
    fs::create_dir(folder).map_err(failed)?;
    let mut file = File::create(&path).map_err(failed)?;
    for piece in pieces {
        let piece = piece.map_err(|_| SnapshotError::CutOff)?;
        claim.ask(piece.len()).map_err(give_up)?;
        file.write_all(&piece).map_err(failed)?;
    }
    drop(file);
    Ok(BoltFile::open(&path, LOCK_MAX)?)
}
