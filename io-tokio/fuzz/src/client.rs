//! A client of a single-member cluster: calls, watch streams, locks and elections in any order,
//! while time passes and the power fails.
//!
//! A record's kind selects the call, and its body is the call's protobuf message; see [`Kind`]. In
//! addition to the assertions of [`member`](crate::member): every call is answered in time, the
//! store contains nothing that was not written, reads never find a damaged store, and after a
//! restart the member has the same state.

use std::time::Duration;

use prost::Message;
use quorate_core::auth::AuthInfo;
use quorate_core::history::ReadError;
use quorate_core::ids::{MemberId, StreamId, Token};
use quorate_core::input::MemberAddition;
use quorate_core::member::StateInput;
use quorate_core::mvcc::{Chunks, Step};
use quorate_core::{Memory, Request, View, txn};
use quorate_proto::etcdserverpb as pb;

use crate::member::Member;
use crate::procedures::Runner;
use crate::records::{self, Record};

/// Maximum number of operations in a transaction, like the shell's default.
const TXN_OPS_MAX: usize = 128;
/// Maximum number of rows that a member stores by itself: members, versions, positions.
const OWN_ROWS_MAX: usize = 100;
/// Target size of a streamed range's chunks, in bytes.
const CHUNK_BYTES_AIM: usize = 64;
/// Maximum number of streams.
const STREAMS_MAX: u64 = 4;
/// Twice the timeout of a request, plus an election: if a leader without quorum was asked about a
/// lease, the question is repeated.
const ANSWERED_WITHIN: Duration = Duration::from_secs(16);
/// Maximum number of timer events in one `Wait`.
const WAKES_MAX: usize = 400;

macro_rules! kinds {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// The action of a record.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Kind {
            $($(#[$doc])* $name,)*
        }

        impl Kind {
            /// All kinds. A record's number is taken modulo their number.
            pub const ALL: &[Self] = &[$(Self::$name,)*];
        }
    };
}

kinds! {
    /// `KV.Put`
    Put,
    /// `KV.DeleteRange`
    DeleteRange,
    /// `KV.Txn`
    Txn,
    /// `KV.Compact`
    Compact,
    /// `KV.Range`
    Range,
    /// `KV.RangeStream`
    RangeStream,
    /// `Maintenance.HashKV`
    HashKv,
    /// `Lease.LeaseGrant`
    LeaseGrant,
    /// `Lease.LeaseRevoke`
    LeaseRevoke,
    /// `Lease.LeaseKeepAlive`
    LeaseKeepAlive,
    /// `Lease.LeaseTimeToLive`
    LeaseTimeToLive,
    /// `Lease.LeaseLeases`
    LeaseLeases,
    /// `Maintenance.Alarm`
    Alarm,
    /// `Maintenance.MoveLeader`
    MoveLeader,
    /// `Cluster.MemberAdd`; the ID is derived from the body.
    MemberAdd,
    /// `Cluster.MemberRemove`
    MemberRemove,
    /// `Cluster.MemberUpdate`
    MemberUpdate,
    /// `Cluster.MemberPromote`
    MemberPromote,
    /// A message on a stream: the stream's number, then the message.
    Watch,
    /// Opens a stream: its number, and its maximum frame size.
    StreamOpen,
    /// Takes frames from a stream: its number, and how many.
    StreamReady,
    /// Closes a stream: its number.
    StreamClose,
    /// `Lock.Lock`; like the next five, a procedure of several steps.
    Lock,
    /// `Lock.Unlock`
    Unlock,
    /// `Election.Campaign`
    Campaign,
    /// `Election.Proclaim`
    Proclaim,
    /// `Election.Leader`
    Leader,
    /// `Election.Observe`
    Observe,
    /// `Election.Resign`
    Resign,
    /// The client of the oldest procedure disconnects.
    Leave,
    /// Time passes: two bytes, in units of 100 milliseconds.
    Wait,
    /// Size of the store: four bytes; then low disk space (bit 0) and low memory (bits 1 and 2).
    DbSize,
    /// Slow disks: bit 0 the log, bit 1 the store.
    Slow,
    /// A power failure.
    Restart,
}

