//! Events in a member's shell besides [`Observation`](super::observe::Observation)s: views,
//! notes, messages between the two state machines, and the results of locks and elections.

use std::net::Ipv4Addr;

use bytes::Bytes;
use quorate_core::View;
use quorate_core::ids::{LogIndex, MemberId, StreamId, Term};
use quorate_core::input::Followers;
use quorate_core::member::{ApplyRules, Config, Facts, Note, StateInput, StateOutput};
use quorate_core::time::{Duration, Time};
use quorate_proto::etcdserverpb::WatchCreateRequest;
use quorate_proto::raftpb::ConfChange;
use quorate_proto::usage::limits_request::Change;

use super::observe::{CallId, ClientId, Operation, Outcome, Sent};
#[cfg(not(feature = "internal"))]
use super::troubles::{Timing, Trouble};
#[cfg(feature = "internal")]
pub use super::troubles::{Timing, Trouble};

/// An event in a member's shell.
#[non_exhaustive]
pub enum ShellObservation<'a> {
    /// The run begins. All members have the timers and limits of this configuration.
    Configured(&'a Config),
    /// A member published a view. Its shell answers `MemberList`, `Status` and the questions about
    /// users and roles from that.
    Published(&'a View),
    /// A member was compared with its twin.
    #[non_exhaustive]
    TwinCompared {
        /// The fields that are meant to differ, but have not differed in this run so far.
        unneeded: &'a [&'static str],
    },
    /// A member wrote a log message for its operator.
    Noted {
        /// The member.
        member: MemberId,
        /// The message.
        note: &'a Note,
    },
    /// A member's replica took a message.
    Heard {
        /// The member.
        member: MemberId,
        /// The sender.
        from: MemberId,
        /// The member's clock.
        clock: Time,
        /// The last entry that the message acknowledges, if any.
        acknowledged: LogIndex,
    },
    /// A leader's replica found these followers.
    FollowersFound {
        /// The leader.
        member: MemberId,
        /// Its clock.
        clock: Time,
        /// The followers.
        followers: &'a Followers,
    },
    /// A member's state learned of this leader.
    LeaderKnown {
        /// The member.
        member: MemberId,
        /// The leader, if there is one.
        leader: Option<MemberId>,
    },
    /// A leader's state learned of these followers.
    FollowersKnown {
        /// The leader.
        member: MemberId,
        /// The followers.
        followers: &'a Followers,
    },
    /// A leader has checked a membership change, and proposes it.
    ChangeAllowed {
        /// The leader.
        member: MemberId,
        /// The change.
        change: &'a ConfChange,
    },
    /// A member's state learned whether any member runs etcd.
    EtcdKnown {
        /// The member.
        member: MemberId,
        /// Whether one does.
        has_etcd_members: bool,
    },
    /// The digest in a member's store was changed, as if its data were wrong.
    DigestAltered {
        /// The member.
        member: MemberId,
    },
    /// A client was told who leads an election.
    Led(&'a Leader),
    /// A client gives up a leadership, which may be over already.
    Resigning {
        /// The call.
        call: CallId,
        /// The leadership's key.
        key: &'a Bytes,
        /// The revision that created the key.
        created: i64,
    },
    /// A client in a queue waits for the end of another key.
    Waiting {
        /// Its own key.
        key: &'a Bytes,
        /// The other one.
        before: &'a Bytes,
        /// The first revision that its watch sees.
        from: i64,
    },
    /// A client has left a queue, or was told that it failed in it. Each of its requests was
    /// answered.
    Left {
        /// The client.
        client: ClientId,
        /// Its key in the queue.
        key: &'a Bytes,
    },
    /// A member's state gets an input.
    Fed {
        /// The member.
        member: MemberId,
        /// Its clock.
        clock: Time,
        /// The input.
        input: &'a StateInput,
    },
    /// The shell executes an output of a member's state.
    Emitted {
        /// The member.
        member: MemberId,
        /// The output.
        output: &'a StateOutput,
    },
    /// The shell has executed all outputs that follow from the inputs of a member's state.
    Drained {
        /// The member.
        member: MemberId,
        /// Its clock.
        clock: Time,
    },
    /// A crash has lost batches that a member had given to its store.
    BatchesLost {
        /// The member.
        member: MemberId,
    },
    /// The faults and the load are over, and so is every request from that time.
    Calm {
        /// The members that work; none if the calm is over.
        quorum: &'a [MemberId],
        /// The longest that the messages, syncs and turns of one call can take.
        within: Duration,
    },
    /// The first entries of a cluster have reached no disk, and its machines found another one.
    FoundingAbandoned,
    /// A calm cluster has no calls and no leases from now on.
    AtRest(&'a Rest),
    /// The leader of a healthy cluster with fast failover was killed.
    LeaderKilled {
        /// The longest that the messages, syncs and turns of an election can take.
        within: Duration,
    },
    /// A member of etcd believes that it leads, so it would acknowledge the renewal of any lease.
    EtcdRenews {
        /// Its term.
        term: Term,
    },
    /// A member has checked an operator's change of the limits for clients.
    LimitChangeChecked {
        /// The change.
        change: &'a Change,
        /// The members that it has found to run etcd or a release without limits.
        unaware: &'a [String],
        /// Whether it refuses the change.
        is_refused: bool,
    },
    /// A member has compared a call or a new watch with its limits.
    Admission(&'a Admission<'a>),
    /// A member sends the response to a call that it has admitted.
    Charged {
        /// The member.
        member: MemberId,
        /// Its clock.
        clock: Time,
        /// The number of the admission.
        number: u64,
        /// The size.
        bytes: u64,
    },
    /// A call or a watch that a member has admitted, or has let wait, is over.
    AdmissionEnded {
        /// The member.
        member: MemberId,
        /// The number of the admission.
        number: u64,
        /// The lease that the call has got.
        granted: Option<i64>,
    },
    /// The world has these times, and reports all that departs from them. Follows `Configured`.
    Timed(Timing),
    /// A member begins to run with this configuration.
    Opened(&'a Config),
    /// A member's replica took this message.
    Took(Sent),
    /// The world hinders a member.
    #[non_exhaustive]
    Troubled {
        /// The member.
        member: MemberId,
        /// The kind of trouble.
        trouble: Trouble,
        /// Its end, as far as that is known.
        until: Time,
    },
    /// A member has decided on one attempt of a call that it may send away.
    #[non_exhaustive]
    Screened {
        /// The member.
        member: MemberId,
        /// The attempt.
        call: CallId,
        /// The first attempt.
        first: CallId,
        /// Whether the client repeats each refused call.
        repeats: bool,
        /// Whether the client can then reach another member.
        has_choice: bool,
        /// Whether the member knows when the client gives up.
        has_deadline: bool,
        /// The decision.
        is_admitted: bool,
    },
    /// A member has admitted a stream of watches that it may send away.
    #[non_exhaustive]
    WatchesAdmitted {
        /// The member.
        member: MemberId,
        /// The stream.
        stream: StreamId,
        /// Whether the client resumes the stream, and needs no login for that.
        resumes: bool,
    },
    /// A member has decided to end such a stream.
    #[non_exhaustive]
    WatchesSentAway {
        /// The member.
        member: MemberId,
        /// The stream.
        stream: StreamId,
        /// Whether the client repeats each refused call.
        repeats: bool,
    },
    /// A documented exception, a recovery or a restore may take acknowledged writes away. An oracle
    /// that follows one history gives its verdict now, and judges no later event.
    #[non_exhaustive]
    HistoryParted {
        /// Each earlier event must be right.
        since: Time,
    },
    /// Time has passed.
    #[non_exhaustive]
    Elapsed {
        /// Since when no sound message, sync or turn was under way; the present time if one is.
        idle_since: Time,
    },
    /// A call that a member's limits have seen has an outcome there.
    #[non_exhaustive]
    Served {
        /// The member.
        member: MemberId,
        /// Its clock.
        clock: Time,
        /// The number of the admission.
        number: u64,
        /// The outcome.
        outcome: &'a Outcome,
    },
}

/// A decision by the limits for clients.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Admission<'a> {
    /// The member's newest facts.
    pub facts: &'a Facts,
    /// Its clock.
    pub clock: Time,
    /// Counts the calls and watches since the member's start. One that waits keeps its number.
    pub number: u64,
    /// The client's user; may be empty.
    pub user: &'a str,
    /// The client's address.
    pub address: Ipv4Addr,
    /// The request.
    pub asked: Asked<'a>,
    /// The name of the limit that refuses it, if one does.
    pub refused_by: Option<&'a str>,
    /// The name of the limit for which it waits, if it does.
    pub waits_for: Option<&'a str>,
    /// The time for which its client waits from its arrival on, if the member knows that.
    pub timeout: Option<Duration>,
    /// The keys whose values it keeps, with the sizes of their records at the member.
    pub kept_bytes: &'a [(Bytes, u64)],
}

/// A request that limits may refuse.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Asked<'a> {
    /// A call.
    Call(&'a Operation),
    /// The creation of a watch.
    Watch(&'a WatchCreateRequest),
}

/// The simulator's knowledge of a cluster at rest.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Rest {
    /// The members that work.
    pub quorum: Vec<MemberId>,
    /// The time in which the last messages and syncs of earlier calls end.
    pub settles_within: Duration,
    /// The heartbeat interval on the fastest clock.
    pub heartbeat_interval: Duration,
    /// A second on the fastest clock.
    pub second: Duration,
    /// Whether automatic compaction has had the time to reach the newest revision.
    pub compacts_itself: bool,
    /// The newest rules that the leader has heard of from all members.
    pub rules_known: ApplyRules,
    /// Whether all members report the newest version to the leader.
    pub knows_newest_version: bool,
}

/// The leader of an election, as a client was told.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leader {
    /// Its key.
    pub key: Bytes,
    /// The revision that created the key.
    pub created: i64,
    /// Its value, unless a request without an answer may have changed that.
    pub value: Option<Bytes>,
    /// It led at one of these revisions. The first is that of its value, if the client knows it.
    pub revisions: [i64; 2],
    /// The first call of the observer that reported it, if one did.
    pub observer: Option<CallId>,
}
