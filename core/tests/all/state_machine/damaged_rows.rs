//! A member that meets a damaged row in the middle of a drain serves nothing in the rest of it.

use std::ops::ControlFlow;
use std::sync::Arc;

use quorate_core::error::StorageFault;
use quorate_core::storage::{StateRead, Table};

use super::*;

struct Unreadable;

impl StateRead for Unreadable {
    fn get(&self, _: Table, _: &[u8]) -> Result<Option<Bytes>, StorageFault> {
        Err(StorageFault::damage("a bad block"))
    }

    fn scan(
        &self,
        table: Table,
        from: &[u8],
        _: &[u8],
        _: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageFault> {
        self.get(table, from).map(drop)
    }
}

#[test]
fn failed_catch_up_ends_the_service_of_its_drain() {
    let mut state = Scripted::of_three();
    state.is_deaf = true;
    let put = pb::PutRequest { key: "a".into(), ..Default::default() };
    state.commit_request(|it| it.put = Some(put));
    state.feed(StateInput::FilesRewritten { snapshot: Arc::new(Unreadable) });
    let create = pb::WatchCreateRequest { key: "a".into(), start_revision: 2, ..<_>::default() };
    let stream = state.shell.watch(create);
    state.read();
    assert!(state.facts().is_fenced);
    assert_eq!(state.barriers, []);
    assert!(state.shell.outbox.frames.get(&stream).is_none_or(|it| it.is_empty()));
}