/// Runs an input.
pub fn run(input: &[u8]) {
    let mut client = Client { member: Member::start(1), runner: Runner::default(), written: 0 };
    for record in records::read(input) {
        client.carry_out(&record);
        if client.member.shell.has_stopped() {
            return;
        }
        client.runner.go_on(&mut client.member);
    }
    client.part();
}

/// The client and its member.
struct Client {
    member: Member,
    runner: Runner,
    /// Size of all records: no row needs less than one byte of them.
    written: usize,
}

impl Client {
    fn carry_out(&mut self, record: &Record) {
        self.written += record.body.len() + 1;
        let kind = Kind::ALL[usize::from(record.kind) % Kind::ALL.len()];
        if let Some(request) = request_of(kind, &record.body) {
            return self.ask(request);
        }
        if self.runner.begin(kind, &record.body, &mut self.member) {
            return;
        }
        let (first, rest) = record.body.split_first().map_or((0, &[][..]), |(it, r)| (*it, r));
        // The shell numbers the streams of procedures upwards from 1.
        let stream = StreamId(u64::MAX - u64::from(first) % STREAMS_MAX);
        let member = &mut self.member;
        match kind {
            Kind::Range => decoded(&record.body, |range| self.range(&range)),
            Kind::RangeStream => decoded(&record.body, |range| self.range_stream(&range)),
            Kind::HashKv => decoded(&record.body, |hash: pb::HashKvRequest| {
                sound(member.view().kv().hash(hash.revision));
            }),
            Kind::Watch => decoded(rest, |message| {
                member.tell_state(StateInput::StreamMessage {
                    stream,
                    who: Ok(AuthInfo::default()),
                    message,
                });
            }),
            Kind::StreamOpen => member.open_stream(stream, usize::from(number(rest)).max(1)),
            Kind::StreamReady => drop(member.take_frames(stream, usize::from(number(rest)))),
            Kind::StreamClose => member.close_stream(stream),
            Kind::Leave => self.runner.leave(member),
            Kind::Wait => {
                member.wait(100 * Duration::from_millis(number(&record.body).into()), WAKES_MAX);
            }
            Kind::DbSize => {
                let allocated = u64::from(number(&record.body)) << 8;
                let in_use = allocated / 2;
                let is_disk_low = first & 1 != 0;
                let memory = [Memory::Enough, Memory::Short, Memory::Out, Memory::Enough];
                let memory = memory[usize::from(first >> 1 & 3)];
                member.tell_state(StateInput::DbSize { allocated, in_use, is_disk_low });
                member.tell_state(StateInput::Memory(memory));
            }
            Kind::Slow => {
                member.slow.log = first & 1 != 0;
                member.slow.store = first & 2 != 0;
                member.settle();
            }
            Kind::Restart => {
                self.runner = Runner::default();
                member.restart();
            }
            _ => {}
        }
    }

    /// Like the services, answers read-only transactions without the state machines.
    fn ask(&mut self, request: Request) {
        if let Request::Txn(txn) = &request
            && txn::is_read_only(txn)
        {
            if txn::check_txn(txn, TXN_OPS_MAX).is_ok() {
                sound(txn::read_txn(self.member.view().kv(), txn));
            }
            return;
        }
        let token = self.member.request(request);
        self.look_at(token);
    }

    fn look_at(&mut self, token: Token) {
        if let Some(Ok(response)) = self.member.shell.outbox.responses.remove(&token) {
            // Responses can be printed as well as encoded.
            assert!(!format!("{response:?}").is_empty());
        }
    }

    fn range(&mut self, range: &pb::RangeRequest) {
        if txn::check_range(range).is_err() {
            return;
        }
        if range.serializable {
            sound(txn::read_range(self.member.view().kv(), range));
            return;
        }
        let token = self.member.read();
        if let Some(Ok(view)) = self.member.shell.outbox.reads.remove(&token) {
            let found = sound(txn::read_range(view.kv(), range));
            assert!(found.is_none_or(|found| found.kvs.len() as i64 <= found.count));
        }
    }

    fn range_stream(&mut self, range: &pb::RangeRequest) {
        if txn::check_range_stream(range).is_err() {
            return;
        }
        let view = self.member.view();
        let Ok(chunks) = Chunks::begin(view.kv(), range, CHUNK_BYTES_AIM) else { return };
        let whole = sound(txn::read_range(view.kv(), range)).unwrap_or_default();
        let streamed = read_all(chunks, &view);
        assert_eq!(streamed, whole.kvs, "a range in chunks is the range");
    }

