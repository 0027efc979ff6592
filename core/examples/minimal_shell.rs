//! Three members in one thread, with logs and stores in memory, a queue as network, and a virtual
//! clock. Each runs in the minimal shell, whose source is `src/in_memory/shell.rs`.
//!
//! Run it with `cargo run -p quorate-core --example minimal_shell`.
#![allow(clippy::print_stdout)]

use std::iter::from_fn;
use std::time::Duration;

use quorate_core::error::Refusal;
use quorate_core::ids::MemberId;
use quorate_core::in_memory::Cluster;
use quorate_core::member::Note;
use quorate_proto::etcdserverpb::WatchCreateRequest;

fn await_leader(cluster: &mut Cluster) -> MemberId {
    let leader = cluster.advance_until(Duration::from_secs(10), |cluster| cluster.leader());
    let leader = leader.expect("a majority runs");
    println!("m{leader} leads at {}", cluster.now());
    leader
}

fn read_count(cluster: &mut Cluster, id: MemberId) -> String {
    let value = cluster.get(id, "count").expect("a majority runs").expect("the key exists");
    let value = String::from_utf8_lossy(&value).into_owned();
    println!("m{id} reads count = {value}");
    value
}

fn main() -> Result<(), Refusal> {
    // The log is short, so that a member that was down needs a snapshot.
    let mut cluster = Cluster::new(3, |config| {
        config.snapshot_count = 4;
        config.snapshot_catchup_entries = 2;
    });
    let leader = await_leader(&mut cluster);
    let follower = MemberId(leader.get() % 3 + 1);
    let create = WatchCreateRequest { key: "count".into(), ..Default::default() };
    let stream = cluster.member(follower).watch(create);
    cluster.put(leader, "count", "0")?;
    assert_eq!(read_count(&mut cluster, follower), "0");

    println!("m{leader} crashes");
    cluster.crash(leader);
    await_leader(&mut cluster);
    for count in 1..=9 {
        cluster.put(follower, "count", &count.to_string())?;
    }
    let events = from_fn(|| cluster.member(follower).take_frame(stream)).flat_map(|it| it.events);
    let watched: Vec<_> = events.filter_map(|event| Some(event.kv?.mod_revision)).collect();
    println!("m{follower} has watched revisions {watched:?}");
    assert_eq!(watched, Vec::from_iter(2..=11));

    println!("m{leader} restarts");
    cluster.restart(leader).expect("its disk is sound");
    assert_eq!(read_count(&mut cluster, leader), "9");
    let notes = &cluster.member(leader).outbox.notes;
    let snapshot = notes.iter().find(|note| matches!(note, Note::SnapshotApplied { .. }));
    println!("m{leader}: {:?}", snapshot.expect("it has caught up by a snapshot"));
    Ok(())
}

#[test]
fn cluster_survives_crash_of_leader() -> Result<(), Refusal> {
    main()
}
