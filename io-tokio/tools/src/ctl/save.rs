//! `snapshot save`: saves a snapshot to a file, which appears complete or not at all.

use std::path::Path;

use quorate_io_tokio::logging;
use quorate_io_tokio::units::show_bytes;
use quorate_proto::etcdserverpb::SnapshotRequest;

use crate::client::{Client, Session, format_status};
use crate::command_line::part_file::PartFile;
use crate::command_line::{self, Failure};

/// The database consists of pages of a multiple of this size; the checksum follows them.
const PAGE_BYTES: u64 = 512;
/// Length of that checksum.
const CHECKSUM_BYTES: u64 = 32;

/// Saves a snapshot to a file.
pub(super) async fn save(path: &Path, session: &Session) -> Result<(), Failure> {
    let client = session.client().await?;
    let endpoints: Vec<&str> = client.endpoints().collect();
    let [endpoint] = endpoints.as_slice() else {
        return Err(Failure::interrupted(format!(
            "snapshot must be requested to one selected node, not multiple [{}]",
            endpoints.join(" ")
        )));
    };
    let fetched = fetch(&client, path);
    // The default time limit does not apply: snapshots may take longer.
    let fetched = if session.is_timeout_given {
        let late = || Err("context deadline exceeded".to_owned());
        let within = session.globals.command_timeout;
        tokio::time::timeout(within, fetched).await.unwrap_or_else(|_| late())
    } else {
        fetched.await
    };
    let (bytes, version) = fetched.map_err(Failure::interrupted)?;
    let size = show_bytes(bytes);
    logging::print_line("info", "fetched snapshot", &[("endpoint", endpoint), ("size", &size)]);
    let mut text = format!("Snapshot saved at {}\n", path.display());
    if !version.is_empty() {
        text += &format!("Server version {version}\n");
    }
    command_line::print(text.as_bytes())
}

/// Downloads a snapshot to a file; returns its size and the server's version.
async fn fetch(client: &Client, path: &Path) -> Result<(u64, String), String> {
    let mut file = PartFile::create(path)?;
    let connection = client.line().await;
    let answer = connection.maintenance().snapshot(SnapshotRequest {}).await;
    let mut messages = answer.map_err(|status| format_status(&status))?.into_inner();
    let mut bytes = 0;
    let mut version = String::new();
    while let Some(message) = messages.message().await.map_err(|status| format_status(&status))? {
        file.write(&message.blob)?;
        bytes += message.blob.len() as u64;
        version = message.version;
    }
    if bytes % PAGE_BYTES != CHECKSUM_BYTES {
        return Err(format!("sha256 checksum not found [bytes: {bytes}]"));
    }
    file.complete()?;
    Ok((bytes, version))
}
