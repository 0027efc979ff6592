//! A member of a cluster of etcd members, which applies their entries, and its store.

use std::fmt::Write as _;
use std::ops::ControlFlow;
use std::sync::Arc;

use quorate_core::ids::MemberId;
use quorate_core::storage::{Entry, Rows, StateRead, Table};
use quorate_core::time::{Duration, Time};
use quorate_core::{Config, Machine, State, StateInput, StateOutput, View};

/// Time for all slices of a compaction, in steps of three milliseconds.
const STEPS: u32 = 500;

/// A follower that applies recorded entries of etcd.
pub(crate) struct Follower {
    state: State,
    pub(crate) rows: Rows,
    now: Time,
    view: Option<View>,
}

impl Follower {
    pub(crate) fn new() -> Self {
        let (rows, now) = (Rows::default(), Time(0));
        let config =
            Config { etcd_members: vec![MemberId(1)], log_is_from_etcd: true, ..Config::default() };
        let state = State::open(&config, Arc::new(rows.clone()), now).expect("an empty store");
        Self { state, rows, now, view: None }
    }

    /// Applies an entry, or returns why the member halts instead.
    pub(crate) fn apply(&mut self, entry: Entry) -> Result<(), String> {
        self.state.handle(self.now, StateInput::Committed { entries: vec![entry] });
        self.drain()
    }

    /// Waits until compactions are finished.
    pub(crate) fn wait(&mut self) {
        for _ in 0..STEPS {
            self.now += Duration::from_millis(3);
            self.state.handle_timeout(self.now);
            self.drain().expect("nothing that halts");
        }
    }

    /// The newest view.
    pub(crate) fn view(&self) -> &View {
        self.view.as_ref().expect("an applied entry")
    }

    fn drain(&mut self) -> Result<(), String> {
        while let Some(output) = self.state.poll_output() {
            match output {
                StateOutput::Store(batch) => {
                    self.rows.write(&batch.writes);
                    let (number, snapshot) = (batch.number, Arc::new(self.rows.clone()));
                    self.state.handle(self.now, StateInput::Stored { number, snapshot });
                }
                StateOutput::Publish(view) => self.view = Some(view),
                StateOutput::Halt(fault) => return Err(fault.what),
                _ => {}
            }
        }
        Ok(())
    }
}

/// All rows of the tables that entries change, one per line: equal for equal states.
pub(crate) fn listing(store: &dyn StateRead) -> String {
    let mut all = String::new();
    for table in Table::OF_ETCD.into_iter().filter(|table| *table != Table::Meta) {
        let mut list = |key: &[u8], value: &[u8]| {
            let (name, key, value) = (table.name(), key.escape_ascii(), value.escape_ascii());
            writeln!(all, "{name} {key} {value}").expect("a string takes everything");
        };
        let listed = store.scan(table, &[], &[], &mut |key, value| {
            list(key, value);
            ControlFlow::Continue(())
        });
        listed.expect("a store that reads");
    }
    all
}
