//! Files that name the members of the cluster that run etcd, and say whether the log begins with
//! entries of such members.
//!
//! While any member runs etcd, entries are applied more strictly
//! ([`Config::etcd_members`](quorate_core::member::Config::etcd_members)). After a restart those
//! rules must hold from the first entry on, before any other member can be asked.
//!
//! ```text
//! <data-dir>/member/etcd-members      7ea13363cf852696     one ID in each line
//! <data-dir>/member/log-from-etcd                          exists, or not
//! ```
//!
//! The second file stays when the last etcd is gone: the log may have to fill an empty store again,
//! by the rules of its first entries.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use quorate_core::error::StorageFault;
use quorate_core::ids::MemberId;

use super::{fault, replace_file};

const NAME: &str = "etcd-members";
const ORIGIN: &str = "log-from-etcd";

/// Where the file is, or may be.
#[derive(Clone, Debug)]
pub struct EtcdMembersFile(PathBuf);

impl EtcdMembersFile {
    pub(super) fn within(member: &Path) -> Self {
        Self(member.join(NAME))
    }

    /// Reads the list; empty without a file.
    pub fn read(&self) -> Result<Vec<MemberId>, StorageFault> {
        let text = match fs::read_to_string(&self.0) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            text => text.map_err(|error| fault("cannot read", &self.0, &error))?,
        };
        let ids = text.lines().map(|line| u64::from_str_radix(line, 16).map(MemberId));
        ids.collect::<Result<_, _>>().map_err(|_| {
            StorageFault::new(format!(
                "{} has a line that is no member ID; delete the file if no member of the \
                 cluster runs etcd, otherwise write their IDs, one in each line",
                self.0.display()
            ))
        })
    }

    /// Whether the log begins with entries of etcd members.
    pub fn is_log_from_etcd(&self) -> bool {
        self.0.with_file_name(ORIGIN).exists()
    }

    /// Notes durably who runs etcd, before the member's log is created.
    pub fn begin(&self, members: &[MemberId]) -> Result<(), StorageFault> {
        let origin = self.0.with_file_name(ORIGIN);
        if !members.is_empty() {
            File::create(&origin).map_err(|error| fault("cannot create", &origin, &error))?;
            return self.write(members);
        }
        // The file may be left from an earlier log, which was lost.
        match fs::remove_file(&origin) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(|error| fault("cannot remove", &origin, &error)),
        }
    }

    /// Replaces the list durably.
    pub fn write(&self, members: &[MemberId]) -> Result<(), StorageFault> {
        let text: String = members.iter().map(|member| format!("{member}\n")).collect();
        replace_file(&self.0, text.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_origin_of_the_log_outlives_the_last_etcd() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let file = EtcdMembersFile::within(folder.path());
        file.begin(&[]).expect("nothing to write");
        assert!(!file.is_log_from_etcd());
        file.write(&[MemberId(1)]).expect("it can be written");
        assert!(!file.is_log_from_etcd(), "an etcd that joins later changes no first entry");
        file.begin(&[MemberId(1)]).expect("it can be written");
        file.write(&[]).expect("it can be written");
        assert!(file.is_log_from_etcd());
        file.begin(&[]).expect("it can be removed");
        assert!(!file.is_log_from_etcd(), "another log begins");
    }

    #[test]
    fn etcd_member_list_round_trips_and_garbage_is_refused() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let file = EtcdMembersFile::within(folder.path());
        assert_eq!(file.read().expect("no file, no members"), []);
        let members = [MemberId(0x7ea1_3363_cf85_2696), MemberId(1)];
        for list in [&members[..], &[]] {
            file.write(list).expect("it can be written");
            assert_eq!(file.read().expect("it can be read"), list);
        }
        fs::write(&file.0, "a\nsecond\n").expect("it can be written");
        let error = file.read().expect_err("that is no ID").what;
        assert!(error.contains("delete the file if no member"), "{error}");
    }
}
