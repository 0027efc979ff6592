//! Follows watches: what must arrive before the next step, and when streams are compared.
//!
//! Each stream watches the sentinel, a key that no script uses. When the sentinel is put and every
//! stream has reported it, all earlier events have arrived, except on watches that are still
//! catching up. For those, another watch is created later, which catches up after them.

use std::collections::BTreeMap;

use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;

use super::super::call::{Call, Method};
use super::super::compare::{WatchResponses, normalize_received};
use super::super::differences::LATE_PROGRESS;
use super::super::script::{SENTINEL, WatchStep};
use super::super::side::Side;
use super::super::streams::{Received, WatchName};
use super::{Outcome, Run, difference, poll};

/// ID of each stream's watch on the sentinel.
const GUARD: i64 = 1 << 40;
/// ID of the temporary watch that catches up last.
const VISITOR: i64 = GUARD + 1;

impl Run {
    /// Open streams, with the IDs of the script's watches on them, as etcd reports them.
    pub(super) fn live_streams(&self) -> Vec<(u64, Vec<i64>)> {
        let streams = &self.sides[0].streams;
        let live = |number| {
            let ids = streams.inspect(number, Received::live).unwrap_or_default();
            (number, ids.into_iter().filter(|id| *id != GUARD).collect())
        };
        streams.numbers().into_iter().map(live).collect()
    }

    pub(super) fn close_all(&mut self) {
        self.sides[0].streams.numbers().into_iter().for_each(|stream| self.close(stream));
    }

    pub(super) async fn watch(&mut self, step: WatchStep) -> Outcome<()> {
        match step {
            WatchStep::Open(stream) => self.open(stream).await,
            WatchStep::Create(stream, request) => self.create(stream, request).await,
            WatchStep::Cancel(stream, id) => {
                self.settle().await?;
                self.cancel(stream, id).await
            }
            WatchStep::Progress(stream) => self.ask_for_progress(stream).await,
            WatchStep::Nothing(stream) => {
                self.send(stream, None).await;
                self.visit(&[stream], None).await
            }
            WatchStep::Close(stream) => {
                self.settle().await?;
                self.close(stream);
                Ok(())
            }
            WatchStep::Lonely(request) => self.ask_too_early(request).await,
        }
    }

    async fn open(&mut self, stream: u64) -> Outcome<()> {
        self.sides.iter_mut().for_each(|side| side.open(stream));
        self.create(stream, on_sentinel(GUARD, 0)).await
    }

    fn close(&mut self, stream: u64) {
        let [etcd, ours] = [0, 1].map(|n| self.sides[n].streams.received(stream));
        self.stats.events += etcd.events();
        let late = ours.progress.len().saturating_sub(etcd.progress.len());
        *self.stats.known.entry(LATE_PROGRESS).or_default() += late;
        self.unanswered.remove(&stream);
        self.sides.iter_mut().for_each(|side| side.streams.close(stream));
        self.past.retain(|(of, _)| *of != stream);
        self.answers.remove(&stream);
    }

    async fn create(&mut self, stream: u64, request: pb::WatchCreateRequest) -> Outcome<()> {
        let is_past = (1..=self.known.revision).contains(&request.start_revision);
        self.send(stream, Some(RequestUnion::CreateRequest(request))).await;
        self.answered(stream, 1).await?;
        let name = self.sides[0].streams.inspect(stream, Received::newest).flatten();
        if let (Some(name), true) = (name, is_past) {
            self.past.insert((stream, name));
            self.is_catching_up = true;
        }
        Ok(())
    }

    /// etcd answers only if the watch exists.
    async fn cancel(&mut self, stream: u64, id: i64) -> Outcome<()> {
        let is_live =
            self.sides[0].streams.inspect(stream, |received| received.live().contains(&id));
        let request = pb::WatchCancelRequest { watch_id: id };
        self.send(stream, Some(RequestUnion::CancelRequest(request))).await;
        self.answered(stream, usize::from(is_live == Some(true))).await
    }

    async fn send(&self, stream: u64, request: Option<RequestUnion>) {
        for side in &self.sides {
            side.streams.send(stream, request.clone()).await;
        }
    }

