//! Clients that do not read: their memory cost is limited, and other clients do not notice them.

use std::time::Duration;

use bytes::Bytes;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::watch_client::WatchClient;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{RangeRequest, WatchCreateRequest, WatchRequest};
use tokio_stream::StreamExt as _;
use tonic::Streaming;

use crate::support::api::{Api, channel};
use crate::support::{Cluster, Member};

/// Maximum memory for a stream whose client does not read: its buffer, one more slice of events,
/// and the same frame twice while it is sent, decoded and encoded.
const STREAM_BYTES_MAX: u64 = 5 << 18;
/// Maximum memory for a range stream: a chunk, and the previous one encoded; at most four megabytes
/// each.
const RANGE_BYTES_MAX: u64 = 8 << 20;
const STREAMS: usize = 60;
const VALUE_BYTES: usize = 16 << 10;
const PUTS: usize = 1_500;

fn filled() -> Cluster {
    let cluster = Cluster::start(1);
    let api = Api::new(cluster.members[0].client);
    for number in 0..PUTS {
        api.put(&format!("k{number:05}"), vec![number as u8; VALUE_BYTES]).expect("a put");
    }
    cluster
}

/// Peak memory beyond `before` while puts run for a while.
async fn peak_beyond(before: u64, member: &Member) -> u64 {
    let mut peak = 0;
    for number in 0..150 {
        let client = member.client;
        let put = move || Api::new(client).put("live", vec![number; VALUE_BYTES]);
        tokio::task::spawn_blocking(put).await.expect("a task").expect("a put");
        peak = peak.max(member.rss_bytes().saturating_sub(before));
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    peak
}

async fn watch_all(
    addr: std::net::SocketAddr,
) -> Streaming<quorate_proto::etcdserverpb::WatchResponse> {
    let create = WatchCreateRequest {
        key: Bytes::from_static(b"\0"),
        range_end: Bytes::from_static(b"\0"),
        start_revision: 1,
        ..WatchCreateRequest::default()
    };
    let request_union = Some(RequestUnion::CreateRequest(create));
    let messages = tokio_stream::iter([WatchRequest { request_union }]);
    let messages = messages.chain(tokio_stream::pending());
    WatchClient::new(channel(addr)).watch(messages).await.expect("a watch").into_inner()
}

#[test]
async fn unread_watches_use_bounded_memory() {
    let cluster = tokio::task::spawn_blocking(filled).await.expect("a task");
    let member = &cluster.members[0];
    // A reader comes first, so that the cost of reading the history is not attributed to the
    // others.
    let mut reader = watch_all(member.client).await;
    let mut seen = 0;
    while seen < PUTS {
        seen += reader.message().await.expect("a frame").expect("a frame").events.len();
    }
    let before = member.rss_bytes();
    let mut stuck = Vec::new();
    for _ in 0..STREAMS {
        stuck.push(watch_all(member.client).await);
    }
    let peak = peak_beyond(before, member).await;
    println!("{STREAMS} stuck watchers: {} KiB each", peak / STREAMS as u64 / 1_024);
    assert!(peak < STREAMS as u64 * STREAM_BYTES_MAX, "{peak} bytes");
    // They missed no events.
    let mut late = stuck.pop().expect("one of them");
    let mut seen = 0;
    while seen < PUTS + 150 {
        seen += late.message().await.expect("a frame").expect("a frame").events.len();
    }
}

#[test]
async fn unread_ranges_use_bounded_memory() {
    let cluster = tokio::task::spawn_blocking(filled).await.expect("a task");
    let member = &cluster.members[0];
    let (key, range_end) = (Bytes::from_static(b"\0"), Bytes::from_static(b"\0"));
    let all = RangeRequest { key, range_end, ..RangeRequest::default() };
    let mut stuck = Vec::new();
    let mut before = None;
    for _ in 0..12 {
        let mut kv = KvClient::new(channel(member.client)).max_decoding_message_size(1 << 30);
        let mut chunks = kv.range_stream(all.clone()).await.expect("a stream").into_inner();
        if before.is_none() {
            while chunks.message().await.expect("a chunk").is_some() {}
            before = Some(member.rss_bytes());
        } else {
            stuck.push(chunks);
        }
    }
    let peak = peak_beyond(before.expect("read once"), member).await;
    println!("{} stuck ranges: {} KiB each", stuck.len(), peak / stuck.len() as u64 / 1_024);
    assert!(peak < stuck.len() as u64 * RANGE_BYTES_MAX, "{peak} bytes");
}
