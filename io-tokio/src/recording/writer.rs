//! The recorder's thread: writes the queue's content to the files. A *segment* is one part of a
//! recording: a copy of the store, and all inputs after it. A *gap* means that events were lost.

use std::io;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use prost::Message as _;
use quorate_core::recording::Reason;
use quorate_core::recording::events::Beginning;
use quorate_core::storage::StateRead;
use tracing::warn;

use super::RecordingSettings;
use super::checkpoint::{CopyTask, StoreCopy};
use super::hasher::ValueHasher;
use super::queue::{Queue, Work};
use super::segments::{RecordFile, Segments};

/// How often the queue is written out. A killed member loses the events of at most this time.
const INTERVAL: Duration = Duration::from_millis(100);
/// Pause after a gap, before a new segment: each costs a copy of the store.
const GAP_PAUSE: Duration = Duration::from_secs(60);

pub(super) struct Writer {
    segments: Segments,
    queue: Arc<Queue>,
    hasher: Option<ValueHasher>,
    /// The present segment's inputs; `None` after a gap.
    inputs: Option<RecordFile>,
    copying: Option<CopyTask>,
    /// Whether a new segment was asked for, because the present one is full.
    has_asked: bool,
    /// Whether `run` has been called before. It is called again after a panic, which loses events.
    has_run: bool,
    /// When to ask for a new segment after a gap.
    resume_at: Option<Instant>,
}

impl Writer {
    /// Starts the thread, which ends with the queue.
    pub(super) fn start(
        settings: &RecordingSettings,
        queue: Arc<Queue>,
    ) -> io::Result<JoinHandle<()>> {
        let segments = Segments::open(&settings.folder, settings.bytes_max)?;
        if settings.hashes_values {
            segments.remove_clear_values()?;
        }
        let mut writer = Self {
            segments,
            queue,
            hasher: settings.hashes_values.then(ValueHasher::default),
            inputs: None,
            copying: None,
            has_asked: false,
            has_run: false,
            resume_at: None,
        };
        crate::background::start_loop("recorder", move || writer.run())
    }

    fn run(&mut self) {
        if std::mem::replace(&mut self.has_run, true) {
            self.leave_gap("the recorder has panicked");
        }
        loop {
            crate::test_points::pass("recorder-take");
            let (works, has_more) = self.queue.take();
            for work in works {
                if let Err(error) = self.execute(work) {
                    self.leave_gap(&error.to_string());
                }
            }
            crate::test_points::pass("recorder-written");
            if !has_more {
                break;
            }
            // After a failure, the next iteration tries again.
            if self.segments.give_space_back().unwrap_or(false) && self.inputs.is_some() {
                self.copying = None;
                self.leave_gap("the member needs the disk space");
            }
            self.ask_for_segment();
            thread::park_timeout(INTERVAL);
        }
        if let Some(copying) = self.copying.take() {
            copying.finish();
        }
    }

    /// Asks for a new segment if the present one is full, or if the pause after a gap is over.
    fn ask_for_segment(&mut self) {
        let bytes_max = self.segments.part_bytes_max();
        let is_full = self.inputs.as_ref().is_some_and(|inputs| inputs.bytes >= bytes_max);
        let is_over = self.resume_at.take_if(|at| *at <= Instant::now()).is_some();
        if is_over || (is_full && !self.has_asked) {
            self.has_asked = is_full;
            self.queue.ask_for_segment();
        }
    }

    fn execute(&mut self, work: Work) -> io::Result<()> {
        match work {
            Work::Begin(beginning) => self.begin(*beginning),
            Work::Copy(snapshot) => self.copy(snapshot),
            Work::Events(events) => {
                let written = self.write(&events);
                self.queue.give_back(events);
                written
            }
            Work::Gap => {
                self.leave_gap("the disk or this machine is too slow");
                Ok(())
            }
        }
    }

    fn write(&mut self, events: &[u8]) -> io::Result<()> {
        match (&mut self.inputs, &self.hasher) {
            (Some(inputs), Some(hasher)) => inputs.add(&hasher.events(events)),
            (Some(inputs), None) => inputs.add(events),
            (None, _) => Ok(()),
        }
    }

    fn begin(&mut self, mut beginning: Beginning) -> io::Result<()> {
        // This cancels the previous segment's copy of the store if it is still running.
        self.copying = None;
        if self.inputs.take().is_none() && beginning.reason() != Reason::Started {
            beginning.set_reason(Reason::Gap);
        }
        let mut inputs = self.segments.begin()?;
        inputs.add(&beginning.encode_to_vec())?;
        self.inputs = Some(inputs);
        self.has_asked = false;
        self.resume_at = None;
        Ok(())
    }

    fn copy(&mut self, snapshot: Arc<dyn StateRead>) -> io::Result<()> {
        if self.inputs.is_some() {
            let path = self.segments.checkpoint();
            let bytes_max = self.segments.part_bytes_max();
            let hasher = self.hasher.clone();
            self.copying = Some(StoreCopy { snapshot, path, bytes_max, hasher }.start()?);
        }
        Ok(())
    }

    /// Ends the segment, because events are missing from here on.
    fn leave_gap(&mut self, why: &str) {
        if self.inputs.take().is_some() || self.resume_at.is_none() {
            warn!(why, pause = ?GAP_PAUSE, "the recording has a gap; it goes on after a pause");
        }
        self.resume_at = Some(Instant::now() + GAP_PAUSE);
    }
}
