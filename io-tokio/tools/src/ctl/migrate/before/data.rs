//! The rows about etcd's data: its directories, its stored members, and its size.

use std::path::PathBuf;

use quorate_core::disk_budget::RESERVE_BYTES;
use quorate_core::membership::MemberRecord;
use quorate_io_tokio::bolt::BoltFile;
use quorate_io_tokio::cli::{Called, Flags};
use quorate_io_tokio::units::show_bytes;

use super::Row;
use crate::command_line::Failure;
use crate::ctl::migrate::process::LocalProcess;
use crate::ctl::migrate::survey::{Survey, SurveyedMember};
use crate::member_rows::{self, Members};
use crate::utl::adopt::{KEPT, check_supported};

/// The first segment of the new log.
const LOG_BYTES: u64 = 64 << 20;
/// Attempts to read rows whose pages etcd may use again meanwhile.
const READS_MAX: usize = 3;

/// The data directory that etcd's settings name, as a whole path.
fn named_dir(local: &LocalProcess, flags: &Flags) -> PathBuf {
    match flags.data_dir.as_str() {
        "" => local.working_dir.join(Called::Etcd.data_dir(&flags.name)),
        given => local.working_dir.join(given),
    }
}

/// The arguments of `utl adopt` for the directories that etcd's settings name.
pub(in crate::ctl::migrate) fn directories_to_adopt(
    local: &LocalProcess,
) -> Option<(PathBuf, PathBuf)> {
    let flags = local.review().ok()?.flags;
    let wal_dir = Some(&flags.wal_dir).filter(|dir| !dir.is_empty());
    let wal_dir = wal_dir.map(|dir| local.working_dir.join(dir));
    let outside = |path: PathBuf| local.outside(&path).unwrap_or(path);
    Some((outside(named_dir(local, &flags)), wal_dir.map(outside).unwrap_or_default()))
}

pub(super) fn directories(local: &LocalProcess, flags: &Flags) -> Vec<Row> {
    let row = |finding: String| Row::same("directory", finding);
    let (named, Some(database)) = (named_dir(local, flags), &local.database) else {
        return vec![row("etcd has no database open".to_owned()).first("run this command again")];
    };
    let dir = named.display();
    if local.identify(&named.join("member/snap/db")) != local.identify(database) {
        let finding = format!("etcd uses {}, but its settings name {dir}", database.display());
        return vec![row(finding).first("set --data-dir to the directory that etcd uses")];
    }
    let mut rows = vec![match flags.data_dir.is_empty() {
        true => row(format!("etcd has no --data-dir, so its data is in {dir}"))
            .then(format!("set --data-dir={dir}, or start Quorate in the same working directory")),
        false => row(format!("both use {dir}")),
    }];
    match local.outside(&named) {
        Some(outside) if outside == named => {}
        Some(outside) => {
            rows.push(row(format!("outside its container, that is {}", outside.display())))
        }
        None => {
            let row = row("no path outside its container leads there".to_owned());
            rows.push(row.then("run adopt in a container with the same volume"));
        }
    }
    if local.locate(named.join(KEPT)).exists() {
        rows.push(
            row(format!("{dir}/{KEPT} is left of an earlier adoption")).first("move it away"),
        );
    }
    let device = |path: &str| local.identify(&named.join(path)).map(|(device, _)| device);
    if device("member") != device("") || local.locate(&named).join("member").is_symlink() {
        let row =
            row(format!("{dir}/member is a link or another disk, which adopt cannot replace"));
        rows.push(row.then("give adopt and Quorate a new --data-dir on that disk"));
    }
    if !flags.wal_dir.is_empty() {
        let row = row(format!("etcd's log is in {}", local.wal_dir.display()));
        rows.push(row.then("give adopt that --wal-dir, and remove it from Quorate's settings"));
    } else if device("member/wal") != device("member") {
        let row = row(format!("{dir}/member/wal is on another disk, which Quorate would not use"));
        rows.push(row.then("after adopt, see that no boot mounts etcd's log over Quorate's"));
    }
    rows
}

/// Compares the rows in etcd's database with the members that it lists.
pub(super) fn members(survey: &Survey, local: &LocalProcess) -> Vec<Row> {
    let Some(database) = &local.database else { return Vec::new() };
    let read = || -> Result<Members, Failure> {
        let file = BoltFile::open_in_use(&local.locate(database))?;
        check_supported(&file)?;
        Ok(member_rows::load(&file)?)
    };
    let stored = match (1..READS_MAX).fold(read(), |outcome, _| outcome.or_else(|_| read())) {
        Ok(stored) => stored,
        Err(Failure { text, .. }) => {
            let row = Row::same("members", format!("adopt would refuse the database: {text}"));
            return vec![row.first("solve that, or replace this member by a new one")];
        }
    };
    let record = |member: &SurveyedMember| MemberRecord {
        id: member.id,
        name: member.name.clone(),
        peer_urls: member.peer_urls.clone(),
        is_learner: member.is_learner,
        client_urls: member.client_urls.clone(),
    };
    let listed = survey.members.iter().map(|member| (member.id, record(member))).collect();
    let differences = member_rows::compare(&stored, &listed);
    if differences.is_empty() {
        return vec![Row::same("members", "the database has the members that etcd lists")];
    }
    let row = |difference| Row::same("members", format!("{difference}, which adopt corrects"));
    differences.into_iter().map(row).collect()
}

pub(super) fn space(member: &SurveyedMember, local: &LocalProcess) -> Row {
    let database = local.database.as_ref().map(|path| local.locate(path));
    let Some(disk) = database.and_then(|path| rustix::fs::statvfs(&path).ok()) else {
        return Row::same("space", "not measured").then("see that a copy of the data fits");
    };
    let free = disk.f_bavail * disk.f_frsize;
    let total = disk.f_blocks * disk.f_frsize;
    let bytes_in_use = member.status.as_ref().map_or(0, |status| status.bytes_in_use);
    // With less than its reserve, the new member would refuse writes.
    let needed = bytes_in_use + LOG_BYTES + RESERVE_BYTES.min(total / 4);
    let finding =
        format!("Quorate needs about {}, and {} are free", show_bytes(needed), show_bytes(free));
    match needed <= free {
        true => Row::same("space", finding),
        false => Row::same("space", finding).first("make room, or replace it by a new member"),
    }
}
