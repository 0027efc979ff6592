//! `verify`: reads every object, checks the chain, and on request compares a restore with the
//! running cluster.

use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use quorate_core::backup::{Body, BucketRead as _, Fault, History, Name, Timeline, Wanted};
use quorate_core::mvcc::Mvcc;
use quorate_core::schema::meta;
use quorate_core::storage::{StateRead, Table, Write};
use quorate_io_tokio::backup::restore::{Archive, POLL_INTERVAL};
use quorate_io_tokio::overlay::Overlay;
use quorate_proto::etcdserverpb::{HashKvRequest, HashKvResponse};

use super::cluster::ClusterPosition;
use super::status::{describe, problems};
use super::{Cluster, Source};
use crate::client::Globals;
use crate::command_line::{Failure, print};

/// Time in which the backup must reach the cluster's revision.
const LAG_MAX: Duration = Duration::from_secs(5);

/// Operands and flags of `verify`.
#[derive(Args, Debug)]
pub(super) struct Arguments {
    #[command(flatten)]
    source: Source,
    /// Also restore the running cluster's revision in memory, and compare the hashes.
    #[arg(long)]
    live: bool,
    #[command(flatten, next_help_heading = "The running cluster, for --live")]
    cluster: Globals,
}

/// A state of the running cluster.
struct HashedState {
    timeline: Option<u64>,
    index: u64,
    revision: i64,
    answer: HashKvResponse,
}

pub(super) fn verify(
    args: &Arguments,
    cluster: impl FnOnce() -> Result<Cluster, Failure>,
) -> Result<(), Failure> {
    let live = args.live.then(|| hash(&cluster()?)).transpose()?;
    let since = Instant::now();
    let mut opened = args.source.open();
    while let Some(live) = live.as_ref().filter(|_| since.elapsed() < LAG_MAX)
        && !opened.as_ref().is_ok_and(|archive| has_reached(archive, live))
    {
        std::thread::sleep(POLL_INTERVAL);
        opened = args.source.open();
    }
    let mut archive = opened?;
    let mut count = 0;
    // Other timelines may have other keys, and say nothing about this cluster.
    let timelines = match live.as_ref().and_then(|live| live.timeline) {
        None => archive.in_order(),
        own => vec![archive.choose(Wanted::Newest, own)?],
    };
    for timeline in timelines {
        let mut damage = find_damage(&archive, timeline)?;
        if !damage.is_empty() {
            // Retention and merges delete objects while they are read. An object that is no longer
            // listed was deleted in that way, and is not damage.
            archive.reload()?;
            damage.retain(|fault| fault.object().is_some_and(|name| archive.has(name)));
        }
        let catalog = archive.catalog(timeline, &damage)?;
        let contents = archive.contents(timeline)?;
        let objects = catalog.objects.len();
        let lines = describe(contents, &catalog);
        print(format!("timeline {timeline}: {objects} objects\n{lines}").as_bytes())?;
        count += problems(contents, &catalog).len();
    }
    for path in &archive.inventory.foreign {
        print(format!("no part of the backup: {path:?}\n").as_bytes())?;
    }
    if count > 0 {
        return Err(Failure::new("the backup has faults; only the spans above can be restored"));
    }
    if let Some(live) = &live {
        print(compare(&mut archive, live)?.as_bytes())?;
        if !has_reached(&archive, live) {
            return Err(Failure::new(format!(
                "the cluster has applied entry {}, which the backup lacks; its leader has no \
                 --backup-url, or its log says why uploads fail",
                live.index
            )));
        }
    }
    print(b"the backup is sound\n")
}

/// Reads all objects of a timeline.
fn find_damage(archive: &Archive, timeline: Timeline) -> Result<Vec<Fault>, Failure> {
    archive.check_key(timeline).map_err(|failure| match archive.in_order().len() {
        1 => failure.into(),
        _ => Failure::new(
            "not all timelines have this key; verify each with --timeline and the key it had",
        ),
    })?;
    let names: Vec<Name> = archive.contents(timeline)?.objects.iter().map(|it| it.name).collect();
    let mut damage = Vec::new();
    for (name, body) in names.iter().zip(archive.bucket.get(names.clone())) {
        match body.and_then(|body| Body::parse(name, body)) {
            Ok(_) => {}
            Err(fault @ Fault::Damaged(..)) => damage.push(fault),
            Err(fault) => return Err(fault.into()),
        }
    }
    Ok(damage)
}

fn hash(cluster: &Cluster) -> Result<HashedState, Failure> {
    let ClusterPosition { timeline, index, .. } = cluster.live()?;
    let answer = cluster.run(async |session| {
        // It reads the whole store.
        let within = session.within().filter(|_| session.is_timeout_given);
        session.send(within, &HashKvRequest::default()).await
    })?;
    let revision = match answer.hash_revision {
        0 => answer.header.map_or(0, |header| header.revision),
        known => known,
    };
    Ok(HashedState { timeline, index, revision, answer })
}

/// Users and leases change without a revision, so the cluster's own timeline must have its entry.
fn has_reached(archive: &Archive, live: &HashedState) -> bool {
    let Ok(timeline) = archive.choose(Wanted::Newest, live.timeline) else { return false };
    let index = if live.timeline == Some(timeline.id) { live.index } else { 0 };
    let last = archive.catalog(timeline, &[]).ok().and_then(|it| Some(it.spans.last()?.last()));
    last.is_some_and(|it| it.revision >= live.revision && it.position.index >= index)
}

fn compare(archive: &mut Archive, hashed: &HashedState) -> Result<String, Failure> {
    let &HashedState { timeline, revision, answer: ref live, .. } = hashed;
    let state = (archive.choose(Wanted::Newest, timeline)?, Wanted::Revision(revision));
    archive.with_rows(state, History::Kept, |_, _, past| {
        // The hash depends on the compaction, which may have moved within this revision.
        let compacted = (live.compact_revision >= 0)
            .then(|| meta::encode_revision(meta::SCHEDULED_COMPACT, live.compact_revision));
        let never =
            || Write { table: Table::Meta, key: meta::SCHEDULED_COMPACT.into(), value: None };
        let rows: Arc<dyn StateRead> = past.clone();
        let kv =
            Mvcc::open(Arc::new(Overlay::new(rows, [compacted.unwrap_or_else(never)])))?.view();
        let hash =
            kv.hash(0).map_err(|error| Failure::new(format!("cannot hash: {error:?}")))?.hash;
        match hash == live.hash {
            true => {
                Ok(format!("a restore of revision {revision} has the cluster's hash, {hash}\n"))
            }
            false if kv.keys_live() == 0 => Err(Failure::new(format!(
                "revision {revision} has no keys, so its hash cannot be compared; put one"
            ))),
            false => Err(Failure::new(format!(
                "a restore of revision {revision} has hash {hash}, but the cluster has {}; is this \
                 its backup?",
                live.hash
            ))),
        }
    })
}
