//! The machine that a backup runs on. Its secret and addresses identify the backup's *owner*, the
//! cluster that writes it. Its lifecycle can be told to stop the member.

use std::sync::Arc;

use quorate_core::backup::Owner;
use quorate_core::backup::unattended::Request;
use quorate_core::member::Facts;

use crate::transport::Dialer;
use crate::transport::peers::SharedLifecycle;

/// The peer URLs of a machine, and its `--join`.
#[derive(Clone, Debug)]
pub(crate) struct Addresses {
    pub(crate) own: Vec<String>,
    pub(crate) join: Vec<String>,
}

pub(crate) struct Host {
    pub(crate) addresses: Addresses,
    pub(crate) dialer: Dialer,
    pub(crate) lifecycle: Arc<SharedLifecycle>,
    /// `--restore-from`, and the flags beside it.
    pub(crate) restore: Option<Request>,
}

impl Addresses {
    /// Returns the owner that this machine represents now. Its secret may change while it runs.
    pub(crate) fn owner(&self, dialer: &Dialer, facts: Option<&Facts>) -> Owner {
        let text = dialer.secret_fingerprints();
        // In the text, each fingerprint follows a label for its role in a rotation of secrets.
        let secrets: Vec<&str> =
            text.split(',').filter_map(|secret| secret.split_whitespace().last()).collect();
        Owner::new(&secrets, &self.own, &self.join, facts)
    }
}

impl Host {
    pub(super) fn owner(&self, facts: &Facts) -> Owner {
        self.addresses.owner(&self.dialer, Some(facts))
    }
}
