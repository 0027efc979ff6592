//! Knows which members run etcd, and tells the core before it gets their messages.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use quorate_core::ids::MemberId;
use quorate_core::membership::check_etcd_version;
use tokio::sync::Mutex;
use tracing::{info, warn};

use super::versions_of;
use crate::address::Url;
use crate::disk::etcd_members::EtcdMembersFile;
use crate::transport::peers::PeerContext;

/// The members that run etcd.
#[derive(Debug, Default)]
pub(in super::super) struct EtcdMembers {
    known: ArcSwap<BTreeSet<MemberId>>,
    /// Held while the list changes, which includes a write to the disk.
    changing: Mutex<()>,
    file: OnceLock<EtcdMembersFile>,
}

impl EtcdMembers {
    /// Sets the initial list to `known`, and the file to which later changes are written.
    pub(in super::super) fn keep_in(&self, file: EtcdMembersFile, known: &[MemberId]) {
        self.known.store(Arc::new(known.iter().copied().collect()));
        // Only the first call counts.
        let _ = self.file.set(file);
    }

    pub(in super::super) fn known(&self) -> Arc<BTreeSet<MemberId>> {
        self.known.load_full()
    }
}

impl PeerContext {
    /// Whether that member runs etcd.
    pub(in super::super) fn runs_etcd(&self, member: MemberId) -> bool {
        self.etcd_members.known.load().contains(&member)
    }

    /// Refuses to exchange messages with a release of etcd that applies entries differently.
    pub(super) async fn check_release(&self, url: &Url) -> Result<(), String> {
        let versions = versions_of(&self.dialer, url).await;
        check_etcd_version(&versions.ok_or("it does not tell its version")?.server)
    }

    /// Notes which program a member runs. Returns when the core knows it.
    pub(in super::super) async fn note_program(&self, member: MemberId, is_etcd: bool) {
        if self.etcd_members.known.load().contains(&member) == is_etcd {
            return;
        }
        let program = if is_etcd { "etcd" } else { "Quorate" };
        info!("remote-peer-id" = %member, "remote-peer-name" = self.names.name(member), program,
            "detected which program the remote member runs");
        self.change_etcd_members(|members| match is_etcd {
            true => drop(members.insert(member)),
            false => drop(members.remove(&member)),
        })
        .await;
    }

    /// Drops members that have left the cluster from the list.
    pub(in super::super) async fn forget_removed_members(&self) {
        let others = self.urls.load_full();
        let is_unknown = |member: &MemberId| !others.contains_key(member);
        if self.etcd_members.known.load().iter().any(is_unknown) {
            self.change_etcd_members(|members| members.retain(|one| !is_unknown(one))).await;
        }
    }

    async fn change_etcd_members(&self, change: impl FnOnce(&mut BTreeSet<MemberId>)) {
        // Connections to peers start before the core is attached. Wait for the core, so that it
        // does not miss this change.
        let ends = self.ends.wait().await;
        let _changing = self.etcd_members.changing.lock().await;
        let mut members = BTreeSet::clone(&self.etcd_members.known.load());
        change(&mut members);
        let list: Vec<MemberId> = members.iter().copied().collect();
        if let Some(file) = self.etcd_members.file.get().cloned() {
            let list = list.clone();
            // Raft's event loop runs on this thread, and must not wait for a disk.
            let written = tokio::task::spawn_blocking(move || file.write(&list)).await;
            if let Ok(Err(fault)) = written {
                warn!(error = fault.what, "cannot note which members run etcd");
            }
        }
        self.etcd_members.known.store(Arc::new(members));
        ends.inbox.etcd_members(list);
    }
}
