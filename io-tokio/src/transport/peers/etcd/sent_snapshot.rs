//! Sends a snapshot to an etcd member: the announcement (Raft's `MsgSnap`), then a bbolt file.
//!
//! etcd before 3.7 also reads the members from the announcement, as JSON of its v2 store.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::{BufMut as _, Bytes};
use http::{Request, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use prost::Message as _;
use quorate_core::error::StorageFault;
use quorate_core::ids::MemberId;
use quorate_core::storage::{StateRead, Table};
use quorate_proto::raftpb;
use serde_json::{Map, Value, json};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;

use super::STALL_MAX;
use crate::address::Url;
use crate::bolt::BoltSnapshot;
use crate::transport::capacity::CHUNKS_AHEAD_MAX;
use crate::transport::peers::PeerContext;

type Piece = Result<Bytes, StorageFault>;

/// Sends a snapshot; the error is the reason.
pub(in super::super) async fn send(
    context: &PeerContext,
    to: MemberId,
    url: &str,
    mut announce: raftpb::Message,
    snapshot: Arc<dyn StateRead>,
) -> Result<(), String> {
    let url = Url::parse(url).map_err(|error| error.to_string())?;
    let (pieces, made) = mpsc::channel::<Piece>(CHUNKS_AHEAD_MAX);
    let reading = tokio::task::spawn_blocking(move || {
        let begun = encode_v2_store(&*snapshot).and_then(|v2_store| {
            if let Some(about) = &mut announce.snapshot {
                about.data = v2_store.into();
            }
            BoltSnapshot::measure(&snapshot)
        });
        let head = |database| (Ok(head(&announce)), database);
        let (first, rest) = match begun.map(head) {
            Ok((first, database)) => (first, Some(database)),
            Err(fault) => (Err(fault), None),
        };
        for piece in std::iter::once(first).chain(rest.into_iter().flatten()) {
            if pieces.blocking_send(piece).is_err() {
                return;
            }
        }
    });
    let (taken, mut progress) = watch::channel(());
    let body = StreamBody::new(ReceiverStream::new(made).map(move |piece| {
        taken.send_replace(());
        piece.map(Frame::data)
    }));
    let request =
        Request::post("/raft/snapshot").header("content-type", "application/octet-stream");
    let mut request = request.body(body).map_err(|error| error.to_string())?;
    request.headers_mut().extend(context.headers(to));
    let stalled = async {
        // After the last piece, the member has this time to store the snapshot.
        while let Ok(Ok(())) = timeout(STALL_MAX, progress.changed()).await {}
        tokio::time::sleep(STALL_MAX).await;
    };
    let answer = tokio::select! {
        answer = context.dialer.request(&url, request) => answer?,
        () = stalled => return Err("the member takes no more of the snapshot".to_owned()),
    };
    let status = answer.status();
    let text = answer.into_body().collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    // The reading task has ended, because its last piece was sent or the body was dropped.
    let _ = reading.await;
    match status {
        StatusCode::NO_CONTENT => Ok(()),
        _ => Err(format!("{status}: {}", String::from_utf8_lossy(&text).trim())),
    }
}

fn head(announce: &raftpb::Message) -> Bytes {
    let mut head = Vec::new();
    head.put_u64(announce.encoded_len() as u64);
    announce.encode_raw(&mut head);
    head.into()
}

/// The members and the cluster's version, as JSON of etcd's v2 store. That store has the cluster's
/// data under `/0`, and the clients' keys under `/1`.
fn encode_v2_store(rows: &dyn StateRead) -> Result<Vec<u8>, StorageFault> {
    let mut members = Map::new();
    rows.scan(Table::Members, &[], &[], &mut |id, row| {
        let id = String::from_utf8_lossy(id).into_owned();
        let row: Value = serde_json::from_slice(row).unwrap_or_default();
        let path = format!("/0/members/{id}");
        let part = |names: &[&str]| {
            let named =
                names.iter().filter_map(|name| Some(((*name).to_owned(), row.get(*name)?.clone())));
            Value::Object(named.collect()).to_string()
        };
        let mut parts = Map::new();
        let raft = part(&["peerURLs", "isLearner"]);
        parts.insert("raftAttributes".into(), leaf(format!("{path}/raftAttributes"), &raft));
        if row.get("clientURLs").is_some() {
            let attributes = part(&["name", "clientURLs"]);
            parts.insert("attributes".into(), leaf(format!("{path}/attributes"), &attributes));
        }
        members.insert(id, folder(path, parts));
        ControlFlow::Continue(())
    })?;
    let mut removed = Map::new();
    rows.scan(Table::MembersRemoved, &[], &[], &mut |id, _| {
        let id = String::from_utf8_lossy(id).into_owned();
        let path = format!("/0/removed_members/{id}");
        removed.insert(id, leaf(path, "removed"));
        ControlFlow::Continue(())
    })?;
    let version = rows.get(Table::Cluster, b"clusterVersion")?.unwrap_or_default();
    let cluster = Map::from_iter([
        ("members".to_owned(), folder("/0/members".into(), members)),
        ("removed_members".to_owned(), folder("/0/removed_members".into(), removed)),
        ("version".to_owned(), leaf("/0/version".into(), &String::from_utf8_lossy(&version))),
    ]);
    let root = Map::from_iter([
        ("0".to_owned(), folder("/0".into(), cluster)),
        ("1".to_owned(), folder("/1".into(), Map::new())),
    ]);
    let store = json!({"Root": folder("/".into(), root), "CurrentIndex": 1, "CurrentVersion": 2});
    Ok(store.to_string().into_bytes())
}

fn folder(path: String, children: Map<String, Value>) -> Value {
    node(path, "", Value::Object(children))
}

fn leaf(path: String, value: &str) -> Value {
    node(path, value, Value::Null)
}

fn node(path: String, value: &str, children: Value) -> Value {
    json!({
        "Path": path, "CreatedIndex": 1, "ModifiedIndex": 1, "ExpireTime": "0001-01-01T00:00:00Z",
        "Value": value, "Children": children,
    })
}
