//! Late watchers on a member whose shell reads history apart.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::error::StorageFault;
use quorate_core::ids::{MemberId, StreamId};
use quorate_core::in_memory::{Cluster, Shell};
use quorate_core::member::{StateInput, StateOutput};
use quorate_core::watch::{HistoryRead, HistorySlices};
use quorate_core::{Machine as _, Request};
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{
    PutRequest, WatchCancelRequest, WatchCreateRequest, WatchRequest,
};

/// The time in which a busy member begins a read, or sends its slices.
const TURN: Duration = Duration::from_millis(4);
/// The member also wakes so often in a turn, as its timer for catching up makes it do.
const STEPS_IN_TURN: u32 = 16;

struct Member {
    cluster: Cluster,
    /// The read that the shell has been asked for, and has not run.
    read: Option<HistoryRead>,
    reads: usize,
    /// The revisions of the events that each stream has got.
    seen: Vec<(StreamId, Vec<i64>)>,
}

impl Member {
    fn new(size: u64) -> Self {
        let mut cluster = Cluster::new(size, |config| config.reads_history_apart = true);
        cluster.put(MemberId(1), "first", "").unwrap();
        Self { cluster, read: None, reads: 0, seen: Vec::new() }
    }

    fn shell(&mut self) -> &mut Shell {
        self.cluster.member(MemberId(1))
    }

    fn handle(&mut self, input: StateInput) {
        let shell = self.shell();
        shell.state.handle(shell.now, input);
    }

    /// Executes all outputs except the read. The clients take their frames at once.
    fn settle(&mut self) {
        let shell = self.cluster.member(MemberId(1));
        loop {
            if let Some(output) = shell.replica.poll_output() {
                shell.execute_replica(output);
                continue;
            }
            match shell.state.poll_output() {
                Some(StateOutput::ReadHistory(read)) => {
                    assert!(self.read.replace(read).is_none(), "two reads run at once");
                    self.reads += 1;
                }
                Some(output) => shell.execute_state(output),
                None => break,
            }
        }
        for (stream, seen) in &mut self.seen {
            while let Some(frame) = shell.take_frame(*stream) {
                seen.extend(frame.events.iter().map(|it| it.kv.as_ref().unwrap().mod_revision));
            }
        }
    }

    fn put(&mut self, count: usize, value_bytes: usize) {
        let value = Bytes::from(vec![0; value_bytes]);
        for number in 0..count {
            let key = (number % 8).to_string().into();
            let value = value.clone();
            let token =
                self.shell().request(Request::Put(PutRequest { key, value, ..<_>::default() }));
            self.settle();
            assert!(self.shell().outbox.responses.remove(&token).unwrap().is_ok());
        }
    }

    fn watch_all(&mut self) -> StreamId {
        let range_end = Bytes::from_static(&[0]);
        let create =
            WatchCreateRequest { range_end, start_revision: 2, prev_kv: true, ..<_>::default() };
        let stream = self.shell().watch(create);
        self.seen.push((stream, Vec::new()));
        stream
    }

    /// Lets a turn pass, in which the shell ends its read.
    fn turn(&mut self) {
        if let Some(read) = self.read.take() {
            self.handle(read.run());
        }
        for _ in 0..STEPS_IN_TURN {
            let shell = self.shell();
            shell.now += TURN / STEPS_IN_TURN;
            shell.state.handle_timeout(shell.now);
            self.settle();
        }
    }

    fn counts(&self) -> Vec<usize> {
        self.seen.iter().map(|(_, seen)| seen.len()).collect()
    }

    fn assert_all_seen(&mut self) {
        let all = Vec::from_iter(2..=self.shell().view().kv().revision().get());
        let are_whole = self.seen.iter().all(|(_, seen)| *seen == all);
        assert!(are_whole, "{:?} of {}", self.counts(), all.len());
        assert_eq!(self.shell().view().facts().watchers_behind, 0);
    }
}

#[test]
fn writes_and_other_watchers_go_on_while_a_read_runs() {
    let mut member = Member::new(1);
    member.watch_all();
    member.turn();
    member.turn();
    member.put(2_000, 10);
    member.watch_all();
    member.turn();
    member.put(5, 10);
    assert_eq!(member.counts(), [2_006, 0]);
    (0..5).for_each(|_| member.turn());
    member.assert_all_seen();
}

#[test]
fn late_watchers_share_reads_and_catch_up_in_as_much_time_as_they_have_lost() {
    const LOST_TURNS: usize = 15;
    // Few large values, and many small ones.
    for (puts, value_bytes) in [(8, 10_000), (200, 10)] {
        let reads = [1, 3].map(|watchers| {
            let mut member = Member::new(1);
            member.put(LOST_TURNS * puts, value_bytes);
            (0..watchers).for_each(|_| _ = member.watch_all());
            for _ in 0..LOST_TURNS {
                member.put(puts, value_bytes);
                member.turn();
            }
            member.assert_all_seen();
            member.reads
        });
        assert!(reads[0] > 1 && reads[0] == reads[1], "{reads:?}");
    }
}

#[test]
fn call_waits_for_one_slice_of_a_read_at_most() {
    let mut member = Member::new(1);
    member.put(10, 10);
    (0..3).for_each(|_| _ = member.watch_all());
    member.turn();
    let read = member.read.take().unwrap();
    member.handle(read.run());
    member.put(1, 10);
    assert_eq!(member.counts(), [11, 0, 0]);
    (0..3).for_each(|_| member.turn());
    member.assert_all_seen();
}

#[test]
fn state_runs_a_read_that_comes_back_unread() {
    let mut member = Member::new(1);
    member.put(10, 10);
    member.watch_all();
    member.turn();
    member.read.take().unwrap();
    member.handle(StateInput::HistoryRead(HistorySlices::default()));
    member.turn();
    member.assert_all_seen();
}

#[test]
fn slices_are_dropped_if_their_watch_or_the_store_has_gone() {
    type Ending = fn(StreamId) -> StateInput;
    let cancel = |stream| {
        let cancel = RequestUnion::CancelRequest(WatchCancelRequest { watch_id: 0 });
        let message = WatchRequest { request_union: Some(cancel) };
        StateInput::StreamMessage { stream, who: Ok(<_>::default()), message }
    };
    let close = |stream| StateInput::StreamClosed { stream };
    let damage = |_| StateInput::Damaged { fault: StorageFault::damage("a block") };
    let cases: [(Ending, _); 3] = [(cancel, [0, 1]), (close, [0, 1]), (damage, [0, 0])];
    for (end, counts) in cases {
        let mut member = Member::new(3);
        let [stream, _] = [member.watch_all(), member.watch_all()];
        member.turn();
        assert!(member.read.is_some());
        member.handle(end(stream));
        member.turn();
        assert_eq!(member.counts(), counts);
    }
}

#[test]
fn answer_that_comes_twice_repeats_no_event() {
    let mut member = Member::new(1);
    member.put(100, 10_000);
    member.watch_all();
    member.turn();
    let first = member.read.clone().unwrap().run();
    member.turn();
    member.read.take().unwrap();
    member.handle(first);
    (0..20).for_each(|_| member.turn());
    member.assert_all_seen();
}