    /// Waits until `more` additional answers have arrived, and compares them.
    async fn answered(&mut self, stream: u64, more: usize) -> Outcome<()> {
        let wanted = self.answers.entry(stream).or_default();
        *wanted += more;
        let wanted = *wanted;
        let has_all = |side: &Side| {
            side.streams
                .inspect(stream, |received| received.answers.len() >= wanted)
                .unwrap_or_default()
        };
        let have_all = self.wait(has_all).await;
        let [etcd, ours] = [0, 1].map(|n| self.sides[n].streams.received(stream));
        let etcd = (etcd.answers, etcd.end);
        let ours = (ours.answers, ours.end);
        if etcd == ours { have_all } else { Err(difference(&etcd, &ours)) }
    }

    /// Creates and cancels watches on the sentinel: all earlier requests were then processed. If
    /// they begin at an old revision, all watches that began earlier have caught up.
    async fn visit(&mut self, streams: &[u64], from: Option<i64>) -> Outcome<()> {
        for stream in streams {
            let request = on_sentinel(VISITOR, from.unwrap_or_default());
            self.create(*stream, request).await?;
        }
        for stream in streams {
            if let Some(from) = from {
                self.wait(|side| side.has_event(*stream, VISITOR, from)).await?;
            }
            self.cancel(*stream, VISITOR).await?;
        }
        Ok(())
    }

    /// Waits until all watches have received all events, and compares these.
    pub(super) async fn settle(&mut self) -> Outcome<()> {
        let streams = self.sides[0].streams.numbers();
        if streams.is_empty() {
            return Ok(());
        }
        self.guarded += 1;
        let key = SENTINEL.into();
        let value = self.guarded.to_string().into();
        let put = pb::PutRequest { key, value, ..Default::default() };
        self.ask(&Call::new(Method::Put, &put)).await?;
        let revision = self.known.revision;
        if self.is_catching_up {
            self.visit(&streams, Some(revision)).await?;
            self.is_catching_up = false;
        }
        for stream in streams {
            let is_over = self.wait(|side| side.has_event(stream, GUARD, revision)).await;
            self.compare_received(stream).await?;
            is_over?;
        }
        Ok(())
    }

    async fn compare_received(&mut self, stream: u64) -> Outcome<()> {
        let both = async || {
            let [etcd, mut ours] = [0, 1].map(|n| self.received(n, stream));
            let late_max = self.unanswered.get(&stream).copied().unwrap_or_default();
            ours.0.forgive_late_progress(&etcd.0, late_max);
            [etcd, ours]
        };
        let [etcd, ours] = poll(both, |[etcd, ours]| etcd == ours).await;
        if etcd == ours { Ok(()) } else { Err(difference(&etcd, &ours)) }
    }

    fn received(
        &self,
        side: usize,
        stream: u64,
    ) -> (Received, BTreeMap<WatchName, WatchResponses>) {
        let received = self.sides[side].streams.received(stream);
        let is_flooded = self.sides[0].streams.inspect(stream, Received::is_flooded) == Some(true);
        normalize_received(received, |name| is_flooded || self.past.contains(&(stream, name)))
    }

    async fn ask_for_progress(&mut self, stream: u64) -> Outcome<()> {
        self.settle().await?;
        let told =
            |run: &Self| run.sides[0].streams.inspect(stream, |received| received.progress.len());
        let before = told(self);
        *self.unanswered.entry(stream).or_default() += 1;
        let request = pb::WatchProgressRequest {};
        self.send(stream, Some(RequestUnion::ProgressRequest(request))).await;
        self.visit(&[stream], None).await?;
        self.settle().await?;
        if told(self) > before {
            *self.unanswered.entry(stream).or_default() -= 1;
        }
        Ok(())
    }

    async fn ask_too_early(&mut self, request: pb::WatchCreateRequest) -> Outcome<()> {
        const STREAM: u64 = 0;
        self.sides.iter_mut().for_each(|side| side.open(STREAM));
        let wanted = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
        self.send(STREAM, Some(wanted)).await;
        self.create(STREAM, request).await?;
        self.create(STREAM, on_sentinel(GUARD, 0)).await?;
        self.settle().await?;
        self.close(STREAM);
        Ok(())
    }

    async fn wait(&self, is_enough: impl Fn(&Side) -> bool) -> Outcome<()> {
        match poll(async || self.sides.each_ref().map(&is_enough), |it| *it == [true; 2]).await {
            [true, true] => Ok(()),
            have_it => Err(format!("what must come does not: {have_it:?} of etcd, quorate")),
        }
    }
}

fn on_sentinel(watch_id: i64, start_revision: i64) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { key: SENTINEL.into(), watch_id, start_revision, ..Default::default() }
}
