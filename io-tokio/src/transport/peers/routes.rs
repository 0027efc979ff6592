//! Keeps streams open to the members in the core's [`AddressBook`].

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use quorate_core::address_book::AddressBook;
use quorate_core::ids::MemberId;
use quorate_core::peer::{Class, PeerMessage};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tracing::info;

use super::PeerContext;
use super::outbound::Outbound;
use crate::logging;
use crate::metrics::Count;
use crate::mutex::Mutex;
use crate::transport::capacity::{BULK_MESSAGES_MAX, URGENT_MESSAGES_MAX};

type PeerMap = BTreeMap<MemberId, PeerQueues>;

/// The queues of one peer; dropping them ends its streams.
#[derive(Clone)]
pub(super) struct PeerQueues {
    pub(super) urls: Arc<[String]>,
    pub(super) urgent: mpsc::Sender<PeerMessage>,
    pub(super) bulk: mpsc::Sender<PeerMessage>,
    pub(super) failures: Count,
}

/// The address book, and the queues that follow from it.
pub(super) struct Routes {
    pub(super) context: Arc<PeerContext>,
    pub(super) queues: ArcSwap<PeerMap>,
    pub(super) runtime: Handle,
    book: Mutex<AddressBook>,
}

impl Routes {
    pub(super) fn new(context: Arc<PeerContext>, runtime: Handle) -> Self {
        let book = Mutex::new(AddressBook::new(context.identity.member));
        Self { context, queues: ArcSwap::default(), runtime, book }
    }

    /// Changes the address book. If `change` returns true, opens streams to new members and to
    /// those whose URLs changed, and ends those of all others.
    pub(super) fn update(&self, change: impl FnOnce(&mut AddressBook) -> bool) {
        let mut book = self.book.lock();
        if !change(&mut book) {
            return;
        }
        let context = &self.context;
        let current = self.queues.load();
        let routes = book.routes();
        // A stream sends this member's URLs only in its first message. So if they have changed, all
        // streams must be opened again.
        let own_urls_changed =
            *context.own_urls.swap(Arc::new(book.own_urls().to_vec())) != book.own_urls();
        context.urls.store(Arc::new(routes.clone()));
        context.accepted.retain(|member| routes.contains_key(&member));
        let next: PeerMap = routes
            .into_iter()
            .filter(|(_, urls)| !urls.is_empty())
            .map(|(member, urls)| match current.get(&member) {
                Some(queues) if *queues.urls == *urls && !own_urls_changed => {
                    (member, queues.clone())
                }
                _ => (member, self.open(member, urls)),
            })
            .collect();
        self.log_changes(&current, &next);
        let members = next.keys().copied().filter(|member| book.is_member(*member));
        context.metrics.network.set_known(context.identity.member, members);
        self.queues.store(Arc::new(next));
    }

    /// Whether the membership has that peer. Having a route is not enough: a peer that has only
    /// connected and named its URLs has one, too.
    pub(super) fn is_member(&self, peer: MemberId) -> bool {
        self.book.lock().is_member(peer)
    }

    fn open(&self, to: MemberId, urls: Vec<String>) -> PeerQueues {
        self.context.log.begin_start(to);
        let urls: Arc<[String]> = urls.into();
        let (urgent, urgent_queue) = mpsc::channel(URGENT_MESSAGES_MAX);
        let (bulk, bulk_queue) = mpsc::channel(BULK_MESSAGES_MAX);
        for (class, queue) in [(Class::Urgent, urgent_queue), (Class::Bulk, bulk_queue)] {
            let stream = Outbound::new(self.context.clone(), to, class, urls.clone());
            self.runtime.spawn(stream.run(queue));
        }
        let failures = self.context.metrics.network.send_failures(to);
        PeerQueues { urls, urgent, bulk, failures }
    }

    fn log_changes(&self, before: &PeerMap, now: &PeerMap) {
        let own = self.context.identity.member;
        for (member, queues) in now {
            let urls = logging::list(&*queues.urls);
            match before.get(member) {
                None => info!(
                    "local-member-id" = %own, "remote-peer-id" = %member, "remote-peer-urls" = urls,
                    "added remote peer"
                ),
                Some(old) if old.urls != queues.urls => info!(
                    "local-member-id" = %own, "updated-remote-peer-id" = %member,
                    "updated-remote-peer-urls" = urls,
                    "updated remote peer"
                ),
                Some(_) => {}
            }
        }
        for member in before.keys().filter(|member| !now.contains_key(member)) {
            info!(
                "local-member-id" = %own, "removed-remote-peer-id" = %member,
                "removed remote peer"
            );
        }
    }
}
