//! Formats samples as text.

use std::time::Duration;

use quorate_io_tokio::units::{show_bytes, show_duration};

use super::sample::{MemberSample, MemberStatus, Sample};
use crate::command_line::format::Table;
use crate::ctl::alarms::Alarm;
use crate::usage::{self, text};

/// Names of the columns.
const HEADER: [&str; 12] = [
    "name", "ID", "role", "term", "index", "lag", "db", "writes/s", "reads/s", "sync", "slow",
    "watches",
];
/// Fsyncs of the log above this bucket, in seconds, count as slow.
const SLOW_SYNC: &str = "le=\"0.128\"";
const SYNC: &str = "etcd_disk_wal_fsync_duration_seconds";

/// The summary line of the cluster.
pub(super) fn summary(sample: &Sample) -> String {
    let answers: Vec<&MemberStatus> =
        sample.members.iter().filter_map(|it| it.answer.as_ref().ok()).collect();
    let leader = answers.iter().map(|answer| answer.status.leader).find(|leader| *leader != 0);
    let leader = leader.and_then(|id| sample.members.iter().find(|seen| seen.member.id == id));
    let revisions = answers.iter().filter_map(|answer| answer.status.header);
    let revision = revisions.map(|header| header.revision).max();
    let watches = answers.iter().filter_map(|answer| watches(answer));
    format!(
        "cluster {:x}  members {}/{}  leader {}  revision {}  watches {}  leases {}\nstore {}",
        sample.cluster,
        answers.len(),
        sample.members.len(),
        leader.map_or("none", |seen| seen.member.name.as_str()),
        shown(revision),
        watches.fold(0.0, |sum, count| sum + count),
        shown(sample.leases),
        shown(store(sample))
    )
}

/// The bytes in use at the member that is closest to its quota.
fn store(sample: &Sample) -> Option<String> {
    let sizes = sample.statuses().map(|it| [it.db_size_in_use, it.db_size_quota]);
    let sizes = sizes.map(|sizes| sizes.map(|bytes| bytes.max(0).cast_unsigned()));
    let [bytes, quota] =
        sizes.max_by_key(|&[bytes, quota]| (text::percent(bytes, quota), bytes))?;
    Some(text::fullness(bytes, quota))
}

/// The lines about alarms.
pub(super) fn alarms(sample: &Sample) -> Vec<String> {
    Alarm::of(sample.statuses()).into_iter().flat_map(Alarm::lines).map(String::from).collect()
}

/// A title, and the lines about the heaviest clients.
pub(super) fn clients(sample: &Sample) -> (String, Vec<String>) {
    let answer = match &sample.clients {
        Ok(answer) => answer,
        Err(why) => return (format!("clients are not shown: {why}"), Vec::new()),
    };
    let mut title = format!("heaviest clients of {}", text::period(answer.seconds));
    if !answer.absent.is_empty() {
        let names: Vec<String> = answer.absent.iter().map(|it| text::word(&it.name)).collect();
        title += &format!(", without those of {}", names.join(", "));
    }
    (title, usage::clients::table(answer, answer.clients.len()))
}

fn shown(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

fn watches(answer: &MemberStatus) -> Option<f64> {
    answer.page.as_ref().map(|page| page.sum("etcd_debugging_mvcc_watcher_total"))
}

/// The table of members; rates are averages between the two samples.
pub(super) fn table(before: &Sample, now: &Sample) -> Table {
    let seconds = now.at.saturating_duration_since(before.at).as_secs_f64();
    let newest = now.members.iter().filter_map(|seen| seen.answer.as_ref().ok());
    let newest = newest.map(|answer| answer.status.raft_index).max().unwrap_or(0);
    let row = |seen: &MemberSample| {
        let earlier = before.members.iter().find(|it| it.member.id == seen.member.id);
        let earlier = earlier.and_then(|seen| seen.answer.as_ref().ok());
        match &seen.answer {
            Ok(answer) => row(seen, answer, earlier, newest, seconds),
            Err(why) => down(seen, why),
        }
    };
    Table { header: HEADER.to_vec(), rows: now.members.iter().map(row).collect() }
}

fn down(seen: &MemberSample, why: &str) -> Vec<String> {
    let mut row = vec![seen.member.name.clone(), format!("{:x}", seen.member.id), why.to_owned()];
    row.resize(HEADER.len(), "-".to_owned());
    row
}

fn row(
    seen: &MemberSample,
    answer: &MemberStatus,
    earlier: Option<&MemberStatus>,
    newest: u64,
    seconds: f64,
) -> Vec<String> {
    let MemberStatus { status, page } = answer;
    let role = match seen.member.id {
        id if status.leader == id => "leader",
        _ if status.is_learner => "learner",
        _ => "follower",
    };
    let rate = |names: &[&str]| {
        let now = page.as_ref()?;
        let then = earlier?.page.as_ref()?;
        let grown: f64 = names.iter().map(|name| now.sum(name) - then.sum(name)).sum();
        (seconds > 0.0).then(|| format!("{:.1}", grown.max(0.0) / seconds))
    };
    let writes = ["etcd_mvcc_put_total", "etcd_mvcc_delete_total", "etcd_mvcc_txn_total"];
    vec![
        seen.member.name.clone(),
        format!("{:x}", seen.member.id),
        role.to_owned(),
        status.raft_term.to_string(),
        status.raft_index.to_string(),
        newest.saturating_sub(status.raft_applied_index).to_string(),
        show_bytes(status.db_size.cast_unsigned()),
        shown(rate(&writes)),
        shown(rate(&["etcd_mvcc_range_total"])),
        shown(sync(answer, earlier)),
        shown(slow(answer)),
        shown(watches(answer)),
    ]
}

/// The average duration of the log's fsyncs between two samples.
fn sync(answer: &MemberStatus, earlier: Option<&MemberStatus>) -> Option<String> {
    let now = answer.page.as_ref()?;
    let then = earlier?.page.as_ref()?;
    let grown = |suffix: &str| {
        let name = format!("{SYNC}_{suffix}");
        now.sum(&name) - then.sum(&name)
    };
    let seconds = grown("sum");
    let count = grown("count");
    let average = Duration::try_from_secs_f64(seconds / count).ok()?;
    // Microseconds are precise enough.
    let micros = Duration::from_micros(u64::try_from(average.as_micros()).ok()?);
    Some(show_duration(micros))
}

/// The number of slow operations since the member's start.
fn slow(answer: &MemberStatus) -> Option<f64> {
    let page = answer.page.as_ref()?;
    let fast = page.sum_where(&format!("{SYNC}_bucket"), SLOW_SYNC);
    let syncs = page.sum(&format!("{SYNC}_count")) - fast;
    let others = ["etcd_server_slow_apply_total", "etcd_server_slow_read_indexes_total"];
    Some(syncs + others.iter().map(|name| page.sum(name)).sum::<f64>())
}
