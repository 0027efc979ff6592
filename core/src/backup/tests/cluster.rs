//! Leaders whose jobs run at once, against a bucket in memory. Each entry writes its revision.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cell::{Cell, RefCell};

use bytes::Bytes;

use crate::backup::{
    Backup, Bodies, Bucket, BucketRead, Catalog, Change, Fault, Folder, HeartbeatName, History,
    Input, Inventory, Leadership, Listed, Name, NotFound, Notice, Object, Origin, Output, Row,
    SEGMENT_BYTES, Settings, Timeline, Wanted,
};
use crate::machine::Machine as _;
use crate::member::Facts;
use crate::mvcc::Mvcc;
use crate::rng::mix;
use crate::schema::{DIGEST, meta};
use crate::storage::{Rows, Table};
use crate::time::{Duration, Time};
use crate::view::View;

/// The time of day when a test begins.
pub(super) const START_MS: u64 = 1_800_000_000_000;
const VALUE: &str = "value";

/// A bucket with its clock.
#[derive(Default)]
pub(super) struct Memory {
    pub(super) objects: RefCell<BTreeMap<Name, (Object, Bytes)>>,
    pub(super) heartbeats: RefCell<BTreeMap<HeartbeatName, (u64, Bytes)>>,
    /// The writes of each heartbeat, and their limit.
    pub(super) versions: RefCell<BTreeMap<HeartbeatName, u32>>,
    pub(super) versions_max: Cell<Option<u32>>,
    pub(super) keeps_heartbeats: Cell<bool>,
    passed_ms: Cell<u64>,
    /// It takes nothing while it has so many objects.
    pub(super) quota: Cell<Option<usize>>,
}

impl Memory {
    pub(super) fn now_ms(&self) -> u64 {
        START_MS + self.passed_ms.get()
    }

    /// Runs these leaders for some seconds, in each of which they write if `is_busy`.
    pub(super) fn run(&self, leaders: &mut [&mut Leader], seconds: u64, is_busy: bool) {
        for _ in 0..seconds {
            leaders.iter_mut().filter(|_| is_busy).for_each(|leader| leader.write(self));
            for ms in [750, 250] {
                self.passed_ms.set(self.passed_ms.get() + ms);
                leaders.iter_mut().for_each(|leader| leader.work(self));
            }
        }
    }

    pub(super) fn names(&self) -> Vec<Name> {
        self.objects.borrow().keys().copied().collect()
    }

    /// The last entries of its bases.
    pub(super) fn bases(&self) -> Vec<u64> {
        self.names().iter().filter(|name| name.after().is_none()).map(Name::index).collect()
    }

    pub(super) fn damage(&self, name: &Name) {
        self.objects.borrow_mut().get_mut(name).unwrap().1 = Bytes::from_static(&[0xff]);
    }

    pub(super) fn inventory(&self) -> Inventory {
        Inventory::load(self).unwrap()
    }

    /// The revision that a restore of timeline 1 has, and the warning with it.
    pub(super) fn restore(&self, wanted: Wanted) -> Result<(i64, Option<u64>), NotFound> {
        let contents = &self.inventory().timelines[&timeline(1)];
        let catalog = Catalog::load_without(self, contents.objects.clone(), &[])?;
        let found = contents.find(self, &catalog, wanted)?;
        let restore = found.route.restore(self, History::Kept)?;
        let value = meta::load_number(&restore.rows, VALUE).unwrap();
        assert_eq!(value, Some(restore.point.revision.unsigned_abs()));
        Ok((restore.point.revision, found.known_until_ms))
    }

    fn check_room(&self) -> Result<(), Fault> {
        let is_full = self.quota.get().is_some_and(|quota| self.objects.borrow().len() >= quota);
        if is_full { Err(Fault::Unavailable("it is full".into())) } else { Ok(()) }
    }
}

impl BucketRead for Memory {
    fn get(&self, names: Vec<Name>) -> Bodies {
        let get = |name| {
            let body = self.objects.borrow().get(&name).map(|(_, body)| body.clone());
            body.ok_or_else(|| Fault::Damaged(name, "it is missing".into()))
        };
        Box::new(names.into_iter().map(get).collect::<Vec<_>>().into_iter())
    }
}

impl Bucket for Memory {
    fn list(&self, _: Option<Timeline>) -> Result<Vec<Object>, Fault> {
        Ok(self.objects.borrow().values().map(|(object, _)| *object).collect())
    }

    fn put(&self, name: &Name, body: &[u8]) -> Result<u64, Fault> {
        self.check_room()?;
        let object = Object { name: *name, bytes: body.len() as u64, stored_ms: self.now_ms() };
        self.objects.borrow_mut().insert(*name, (object, Bytes::copy_from_slice(body)));
        Ok(object.bytes)
    }

    fn delete(&self, names: &[Name]) -> Result<(), Fault> {
        names.iter().for_each(|name| drop(self.objects.borrow_mut().remove(name)));
        Ok(())
    }