    /// In the end every call must be answered, and a restart must restore the state.
    fn part(mut self) {
        let member = &mut self.member;
        member.slow = Default::default();
        member.settle();
        self.runner.leave_all(member);
        member.wait(ANSWERED_WITHIN, WAKES_MAX);
        if member.shell.has_stopped() {
            return;
        }
        self.runner.leave_all(member);
        assert_eq!(member.unanswered, [].into(), "calls without an answer");
        let rows = member.content().rows();
        assert!(rows <= OWN_ROWS_MAX + 2 * self.written, "{rows} rows of {}", self.written);
        let before = (member.digest(), everything(&member.view()));
        member.restart();
        let applied = member.view().facts().applied;
        if applied == before.0.0 {
            assert_eq!((member.digest(), everything(&member.view())), before, "after a restart");
        }
    }
}

/// All keys, and the hash of their history.
fn everything(view: &View) -> (Vec<quorate_proto::mvccpb::KeyValue>, i64) {
    let all = pb::RangeRequest {
        key: vec![0].into(),
        range_end: vec![0].into(),
        ..pb::RangeRequest::default()
    };
    let found = sound(txn::read_range(view.kv(), &all)).unwrap_or_default();
    (found.kvs, view.kv().revision().get())
}

fn read_all(mut chunks: Chunks, view: &View) -> Vec<quorate_proto::mvccpb::KeyValue> {
    let mut found = Vec::new();
    loop {
        match sound(chunks.step(view.kv())) {
            Some(Step::Reading) => {}
            Some(Step::Chunk(chunk)) => found.extend(chunk.kvs),
            Some(Step::Last(chunk)) => {
                found.extend(chunk.kvs);
                return found;
            }
            None => return found,
        }
    }
}

/// The result of a read. A refusal is a valid answer, a damaged store is not.
fn sound<T>(read: Result<T, ReadError>) -> Option<T> {
    match read {
        Ok(found) => Some(found),
        Err(ReadError::Refused(_)) => None,
        Err(ReadError::Fault(fault)) => panic!("{}", fault.what),
    }
}

/// A number of at most two bytes.
fn number(bytes: &[u8]) -> u16 {
    bytes.iter().take(2).fold(0, |number, byte| number << 8 | u16::from(*byte))
}

/// Decodes a body from shared bytes, as the services do.
pub(crate) fn message<M: Message + Default>(body: &[u8]) -> Option<M> {
    M::decode(bytes::Bytes::copy_from_slice(body)).ok()
}

/// Decodes a body, and continues if it is valid.
pub(crate) fn decoded<M: Message + Default>(body: &[u8], go_on: impl FnOnce(M)) {
    if let Some(message) = message(body) {
        go_on(message);
    }
}

/// Decodes a body as a request of this kind.
pub fn request_of(kind: Kind, body: &[u8]) -> Option<Request> {
    Some(match kind {
        Kind::Put => Request::Put(message(body)?),
        Kind::DeleteRange => Request::DeleteRange(message(body)?),
        Kind::Txn => Request::Txn(message(body)?),
        Kind::Compact => Request::Compact(message(body)?),
        Kind::LeaseGrant => Request::LeaseGrant(message(body)?),
        Kind::LeaseRevoke => Request::LeaseRevoke(message(body)?),
        Kind::LeaseKeepAlive => Request::LeaseKeepAlive(message(body)?),
        Kind::LeaseTimeToLive => Request::LeaseTimeToLive(message(body)?),
        Kind::LeaseLeases => Request::LeaseLeases(message(body)?),
        Kind::Alarm => Request::Alarm(message(body)?),
        Kind::MoveLeader => Request::MoveLeader(message(body)?),
        Kind::MemberAdd => {
            let request: pb::MemberAddRequest = message(body)?;
            let id = MemberId(2 + body.len() as u64 % 8);
            Request::MemberAdd(MemberAddition { id, request })
        }
        Kind::MemberRemove => Request::MemberRemove(message(body)?),
        Kind::MemberUpdate => Request::MemberUpdate(message(body)?),
        Kind::MemberPromote => Request::MemberPromote(message(body)?),
        _ => return None,
    })
}
