//! The part of the recorder on the state's thread: it turns what happens to the state into events.
//!
//! A *segment* is one part of a recording: a copy of the store (its *checkpoint*), and all events
//! after it. A *drain* is the moment at which all waiting outputs of the state have been taken.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use quorate_core::member::{Config, StateInput, StateOutput, ToReplica};
use quorate_core::recording::events::{Action, Beginning, Event};
use quorate_core::recording::{Applied, ConfigRecord, Drain, Outline, Reason};
use quorate_core::storage::StateRead;
use quorate_core::time::Time;
use tracing::{info, warn};

use super::RecordingSettings;
use super::queue::{Queue, Work};
use super::writer::Writer;
use crate::clock::now_ms;
use crate::version;

/// How long a member that stops waits until its last events are written.
const END_MAX: Duration = Duration::from_millis(500);

/// Records the events of one state.
pub(crate) struct Recorder {
    queue: Arc<Queue>,
    writer: Option<JoinHandle<()>>,
    config: ConfigRecord,
    hashes_values: bool,
    /// Time of the last event.
    now: Time,
    outline: Outline,
    /// The last entry applied since the last drain.
    applied: Option<Applied>,
    last_proposal: u64,
    /// The latest input of each kind for which only the latest one matters, such as the role. They
    /// are repeated at the beginning of the next segment.
    context: Vec<Action>,
    /// Number of the last batch for the store.
    sent: u64,
    /// The store's content, and the last batch in it.
    stored: (u64, Arc<dyn StateRead>),
    /// Set while the present segment has no checkpoint: the batch that the checkpoint must include.
    needs_checkpoint: Option<u64>,
    /// Whether events are missing since the last one that was recorded.
    has_gap: bool,
}

impl Recorder {
    /// Starts to record a state that was opened with this configuration, at this time, from this
    /// snapshot. Returns `None` if no recording is wanted, or if it is impossible: the member runs
    /// without it.
    pub(crate) fn start(
        settings: Option<&RecordingSettings>,
        (config, now): (&Config, Time),
        snapshot: &Arc<dyn StateRead>,
    ) -> Option<Self> {
        let settings = settings?;
        let folder = settings.folder.display();
        let queue = Arc::new(Queue::default());
        let started = Writer::start(settings, Arc::clone(&queue));
        let writer = match started {
            Ok(writer) => writer,
            Err(error) => {
                warn!(%folder, %error, "cannot record; this member runs without a recording");
                return None;
            }
        };
        let RecordingSettings { bytes_max, hashes_values, .. } = *settings;
        info!(%folder, bytes_max, hashes_values, "recording what enters the state");
        let mut this = Self {
            queue,
            writer: Some(writer),
            config: config.into(),
            hashes_values,
            now,
            outline: Outline::default(),
            applied: None,
            last_proposal: 0,
            context: Vec::new(),
            sent: 0,
            stored: (0, Arc::clone(snapshot)),
            needs_checkpoint: None,
            has_gap: false,
        };
        this.begin_segment(Reason::Started);
        Some(this)
    }

    /// Records an input, before the state handles it.
    pub(super) fn note_input(&mut self, now: Time, input: &StateInput) {
        match input {
            StateInput::Stored { number, snapshot } => {
                self.stored = (*number, Arc::clone(snapshot));
                self.copy_store();
            }
            StateInput::FilesRewritten { snapshot } => self.stored.1 = Arc::clone(snapshot),
            StateInput::Installed { snapshot } => {
                self.stored = (self.sent, Arc::clone(snapshot));
                self.now = self.now.max(now);
                self.begin_segment(Reason::Installed);
            }
            _ => {}
        }
        let Some(action) = Action::of(input) else { return };
        if matches!(
            action,
            Action::Role(_)
                | Action::Election(_)
                | Action::Followers(_)
                | Action::DbSize(_)
                | Action::Memory(_)
                | Action::EtcdMembers(_)
        ) {
            let kind = std::mem::discriminant(&action);
            self.context.retain(|earlier| std::mem::discriminant(earlier) != kind);
            self.context.push(action.clone());
        }
        self.note(now, action);
    }

    /// Records an event.
    pub(super) fn note(&mut self, now: Time, mut action: Action) {
        let after = now.0.saturating_sub(self.now.0);
        self.now = self.now.max(now);
        if self.has_gap {
            return;
        }
        if self.hashes_values {
            action.clear_digests();
        }
        self.has_gap = !self.queue.add_event(&Event { after, action: Some(action) });
    }

    /// Notes an output. Outputs are not recorded one by one, but summarized in the next drain.
    pub(super) fn note_output(&mut self, output: &StateOutput) {
        self.outline.push(output);
        match output {
            StateOutput::ToReplica(ToReplica::Applied { index, digest }) => {
                self.applied = Some(Applied { index: index.get(), digest: *digest });
            }
            StateOutput::ToReplica(ToReplica::Propose { id, .. }) => self.last_proposal = id.get(),
            StateOutput::Store(batch) => self.sent = batch.number,
            _ => {}
        }
    }

    /// Records that all outputs were taken. Segments begin only here or with an installed snapshot.
    pub(super) fn note_drain(&mut self) {
        let drain = Drain { outline: self.outline.get(), applied: self.applied.take() };
        self.note(self.now, Action::Drain(drain));
        if self.queue.take_need() {
            self.begin_segment(Reason::Continued);
        }
    }

    fn begin_segment(&mut self, reason: Reason) {
        let reason = if std::mem::take(&mut self.has_gap) { Reason::Gap } else { reason };
        let context = self.context.iter().cloned();
        let context = context.map(|action| Event { after: 0, action: Some(action) });
        self.queue.add(Work::Begin(Box::new(Beginning {
            config: self.config.clone(),
            now: self.now.0,
            unix_ms: now_ms(),
            reason: reason.into(),
            release: version::QUORATE.to_owned(),
            context: context.collect(),
            last_proposal: self.last_proposal,
            has_hashed_values: self.hashes_values,
        })));
        self.needs_checkpoint = Some(self.sent);
        self.copy_store();
    }

    /// Has the store copied, once it contains all that was applied before the segment began.
    fn copy_store(&mut self) {
        let (stored, snapshot) = &self.stored;
        if self.needs_checkpoint.take_if(|needed| *needed <= *stored).is_some() {
            self.queue.add(Work::Copy(Arc::clone(snapshot)));
        }
    }
}

impl Drop for Recorder {
    /// Waits for the last events, but not for a disk that hangs.
    fn drop(&mut self) {
        self.queue.end();
        let Some(writer) = self.writer.take() else { return };
        writer.thread().unpark();
        let deadline = Instant::now() + END_MAX;
        while !writer.is_finished() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}
