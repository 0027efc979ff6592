//! A client that renews a lease.
//!
//! An acknowledged renewal counts from the time of its call. Until the TTL has passed since then,
//! no member may report that the lease is gone, and its key must exist. The client reports a
//! violation of this rule with `ClientLog::object`. After the faults have ended ("healed"), it must
//! renew and then revoke a lease, each within the timeout `DUE`; otherwise it reports a liveness
//! violation with `ClientLog::miss`.

use std::rc::Rc;
use std::time::Duration;

use quorate_core::ids::MemberId;
use quorate_core::time::Time;
use quorate_core::{Request, Response};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::caller::{ANSWER_MAX, Caller, get, put};
use super::key;
use crate::shell::client_log::now;
use crate::shell::run_state::{DUE, RunState, leave};
use crate::world::observe::{Operation, Outcome, Verdict, Violation};

/// Maximum number of requests that wait to be sent.
const REQUESTS_MAX: usize = 4;
/// Minimum and maximum TTL, in seconds.
const TTL_S: (u64, u64) = (4, 9);

/// Runs the lease client with this `number`. It keeps a lease alive until the faults end, and
/// requests a new one whenever the lease expires. The last lease must survive until it is revoked.
pub(in crate::shell) async fn keep(run_state: Rc<RunState>, number: u32) -> turmoil::Result {
    let mut renewer =
        Renewer { caller: Caller::new(&run_state, number), grant_requests: 0, held: None };
    while !run_state.is_healed() {
        renewer.renew_on_one_stream().await;
    }
    if timeout(DUE, renewer.renew_until_acknowledged()).await.is_err() {
        run_state.client_log.miss(format!("client {number} cannot keep a lease alive"));
    }
    if timeout(DUE, renewer.revoke_until_gone()).await.is_err() {
        run_state.client_log.miss(format!("client {number} cannot revoke its lease"));
    }
    // The auditor begins when all clients have counted themselves out here.
    leave(&run_state.at_work);
    Ok(())
}

struct Renewer {
    caller: Caller,
    /// Number of grants that were requested, whether or not they succeeded.
    grant_requests: i64,
    held: Option<HeldLease>,
}

/// A granted lease.
#[derive(Clone, Copy)]
struct HeldLease {
    id: i64,
    ttl: Duration,
    /// Time until which the lease must exist.
    promised: Time,
    /// Whether the put of its key was acknowledged.
    has_key: bool,
}

type Renewals = (mpsc::Sender<pb::LeaseKeepAliveRequest>, Streaming<pb::LeaseKeepAliveResponse>);

impl Renewer {
    /// Ensures that there is a lease with a key, and renews it until the stream ends.
    async fn renew_on_one_stream(&mut self) {
        if !self.ensure_lease().await {
            self.caller.hang_up();
            return sleep(Duration::from_millis(100)).await;
        }
        let Some((member, mut renewals)) = self.open_stream().await else {
            self.caller.hang_up();
            return sleep(Duration::from_millis(100)).await;
        };
        while !self.caller.run_state.is_healed() && self.renew(member, &mut renewals).await {
            let Some(held) = self.held else { return };
            if self.caller.rng.below(4) == 0 {
                self.check_key_exists().await;
            }
            sleep(held.ttl / 4).await;
        }
        if self.caller.rng.below(2) == 0 {
            self.caller.hang_up();
        }
    }

    /// Requests a lease if none is held, and puts its key if that is not acknowledged yet. Returns
    /// whether the client holds a lease afterwards.
    async fn ensure_lease(&mut self) -> bool {
        if self.held.is_none() {
            self.grant_requests += 1;
            // Each client has its own range of lease IDs.
            let id = i64::from(self.caller.id.0) * 1_000 + self.grant_requests;
            let seconds = self.caller.rng.between(TTL_S.0, TTL_S.1);
            let grant = pb::LeaseGrantRequest { id, ttl: i64::try_from(seconds).unwrap_or(9) };
            let called = now();
            let grant = Operation::Request(Request::LeaseGrant(grant));
            let outcome = self.caller.call(grant, ANSWER_MAX).await;
            let Outcome::Response(Response::LeaseGrant(grant)) = outcome else { return false };
            let ttl = Duration::from_secs(grant.ttl.unsigned_abs());
            self.held = Some(HeldLease { id, ttl, promised: called + ttl, has_key: false });
        }
        let Some(HeldLease { id, has_key: false, .. }) = self.held else { return true };
        let write = put(key(&format!("lease/{id}")), format!("of {id}"), id);
        let is_put = self.caller.call(write, ANSWER_MAX).await != Outcome::Unknown;
        self.held.iter_mut().for_each(|held| held.has_key = is_put);
        // The put failed or its answer was lost. The lease is still usable unless it may have
        // expired in the meantime.
        is_put || !self.forget_if_expired(self.held)
    }

