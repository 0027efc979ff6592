//! What members learn about their machines: the size of the store, free space, and free memory.
//!
//! A real server measures these. Here they follow from the store's content and from the injected
//! faults. `node` is the index of a machine, and `rest` is the duration of a fault in nanoseconds.

use std::sync::Arc;

use quorate_core::disk_budget::Work;
use quorate_core::input::Memory;
use quorate_core::member::StateInput;
use quorate_core::time::Time;

use crate::world::driver::{Event, FaultEnd, Phase, World};
use crate::world::factory::Factory;
use crate::world::observe::{Observer, Verdict};
use crate::world::plan::Fault;
use crate::world::plan::numbers::MemoryLeft;
use crate::world::queue::Class;
use crate::world::rng::{Purpose, Rng};

impl<F: Factory, O: Observer> World<F, O> {
    /// Applies a fault to a running member. Returns false if the member is down, or if the fault is
    /// of another kind.
    pub(crate) fn change_conditions(&mut self, node: usize, fault: Fault) -> bool {
        if !self.nodes[node].is_up() {
            return false;
        }
        match fault {
            Fault::FillDisk { rest, .. } => {
                self.nodes[node].space.fill(rest);
                self.report_size(node);
                self.end_after(node, rest, FaultEnd::FullDisk);
            }
            Fault::Starve { level, rest, .. } => {
                let memory = match MemoryLeft::of(level) {
                    MemoryLeft::Little => Memory::Short,
                    MemoryLeft::None => Memory::Out,
                };
                self.give_state(node, StateInput::Memory(memory));
                self.end_after(node, rest, FaultEnd::LowMemory);
            }
            Fault::RewriteFiles { .. } => _ = self.defragment(node, Work::RequestedDefragmentation),
            _ => return false,
        }
        true
    }

    pub(crate) fn end_after(&mut self, node: usize, rest: u64, ending: FaultEnd) {
        let at = self.now().saturating_add(rest);
        let boot = self.nodes[node].boot;
        self.queue.push(at, Class::Fault, Event::Ends(node, boot, ending));
    }

    /// The member's disk has space again.
    pub(crate) fn give_space_back(&mut self, node: usize) {
        self.nodes[node].space.clear();
        self.report_size(node);
    }

    /// Whether other programs compete for disk space. They do from the first `fill-disk` fault
    /// until the faults end.
    fn is_space_contended(&self) -> bool {
        self.phase == Phase::Faults && self.fired.contains_key("fill-disk")
    }

    /// Simulates the disk writes of `work` on a store of size `bytes`. Returns false if the
    /// member's disk budget refuses them.
    pub(crate) fn write_work(&mut self, node: usize, work: Work, bytes: u64) -> bool {
        let now = self.now();
        // A separate stream of random numbers, so that these draws do not affect the rest of the
        // run.
        let rng_stream = now << 8 | (node as u64) << 4 | work as u64;
        let others =
            self.is_space_contended().then(|| Rng::new(self.plan.seed, Purpose::Disk, rng_stream));
        let written = self.nodes[node].space.write(Time(now), work, bytes, others);
        if written == Ok(false) {
            self.note(Some(node), || format!("no space for {work:?}"));
        }
        self.passes_space_check(node, written)
    }

    /// Returns whether work was completed, and reports the violation that an error describes.
    fn passes_space_check(&mut self, node: usize, outcome: Result<bool, String>) -> bool {
        outcome.unwrap_or_else(|what| {
            let what = format!("member {}: {what}", self.nodes[node].id());
            self.object(Verdict::Correctness, "space", what);
            false
        })
    }

    /// Rewrites segments, and then the other tables. Returns whether all copies have fitted.
    fn defragment(&mut self, node: usize, work: Work) -> bool {
        let snapshot = self.nodes[node].disk.store.snapshot();
        let mut segments = std::mem::take(&mut self.nodes[node].segments);
        segments.measure(&snapshot);
        let is_complete = work == Work::RequestedDefragmentation;
        let rewritten = segments.defragment(is_complete, |live| self.write_work(node, work, live));
        let other_tables = snapshot.bytes() - segments.live();
        let garbage = segments.garbage();
        self.nodes[node].segments = segments;
        let fits =
            self.passes_space_check(node, rewritten) && self.write_work(node, work, other_tables);
        if fits {
            self.nodes[node].files_bytes = snapshot.bytes() + garbage;
            self.give_state(node, StateInput::FilesRewritten { snapshot: Arc::new(snapshot) });
            self.report_size(node);
        }
        fits
    }

    /// Does the work that a running member begins by itself, while space matters.
    pub(crate) fn do_background_work(&mut self, node: usize) {
        if !self.is_space_contended() || !self.nodes[node].is_up() {
            return;
        }
        let now = Time(self.now());
        let member = &mut self.nodes[node];
        let snapshot = member.disk.store.snapshot();
        member.segments.measure(&snapshot);
        let in_use = snapshot.bytes();
        if member.space.begins_defragmentation(now, member.files_bytes, in_use) {
            let is_complete = self.defragment(node, Work::AutomaticDefragmentation);
            self.nodes[node].space.end_defragmentation(now, is_complete);
        }
        // Nothing in the core depends on these files.
        for work in [Work::StoreMerge, Work::Diagnostics, Work::LogLines] {
            self.write_work(node, work, in_use);
        }
        self.write_work(node, Work::KeepingDiagnostics, 0);
    }

    /// Tells a running member the size of its store. Files shrink only when they are rewritten.
    pub(crate) fn report_size(&mut self, node: usize) {
        let member = &mut self.nodes[node];
        if !member.is_up() {
            return;
        }
        let in_use = member.disk.store.snapshot().bytes();
        member.files_bytes = member.files_bytes.max(in_use);
        let allocated = member.files_bytes;
        let is_disk_low = member.space.is_low();
        if is_disk_low != member.space.is_filled() {
            let what = format!("member {} finds its disk low: {is_disk_low}, wrongly", member.id());
            self.object(Verdict::Correctness, "space", what);
        }
        self.give_state(node, StateInput::DbSize { allocated, in_use, is_disk_low });
    }

    /// Faults are over: there is space and memory again.
    pub(crate) fn restore_conditions(&mut self, node: usize) {
        if self.nodes[node].space.clear() {
            self.report_size(node);
        }
        if self.fired.contains_key("starve") && self.nodes[node].is_up() {
            self.give_state(node, StateInput::Memory(Memory::Enough));
        }
    }
}
