//! Adjusts the server's flags to the data that is already on its disk.
//!
//! Invariants
//! - A default directory with data is used, whether it is named after Quorate or after etcd.
//! - No cluster is founded beside data that the same settings were probably meant for.
//! - Adding `--join` to a member that has run without it does not change where it listens.

use std::path::{Path, PathBuf};

use super::parse::CliError;
use super::security::list;
use super::table::Flags;
use super::{Called, join};
use crate::disk::set_aside;
use crate::disk::wal::read_identity;
use crate::disk::without_join::WithoutJoin;
use crate::ids::member_id;

/// Most entries of a data directory that are searched for etcd's data.
const ENTRIES_MAX: usize = 100;

/// Adjusts the flags, and returns warnings. Fails if the member would start empty by mistake.
pub(crate) fn complete(flags: &mut Flags, called: Called) -> Result<Vec<String>, CliError> {
    let mut warnings = Vec::from_iter(choose_default(flags, called));
    let data_dir = match flags.data_dir.as_str() {
        "" => PathBuf::from(called.data_dir(&flags.name)),
        given => PathBuf::from(given),
    };
    if !has_member(&data_dir) {
        return check_no_other_data(flags, &data_dir)
            .map(|()| warnings)
            .map_err(CliError::settings);
    }
    if !flags.join.is_empty() && WithoutJoin::within(&data_dir.join("member")).exists() {
        warnings.extend(join::keep_listeners(flags));
    }
    Ok(warnings)
}

/// Whether the directory has the data of a member of either program.
fn has_member(data_dir: &Path) -> bool {
    is_member_folder(&data_dir.join("member"))
}

fn is_member_folder(folder: &Path) -> bool {
    folder.join("store").is_dir() || folder.join("snap/db").exists()
}

/// Whether etcd has run in the directory.
fn is_from_etcd(data_dir: &Path) -> bool {
    ["member/snap/db", "member.etcd/snap/db"].iter().any(|file| data_dir.join(file).exists())
}

/// Takes the other program's default directory if only that has data.
fn choose_default(flags: &mut Flags, called: Called) -> Option<String> {
    let other = if called == Called::Etcd { Called::Quorate } else { Called::Etcd };
    let [own, other] = [called, other].map(|program| program.data_dir(&flags.name));
    let has_data = |dir: &str| has_member(dir.as_ref()) || is_from_etcd(dir.as_ref());
    if !flags.data_dir.is_empty() || !has_data(&other) {
        return None;
    }
    if has_data(&own) {
        return Some(format!(
            "both {own} and {other} have data, and this member uses {own}; set --data-dir to the \
             one that counts"
        ));
    }
    flags.data_dir.clone_from(&other);
    Some(format!("--data-dir is not set, and {other} has data, so this member uses that"))
}

/// Checks that a member with an empty directory would found no cluster beside other data.
fn check_no_other_data(flags: &Flags, data_dir: &Path) -> Result<(), String> {
    let may_found = flags.initial_cluster_state == "new" || !flags.join.is_empty();
    if !may_found || set_aside::was_removed(data_dir) {
        return Ok(());
    }
    let dir = data_dir.display();
    if data_dir.join("member.etcd").exists() {
        return Err(format!(
            "{dir} has etcd's data in member.etcd, but no member, so this one would start empty. \
             If `quorate utl adopt` was interrupted, run it again. If the member shall start \
             without data, move member.etcd out of that directory"
        ));
    }
    if is_member_folder(data_dir) {
        return Err(format!(
            "{dir} is the folder `member` of a data directory; set --data-dir to its parent"
        ));
    }
    let Some(found) = find_inside(data_dir).or_else(|| find_default(flags)) else { return Ok(()) };
    Err(format!(
        "{dir} has no member, so this one would start empty, but {found} has data of etcd. To \
         serve that data, set --data-dir={found}, after `quorate utl adopt {found}` if that has \
         not run yet. To start without it, move it away",
        found = found.display()
    ))
}

/// Finds etcd's data in a direct subdirectory. Distribution packages keep it one level below the
/// well-known folder, such as in `/var/lib/etcd/default`.
fn find_inside(data_dir: &Path) -> Option<PathBuf> {
    let entries = std::fs::read_dir(data_dir).ok()?.take(ENTRIES_MAX).flatten();
    entries.map(|entry| entry.path()).find(|path| is_from_etcd(path))
}

/// etcd's default directory, if `quorate utl adopt` has converted it, or if it has the same member
/// ID as the member that these flags would found.
fn find_default(flags: &Flags) -> Option<PathBuf> {
    let default = PathBuf::from(Called::Etcd.data_dir(&flags.name));
    let own = member_id(&list(&flags.initial_advertise_peer_urls), &flags.initial_cluster_token);
    let is_own = || read_identity(&default.join("member/wal")).is_ok_and(|it| it.member == own);
    let is_meant = default.join("member.etcd").exists() || (is_from_etcd(&default) && is_own());
    is_meant.then_some(default)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::settings::Settings;
    use crate::cli::{Outcome, parse};

    /// The settings of a member at 192.0.2.1 with data, which has `--join` now.
    fn with_join(has_run_without: bool, more: &str) -> Settings {
        let dir = tempfile::tempdir().unwrap();
        let member = dir.path().join("member");
        std::fs::create_dir_all(member.join("store")).unwrap();
        if has_run_without {
            WithoutJoin::within(&member).create().unwrap();
        }
        let peer = "http://192.0.2.1:2380";
        let dir = dir.path().display();
        let line =
            format!("--data-dir={dir} --join={peer} --initial-advertise-peer-urls={peer} {more}");
        let words: Vec<String> = line.split_whitespace().map(String::from).collect();
        let Ok(Outcome::Run { mut flags, .. }) = parse(&words, []) else { panic!("{line}") };
        complete(&mut flags, Called::Quorate).unwrap();
        Settings::of(&flags, Called::Quorate).unwrap()
    }

    #[test]
    fn join_opens_no_port_of_a_member_that_has_run_without_it() {
        for (has_run_without, more, open) in [
            (true, "", ""),
            (true, "--listen-peer-urls=http://192.0.2.1:2380", "http://192.0.2.1:2380"),
            (true, "--advertise-client-urls=http://192.0.2.1:2379", ""),
            (true, "--listen-metrics-urls=http://0.0.0.0:2381", "http://0.0.0.0:2381"),
            (false, "", "http://0.0.0.0:2379 http://0.0.0.0:2380"),
        ] {
            let settings = with_join(has_run_without, more);
            assert_eq!(settings.autopilot.urls_without_tls.join(" "), open, "{more}");
            let remarks = settings.security_remarks.concat();
            assert!(open.split_whitespace().all(|url| remarks.contains(url)), "{remarks}");
        }
    }
}
