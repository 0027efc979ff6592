//! Clients that do not read: their memory cost is limited, and other clients do not notice them.

use std::time::Duration;

use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::etcdserverpb::kv_client::KvClient;

use crate::support::api::{Api, WatchStream, channel, watch_all};
use crate::support::{Cluster, Member, let_pass};

/// Maximum memory for a stream whose client does not read: its buffer, one more slice of events,
/// and two encoded frames that wait to be sent.
const STREAM_BYTES_MAX: u64 = 5 << 18;
/// Maximum memory for a range stream: a chunk, and the previous one encoded; at most four megabytes
/// each.
const RANGE_BYTES_MAX: u64 = 8 << 20;
const STREAMS: usize = 60;
const VALUE_BYTES: usize = 16 << 10;
const PUTS: usize = 1_500;
/// Number of puts while clients do not read.
const LIVE_PUTS: usize = 150;

fn filled() -> Cluster {
    let mut cluster = Cluster::start_steady(1, &[]);
    let pair = |number: usize| (format!("k{number:05}"), vec![number as u8; VALUE_BYTES]);
    cluster.members[0].api().put_each((0..PUTS).map(pair));
    // Memory that the puts have freed would hide what the streams take.
    cluster.members[0].return_freed_memory();
    cluster.members[0].restart();
    cluster
}

/// Asserts that the member's memory grows by less than `bytes_max` while puts run for a while.
fn assert_growth_below(bytes_max: u64, before: u64, member: &Member, api: &Api) {
    for number in 0..LIVE_PUTS {
        api.put("live", vec![number as u8; VALUE_BYTES]).expect("a put");
        let growth = member.rss_bytes().saturating_sub(before);
        assert!(growth < bytes_max, "{growth} bytes");
        let_pass(Duration::from_millis(10));
    }
}

#[test]
#[release_tier(
    covered_by = "core/tests/scripts/watch/a_client_that_does_not_read_holds_few_bytes.txt"
)]
fn unread_watches_use_bounded_memory() {
    let cluster = filled();
    let member = &cluster.members[0];
    let api = cluster.members[0].api();
    let watch = || api.wait(async { watch_all(channel(member.client), 1).await }).expect("a watch");
    let read = |mut watch: WatchStream, mut events: usize| {
        while events > 0 {
            events -= api.wait(watch.next()).expect("a response").len();
        }
    };
    // A reader comes first, so that the cost of reading the history is not attributed to the
    // others.
    read(watch(), PUTS);
    let before = member.rss_bytes();
    let mut stuck: Vec<_> = (0..STREAMS).map(|_| watch()).collect();
    assert_growth_below(STREAMS as u64 * STREAM_BYTES_MAX, before, member, &api);
    // They missed no events.
    read(stuck.pop().expect("one of them"), PUTS + LIVE_PUTS);
}

#[test]
fn unread_ranges_use_bounded_memory() {
    let cluster = filled();
    let member = &cluster.members[0];
    let api = cluster.members[0].api();
    let all = RangeRequest { key: "\0".into(), range_end: "\0".into(), ..RangeRequest::default() };
    let open = async || {
        let mut kv = KvClient::new(channel(member.client)).max_decoding_message_size(1 << 30);
        kv.range_stream(all.clone()).await
    };
    let mut first = api.wait(open()).expect("a stream").into_inner();
    while api.wait(first.message()).expect("a chunk").is_some() {}
    let before = member.rss_bytes();
    let stuck: Vec<_> = (0..11).map(|_| api.wait(open()).expect("a stream")).collect();
    assert_growth_below(stuck.len() as u64 * RANGE_BYTES_MAX, before, member, &api);
}