    /// Forgets the lease if its promised time has passed, so that it may have expired. Returns
    /// whether the lease was forgotten.
    fn forget_if_expired(&mut self, held: Option<HeldLease>) -> bool {
        let may_have_expired = held.is_some_and(|held| held.promised <= now());
        if may_have_expired {
            self.held = None;
        }
        may_have_expired
    }

    /// Opens a stream with a first renewal: the response's headers arrive only with the first
    /// answer.
    async fn open_stream(&mut self) -> Option<(MemberId, Renewals)> {
        let id = self.held?.id;
        let (member, channel) = self.caller.connect().await?;
        let (requests, sent) = mpsc::channel(REQUESTS_MAX);
        requests.try_send(pb::LeaseKeepAliveRequest { id }).ok()?;
        let mut client = LeaseClient::new(channel);
        let opening = async {
            let sent = ReceiverStream::new(sent);
            let mut answers = client.lease_keep_alive(sent).await.ok()?.into_inner();
            Some((answers.message().await.ok()??, answers))
        };
        let answers = self.record_renewal(member, opening).await?;
        Some((member, (requests, answers)))
    }

    /// Renews once. Returns whether both the lease and the stream still exist.
    async fn renew(&mut self, member: MemberId, (requests, answers): &mut Renewals) -> bool {
        let Some(HeldLease { id, .. }) = self.held else { return false };
        let renewal = async {
            requests.send(pb::LeaseKeepAliveRequest { id }).await.ok()?;
            Some((answers.message().await.ok()??, ()))
        };
        self.record_renewal(member, renewal).await.is_some()
    }

    /// Awaits `renewal`, and records the call and its outcome in the client log. Returns `None` if
    /// there is no lease or no stream any more.
    async fn record_renewal<T>(
        &mut self,
        member: MemberId,
        renewal: impl Future<Output = Option<(pb::LeaseKeepAliveResponse, T)>>,
    ) -> Option<T> {
        let id = self.held?.id;
        let called = now();
        let client_log = self.caller.run_state.client_log.clone();
        let request = Request::LeaseKeepAlive(pb::LeaseKeepAliveRequest { id });
        let call = client_log.begin(self.caller.id, member, &Operation::Request(request));
        let answered = timeout(ANSWER_MAX, renewal).await.ok().flatten();
        let outcome = answered.as_ref().map_or(Outcome::Unknown, |(answer, _)| {
            Outcome::Response(Response::LeaseKeepAlive(*answer))
        });
        client_log.end(self.caller.id, call, &outcome);
        let (answer, rest) = answered?;
        self.process_answer(called, &answer).then_some(rest)
    }

    /// Processes an answer. Returns whether the lease exists.
    fn process_answer(&mut self, called: Time, answer: &pb::LeaseKeepAliveResponse) -> bool {
        let Some(mut held) = self.held else { return false };
        if answer.ttl > 0 {
            self.caller.run_state.client_log.count("renewals");
            held.promised = called + Duration::from_secs(answer.ttl.unsigned_abs());
            self.held = Some(held);
            return true;
        }
        self.report_if_gone_early(held, "a member reports that it does not exist");
        self.held = None;
        false
    }

    /// Reports a violation if a lease that was found to be gone should still exist.
    fn report_if_gone_early(&self, held: HeldLease, why: &str) {
        let HeldLease { id, promised, .. } = held;
        if now() < promised {
            let what = format!("lease {id} was promised until {promised:?}, but {why}");
            let verdict = Verdict::Correctness;
            self.caller.run_state.client_log.object(Violation { verdict, oracle: "lease", what });
        }
    }

    /// Checks that the key of a live lease exists.
    async fn check_key_exists(&mut self) {
        let Some(held @ HeldLease { id, has_key: true, .. }) = self.held else { return };
        let read = get(key(&format!("lease/{id}")));
        if let Outcome::Range(found) = self.caller.call(read, ANSWER_MAX).await
            && found.kvs.is_empty()
        {
            self.report_if_gone_early(held, "its key does not exist");
            self.held = None;
        }
    }

    /// Repeats until a renewal is acknowledged.
    async fn renew_until_acknowledged(&mut self) {
        loop {
            self.caller.hang_up();
            if self.ensure_lease().await && self.open_stream().await.is_some() {
                return;
            }
            sleep(Duration::from_millis(100)).await;
        }
    }

    /// Repeats until the lease is revoked or has expired.
    async fn revoke_until_gone(&mut self) {
        while let Some(HeldLease { id, .. }) = self.held {
            let revoke = Request::LeaseRevoke(pb::LeaseRevokeRequest { id });
            let revoke = Operation::Request(revoke);
            let outcome = self.caller.call(revoke, ANSWER_MAX).await;
            if outcome != Outcome::Unknown || self.forget_if_expired(self.held) {
                return;
            }
            self.caller.hang_up();
            sleep(Duration::from_millis(100)).await;
        }
    }
}
