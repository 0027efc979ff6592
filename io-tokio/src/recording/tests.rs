//! The recorder with a real folder and thread. `tests/acceptance/recording.rs` replays recordings.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use prost::Message as _;
use quorate_core::Memory;
use quorate_core::ids::Token;
use quorate_core::member::Config;
use quorate_core::recording::events::{Beginning, Event};
use quorate_core::recording::{Drain, Reason, Records};
use quorate_core::storage::{Rows, StateRead};

use super::queue::{Queue, Work};
use super::segments::Segments;
use super::*;
use crate::disk::memory_dir;

fn settings(folder: &Path) -> RecordingSettings {
    let folder = folder.join("recording");
    RecordingSettings { folder, bytes_max: RECORDING_BYTES_MIN, hashes_values: false }
}

fn recorder(settings: &RecordingSettings) -> Option<Recorder> {
    let snapshot: Arc<dyn StateRead> = Arc::new(Rows::default());
    Recorder::start(Some(settings), (&Config::default(), Time(5)), &snapshot)
}

/// The first record and all events of a segment.
fn read(settings: &RecordingSettings, segment: u64) -> (Beginning, Vec<Event>) {
    let path = settings.folder.join(format!("{segment:016}.inputs"));
    let mut records = Records::open(Bytes::from(fs::read(path).unwrap())).unwrap();
    let begin = Beginning::decode(records.next().unwrap().unwrap()).unwrap();
    let mut events = Vec::new();
    for record in records {
        let mut record = record.unwrap();
        while record.has_remaining() {
            events.push(Event::decode_length_delimited(&mut record).unwrap());
        }
    }
    (begin, events)
}

#[test]
fn events_are_written_in_order_with_their_times() {
    let dir = memory_dir();
    let settings = settings(dir.path());
    let mut recorder = recorder(&settings).unwrap();
    recorder.note_input(Time(7), &StateInput::Read { token: Token(1) });
    recorder.note(Time(10), Action::Timeout(()));
    recorder.note_input(Time(10), &StateInput::Memory(Memory::Short));
    recorder.note_drain();
    drop(recorder);
    let (begin, events) = read(&settings, 1);
    assert_eq!((begin.reason(), begin.now), (Reason::Started, 5));
    let event = |after, action| Event { after, action: Some(action) };
    assert_eq!(
        events,
        [
            event(2, Action::Read(1)),
            event(3, Action::Timeout(())),
            event(0, Action::Memory(Memory::Short as u32)),
            event(0, Action::Drain(Drain { outline: 0, applied: None })),
        ]
    );
    // The next run begins another segment.
    drop(self::recorder(&settings));
    assert_eq!(read(&settings, 2).0.reason(), Reason::Started);
}

#[test]
fn recording_is_private_and_has_one_writer() {
    let dir = memory_dir();
    let settings = settings(dir.path());
    let first = recorder(&settings);
    assert!(first.is_some() && recorder(&settings).is_none());
    drop(first);
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(&settings.folder), 0o700);
    let files: Vec<_> = fs::read_dir(&settings.folder).unwrap().map(|it| it.unwrap()).collect();
    assert!(files.len() >= 2);
    assert!(files.iter().all(|file| mode(&file.path()) == 0o600));
}

#[test]
fn a_full_queue_loses_events_and_says_so() {
    let queue = Queue::default();
    let action = Action::TokenUsed("x".repeat(1 << 20));
    let event = Event { after: 0, action: Some(action) };
    let added = (0..100).take_while(|_| queue.add_event(&event)).count();
    assert_eq!(added, 32);
    let (works, has_more) = queue.take();
    assert!(matches!(works[..], [Work::Events(_), Work::Gap]) && has_more);
    assert!(queue.add_event(&event));
    queue.end();
    assert!(!queue.take().1);
}

#[test]
fn the_oldest_segments_make_room_for_the_next() {
    let dir = memory_dir();
    let mut segments = Segments::open(dir.path(), 10_000).unwrap();
    let part = segments.part_bytes_max();
    for _ in 0..20 {
        let mut inputs = segments.begin().unwrap();
        fs::write(segments.checkpoint(), vec![0; part as usize]).unwrap();
        while inputs.bytes < part {
            inputs.add(&[0; 100]).unwrap();
        }
        let files = fs::read_dir(dir.path()).unwrap().map(|file| file.unwrap());
        let bytes: u64 = files.map(|file| file.metadata().unwrap().len()).sum();
        assert!(bytes <= 10_000, "{bytes} bytes");
    }
    let mut names: Vec<_> = fs::read_dir(dir.path())
        .unwrap()
        .map(|file| file.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    let [inputs, checkpoint] = ["inputs", "checkpoint"];
    let name = |number: u64, kind| format!("{number:016}.{kind}");
    let kept = [name(19, checkpoint), name(19, inputs), name(20, checkpoint), name(20, inputs)];
    assert_eq!(names, [&kept[..], &["lock".to_owned()]].concat());
}
