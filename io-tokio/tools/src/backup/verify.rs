//! `verify`: reads every object, checks the chain, and on request compares a restore with the
//! running cluster.

use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use quorate_core::backup::{Body, BucketRead as _, Fault, History, Name, Target, Timeline};
use quorate_core::mvcc::Mvcc;
use quorate_core::schema::meta;
use quorate_core::storage::{StateRead, Table, Write};
use quorate_io_tokio::client::{Connection, Repeat};
use quorate_io_tokio::disk::overlay::Overlay;
use quorate_proto::etcdserverpb::HashKvRequest;

use super::archive::Archive;
use super::status::{describe, problems};
use super::{Cluster, Source};
use crate::command_line::{Failure, print};
use crate::ctl::Globals;

/// Time in which the backup must reach the cluster's revision, and the interval of looking.
const LAG_MAX: Duration = Duration::from_secs(5);
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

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

pub(super) fn verify(words: &Arguments, cluster: &Cluster<'_>) -> Result<(), Failure> {
    let mut archive = Archive::open(&words.source)?;
    let mut count = 0;
    for timeline in archive.in_order() {
        let mut damage = find_damage(&archive, timeline)?;
        // Retention goes on while the objects are read.
        archive.forget_expired(timeline)?;
        damage
            .retain(|fault| archive.timelines[&timeline].iter().any(|it| fault.is_about(&it.name)));
        let catalog = archive.catalog(timeline, &damage)?;
        let objects = catalog.objects.len();
        print(
            format!("timeline {timeline}: {objects} objects\n{}", describe(&catalog)).as_bytes(),
        )?;
        count += problems(&catalog).len();
    }
    for path in &archive.foreign {
        print(format!("no part of the backup: {path:?}\n").as_bytes())?;
    }
    if count > 0 {
        return Err(Failure::new("the backup has faults; only the spans above can be restored"));
    }
    if words.live {
        print(compare(&words.source, cluster)?.as_bytes())?;
    }
    print(b"the backup is sound\n")
}

/// Reads all objects of a timeline.
fn find_damage(archive: &Archive, timeline: Timeline) -> Result<Vec<Fault>, Failure> {
    archive.check_key(timeline).map_err(|failure| {
        Failure::new(format!(
            "{}, or verify the timelines one by one with --timeline",
            failure.text
        ))
    })?;
    let names: Vec<Name> = archive.timelines[&timeline].iter().map(|it| it.name).collect();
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

fn compare(source: &Source, cluster: &Cluster<'_>) -> Result<String, Failure> {
    let live = cluster.run(async |session| {
        let ask =
            async |line: Connection| line.maintenance().hash_kv(HashKvRequest::default()).await;
        // It reads the whole store.
        let within = session.within().filter(|_| session.is_timeout_given);
        session.ask(within, Repeat::IfLost, ask).await
    })?;
    let revision = match live.hash_revision {
        0 => live.header.map_or(0, |header| header.revision),
        known => known,
    };
    let (since, mut archive) = (Instant::now(), Archive::open(source)?);
    while archive.highest.revision < revision && since.elapsed() < LAG_MAX {
        std::thread::sleep(LOOK_INTERVAL);
        archive = Archive::open(source)?;
    }
    archive.with_rows(Target::Revision(revision), History::Kept, |past| {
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