    fn visit(&self, folder: Folder, visit: &mut dyn FnMut(Listed<'_>)) -> Result<(), Fault> {
        let (heartbeats, objects) = (self.heartbeats.borrow(), self.objects.borrow());
        let heartbeats = heartbeats.iter().map(|(name, (ms, _))| Listed::Heartbeat(*name, *ms));
        let count = if let Folder::Heartbeats(_) = folder { 0 } else { usize::MAX };
        let objects = objects.values().take(count).map(|(object, _)| Listed::Object(*object));
        heartbeats.chain(objects).filter(|listed| folder.has(listed)).for_each(visit);
        Ok(())
    }

    fn get_heartbeat(&self, name: &HeartbeatName) -> Result<Option<Bytes>, Fault> {
        Ok(self.heartbeats.borrow().get(name).map(|(_, body)| body.clone()))
    }

    fn put_heartbeat(&self, name: &HeartbeatName, body: &[u8]) -> Result<(), Fault> {
        self.check_room()?;
        let mut versions = self.versions.borrow_mut();
        let count = versions.entry(*name).or_default();
        if Some(*count) == self.versions_max.get() {
            return Err(Fault::Unavailable("it has too many versions".into()));
        }
        *count += 1;
        self.heartbeats.borrow_mut().insert(*name, (self.now_ms(), Bytes::copy_from_slice(body)));
        Ok(())
    }

    fn delete_heartbeats(&self, names: &[HeartbeatName]) -> Result<(), Fault> {
        if self.keeps_heartbeats.get() {
            return Err(Fault::Unavailable("it is locked".into()));
        }
        self.heartbeats.borrow_mut().retain(|name, _| !names.contains(name));
        Ok(())
    }
}

pub(super) const fn timeline(id: u64) -> Timeline {
    Timeline { id, key: 0 }
}

pub(super) const fn settings(retention_seconds: u64) -> Settings {
    let retention = Duration::from_secs(retention_seconds);
    Settings { key: 0, retention, segment_bytes: SEGMENT_BYTES, seed: 0 }
}

/// A member that leads from its next entry on.
pub(super) struct Leader {
    pub(super) machine: Backup,
    backlog: Memory,
    pub(super) leads: Leadership,
    pub(super) index: u64,
    pub(super) revision: i64,
    /// The error of its time of day.
    pub(super) skew_ms: i64,
    pub(super) notices: Vec<Notice>,
}

impl Leader {
    /// The first leader of timeline 1, whose revisions equal its indexes.
    pub(super) fn first(settings: Settings) -> Self {
        let leads =
            Leadership { timeline: 1, term: 2, term_before: 1, since: 1, ..Leadership::default() };
        let machine = Backup::new(settings);
        let backlog = Memory::default();
        Self { machine, backlog, leads, index: 0, revision: 0, skew_ms: 0, notices: Vec::new() }
    }

    /// The leader of the next term, which has its entries.
    pub(super) fn next(&self, settings: Settings) -> Self {
        let mut leads = self.leads;
        (leads.term, leads.term_before, leads.since) = (leads.term + 1, leads.term, self.index + 1);
        let first = Self::first(Settings { seed: leads.term, ..settings });
        Self { leads, index: self.index, revision: self.revision, ..first }
    }

    /// The first leader of another timeline.
    pub(super) fn branch(id: u64, origin: Origin) -> Self {
        let mut this = Self { revision: origin.first_revision, ..Self::first(settings(3_600)) };
        this.leads.timeline = id;
        this.leads.origin = origin;
        this
    }

    fn tell_time(&mut self, bucket: &Memory) -> (Time, u64) {
        let now = Time::ZERO + Duration::from_millis(bucket.passed_ms.get());
        let now_ms = bucket.now_ms().saturating_add_signed(self.skew_ms);
        self.machine.set_time_of_day(now, now_ms);
        (now, now_ms)
    }

    fn row(name: &'static str, number: u64) -> Row {
        Row {
            table: Table::Meta as u32,
            key: name.into(),
            value: Some(meta::encode_number(number)),
        }
    }

    fn write(&mut self, bucket: &Memory) {
        self.apply(bucket, Some(self.leads));
    }

    /// Applies an entry, as the leader or as a follower.
    pub(super) fn apply(&mut self, bucket: &Memory, leads: Option<Leadership>) {
        let (now, time_ms) = self.tell_time(bucket);
        self.index += 1;
        self.revision += 1;
        let index = self.index;
        let revision = self.revision;
        let rows = [Self::row(VALUE, revision.unsigned_abs())].into();
        let change = Change { index, revision, time_ms, rows, ..Change::default() };
        self.machine.handle_news(now, [change].into(), leads);
    }

    fn view(&self) -> View {
        // With this digest, the position in term 0 has the digest 0, as all changes have.
        let numbers = [
            (VALUE, self.revision.unsigned_abs()),
            (meta::CONSISTENT_INDEX, self.index),
            (DIGEST, mix(0)),
        ];
        let row = |(name, number)| ((Table::Meta, Bytes::from(name)), meta::encode_number(number));
        let rows = Rows(numbers.map(row).into());
        View::of(Mvcc::open(Arc::new(rows)).unwrap().view(), Facts::default())
    }

    fn work(&mut self, bucket: &Memory) {
        let (now, now_ms) = self.tell_time(bucket);
        self.machine.handle_timeout(now);
        while let Some(output) = self.machine.poll_output() {
            let input = match output {
                Output::Job(job) => Input::Done(job.run(bucket, &self.backlog, now_ms)),
                Output::TakeSnapshot => Input::Snapshot(self.view()),
                Output::Event(_) => continue,
            };
            self.machine.handle(now, input);
        }
        self.notices.extend(core::iter::from_fn(|| self.machine.poll_notice()));
        self.machine.check_invariants();
    }
}
