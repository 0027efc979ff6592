//! Checks restores from a bucket that several clusters have written to. A restore command returns
//! the state of the intended cluster, or refuses. A restored cluster reuses no revision.
//!
//! A timeline is the backup of one cluster since it was founded or restored. A command that asks a
//! running cluster intends that cluster's timeline or, for an earlier state, the timeline that the
//! cluster was restored from. A command that only has the bucket must refuse if two clusters have
//! written at the same time. It must not refuse if each cluster was restored from the previous one.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::backup::{History, Inventory, Wanted};
use quorate_core::mvcc::Mvcc;
use quorate_core::storage::StateRead;
use quorate_core::txn::read_range;
use quorate_io_sim::world::bucket::Objects;
use quorate_io_sim::world::restores::{Cluster, restore};
use quorate_io_sim::world::table::Content;
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::mvccpb::KeyValue;

/// A restore command, and the results that are correct for it.
struct Question<'a> {
    /// The timeline of the running cluster that the command asks, if it asks one.
    live: Option<u64>,
    wanted: Wanted,
    /// The store that the command must return; `None` if it must refuse.
    meant: Option<&'a Content>,
    may_refuse: bool,
}

pub(super) fn check(objects: &Objects, clusters: &[Cluster]) -> Result<(), String> {
    check_revisions(clusters)?;
    let bucket = objects.reader();
    let inventory = Inventory::load(&bucket).map_err(|fault| fault.to_string())?;
    let mut questions = questions_to_clusters(clusters);
    questions.extend(questions_to_bucket(clusters, inventory.timelines.len()));
    for Question { live, wanted, meant, may_refuse } in questions {
        let chosen = live.map_or(inventory.choose(wanted), |it| inventory.choose_for(it, wanted));
        let result = chosen.map_err(|why| format!("{why:?}")).and_then(|timeline| {
            let restored = restore(&bucket, &inventory.timelines[&timeline], wanted, History::Kept);
            restored.map_err(|why| format!("{why:?}"))
        });
        let what = match (result, meant) {
            (Err(why), Some(_)) if !may_refuse => format!("is refused: {why}"),
            (Err(_), _) => continue,
            (Ok(found), None) => format!("must be refused, but gives {:?}", found.point),
            (Ok(found), Some(meant)) if keys(found.rows.clone())? == keys(meant.clone())? => {
                continue;
            }
            (Ok(_), Some(_)) => "gives the keys of another cluster or moment".into(),
        };
        return Err(format!("{wanted:?} for the cluster of timeline {live:x?} {what}"));
    }
    Ok(())
}

fn keys(store: impl StateRead + 'static) -> Result<Vec<KeyValue>, String> {
    let all = Bytes::from_static(&[0]);
    let request = RangeRequest { key: all.clone(), range_end: all, ..RangeRequest::default() };
    let kv = Mvcc::open(Arc::new(store)).map_err(|fault| fault.what)?;
    read_range(&kv.view(), &request).map(|it| it.kvs).map_err(|why| format!("{why:?}"))
}

fn check_revisions(clusters: &[Cluster]) -> Result<(), String> {
    for (number, cluster) in clusters.iter().enumerate().filter(|(_, it)| it.is_restored) {
        let (_, first, _) = cluster.states[0];
        let earlier = clusters[..number].iter().flat_map(|it| &it.states);
        if let Some(used) = earlier.map(|(_, revision, _)| *revision).find(|it| *it >= first) {
            return Err(format!("a restore goes on from revision {first}, but {used} was used"));
        }
    }
    Ok(())
}

/// A time and a revision that both select this state of a cluster, each paired with its store.
fn targets_of_state(cluster: &Cluster, state: usize) -> [(Wanted, Option<&Content>); 2] {
    let (since_ms, revision, store) = &cluster.states[state];
    [Wanted::Time(since_ms + 1_000), Wanted::Revision(*revision)].map(|it| (it, Some(store)))
}

fn newest(cluster: &Cluster) -> Option<&Content> {
    cluster.states.last().map(|(_, _, store)| store)
}

fn questions_to_clusters(clusters: &[Cluster]) -> Vec<Question<'_>> {
    // A copy and its original write to one timeline until they notice each other.
    let may_refuse = clusters.iter().any(|it| it.is_copy && it.has_backup);
    let mut questions = Vec::new();
    for cluster in clusters.iter().filter(|it| it.has_backup) {
        let live = Some(cluster.timeline);
        let parent = cluster.parent.map(|it| &clusters[it]).filter(|it| it.has_backup);
        let earlier = parent.into_iter().flat_map(|it| targets_of_state(it, 1));
        let ask = |(wanted, meant)| Question { live, wanted, meant, may_refuse };
        questions.extend(targets_of_state(cluster, 2).into_iter().chain(earlier).map(ask));
        match cluster.stopped_ms {
            None => questions
                .push(Question { may_refuse: false, ..ask((Wanted::Newest, newest(cluster))) }),
            Some(ms) if !may_refuse => questions.push(ask((Wanted::Time(ms + 8_000), None))),
            Some(_) => {}
        }
    }
    questions
}

fn questions_to_bucket(clusters: &[Cluster], timelines: usize) -> Vec<Question<'_>> {
    let writers: Vec<_> = clusters.iter().enumerate().filter(|(_, it)| it.has_backup).collect();
    let pairs = || writers.iter().zip(&writers[1..]);
    let is_sequential =
        pairs().all(|((_, a), (_, b))| a.stopped_ms.is_some_and(|it| it < b.states[0].0));
    let is_chain_of_restores = pairs().all(|((number, _), (_, next))| next.parent == Some(*number));
    // Older releases may have written another timeline in the run.
    let known: BTreeSet<u64> = writers.iter().map(|(_, it)| it.timeline).collect();
    let has_copy = writers.iter().any(|(_, it)| it.is_copy);
    let may_refuse = !is_chain_of_restores || has_copy || known.len() < timelines;
    let last = (Wanted::Newest, writers.last().and_then(|(_, it)| newest(it)));
    let wanted = writers.iter().flat_map(|(_, it)| targets_of_state(it, 2)).chain([last]);
    let ask = |(wanted, meant): (Wanted, Option<_>)| {
        let has_revision = |it: &&(usize, &Cluster)| {
            let mut states = it.1.states.windows(2).filter(|it| it[0].1 < it[1].1);
            states.any(|it| wanted == Wanted::Revision(it[1].1))
        };
        let is_clear = is_sequential && writers.iter().filter(has_revision).count() < 2;
        Question { live: None, wanted, meant: meant.filter(|_| is_clear), may_refuse }
    };
    wanted.map(ask).collect()
}

#[cfg(test)]
mod tests {
    use super::super::tests::bases;
    use super::*;

    fn cluster(parent: Option<usize>, revision: i64) -> Cluster {
        let mut cluster = Cluster::default();
        cluster.parent = parent;
        cluster.has_backup = true;
        cluster.states = vec![(0, revision, Content::default()); 3];
        cluster
    }

    #[test]
    fn choice_between_two_running_clusters_and_a_repeated_revision_are_found() {
        let objects = bases(&[7]);
        let mut clusters = vec![cluster(None, 1)];
        assert_eq!(check(&objects, &clusters), Ok(()));
        clusters.push(cluster(Some(0), 1));
        assert!(check(&objects, &clusters).unwrap_err().contains("must be refused"));
        clusters[1].is_restored = true;
        let what = "a restore goes on from revision 1, but 1 was used";
        assert_eq!(check(&objects, &clusters), Err(what.into()));
    }
}
