//! A bucket with any objects under any names, and everything that reads it.
//!
//! A checksum would stop nearly every input at the envelope, so bodies also enter behind it.

use bytes::Bytes;
use prost::Message as _;
use quorate_core::backup::{
    Body, Bucket, Catalog, Change, Fault, History, Kind as NameKind, Name, Row, Target, Timeline,
};
use quorate_core::schema::{RevisionKey, RowKey, record};
use quorate_core::storage::Table;
use quorate_io_sim::world::bucket::Objects;
use quorate_io_tokio::backup::{Key, open, seal};

use crate::records::{self, Record};

/// The kind of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// A path, a newline, and a body.
    Named,
    /// The body of a segment, under the name that fits it.
    Segment,
    /// Bytes in the place of a sealed object.
    Sealed,
    /// A body is sealed, and one byte changed. Its first two bytes choose where and how.
    Altered,
}

const KINDS: [Kind; 4] = [Kind::Named, Kind::Segment, Kind::Sealed, Kind::Altered];

/// Runs one input.
///
/// # Panics
/// If an altered object opens, or a restore ends elsewhere than it was asked to.
pub fn run(input: &[u8]) {
    let objects = Objects::default();
    let bucket = objects.reader();
    let key = Key::derive(&[1; 32]).expect("it is long enough");
    for Record { kind, body } in records::read(input) {
        let keys = [None, Some(&key)];
        let named = match KINDS[usize::from(kind) % KINDS.len()] {
            Kind::Named => named(&body),
            Kind::Segment => {
                Body::decode(&body[..]).ok().and_then(|it| Some((name_of(&it)?, &body[..])))
            }
            Kind::Sealed => {
                keys.into_iter().for_each(|key| drop(open("a", body.clone().into(), key)));
                None
            }
            Kind::Altered => {
                keys.into_iter().for_each(|key| check_seal(&body, key));
                None
            }
        };
        if let Some((name, body)) = named {
            bucket.put(&name, body).expect("memory takes it");
        }
    }
    let listed = bucket.list(Some(Timeline::default())).expect("memory can be read");
    let catalog = Catalog::load(&bucket, listed).expect("damage is no failure");
    for point in catalog.spans.iter().flat_map(|span| [span.first(), span.last()]).take(8) {
        for target in
            [Target::Newest, Target::Revision(point.revision), Target::Time(point.time_ms)]
        {
            for history in [History::Kept, History::Compacted] {
                let restored = restore(&bucket, &catalog, target, history);
                assert!(!matches!(restored, Err(Fault::Unavailable(_))));
            }
        }
    }
}

fn named(record: &[u8]) -> Option<(Name, &[u8])> {
    let (path, body) = record.split_at(record.iter().position(|byte| *byte == b'\n')?);
    Some((Name::parse(str::from_utf8(path).ok()?)?, &body[1..]))
}

/// Returns the name that fits a segment, and checks that its text parses to it again.
fn name_of(segment: &Body) -> Option<Name> {
    let kind = NameKind::Segment { after: segment.changes.first()?.after() };
    let name = Name { timeline: Timeline::default(), last: segment.changes.last()?.point(), kind };
    Name::parse(&name.to_string()).inspect(|parsed| assert_eq!(*parsed, name))
}

fn check_seal(body: &[u8], key: Option<&Key>) {
    let [at, bits, ..] = *body else { return };
    let mut object = seal("a", body, key);
    assert_eq!(open("a", object.clone().into(), key).as_deref(), Ok(body));
    let at = usize::from(at) % object.len();
    object[at] ^= bits.max(1);
    assert!(open("a", object.into(), key).is_err());
}

fn restore(
    bucket: &impl Bucket,
    catalog: &Catalog,
    target: Target,
    history: History,
) -> Result<(), Fault> {
    let Some(route) = catalog.route(target) else { return Ok(()) };
    let mut at = route.base.point.position;
    route.changes(bucket, &mut |_, change| {
        assert_eq!(std::mem::replace(&mut at, change.point().position), change.after());
    })?;
    let restore = route.restore(bucket, history)?;
    assert!(restore.point.position == at && target.admits(restore.point));
    for (source, bytes) in bucket.get(restore.sources()).enumerate() {
        restore.records(source, bytes?)?;
    }
    Ok(())
}

/// A base, segments that overlap, and envelopes.
pub(crate) fn seeds() -> Vec<Vec<Record>> {
    let change = |index: u64| {
        let revision = index.cast_signed();
        let is_tombstone = index.is_multiple_of(3);
        let key = RowKey { at: RevisionKey::first_of(revision), is_tombstone }.encode();
        let value = Some(record::encode_tombstone(Bytes::from_static(b"k")));
        let lease = Row { table: Table::Lease as u32, key: "l".into(), value: None };
        let rows = vec![Row { table: Table::Key as u32, key, value }, lease];
        let digest_before = index - 1;
        let digest = index;
        let user = "u".into();
        Change { index, digest_before, digest, revision, time_ms: index, user, rows }
    };
    let segment = |indexes: std::ops::RangeInclusive<u64>| {
        let body = Body { changes: indexes.map(change).collect(), rows: Vec::new() };
        Record::new(Kind::Segment as u8, body.encode_to_vec())
    };
    let part = |index, number, is_last| {
        let kind = NameKind::Part { attempt: 0, follows_gap: false, number, is_last };
        let name = Name { timeline: Timeline::default(), last: change(index).point(), kind };
        let body = Body { changes: Vec::new(), rows: change(index).rows }.encode_to_vec();
        Record::new(Kind::Named as u8, [format!("{name}\n").into_bytes(), body].concat())
    };
    vec![
        vec![part(1, 0, true), segment(2..=4), segment(3..=6), part(5, 0, true)],
        vec![part(1, 0, false), part(1, 1, true), segment(2..=2), segment(5..=6), part(5, 0, true)],
        vec![Record::new(Kind::Sealed as u8, seal("a", &[0; 99], None))],
        vec![Record::new(Kind::Altered as u8, [9; 99])],
    ]
}
