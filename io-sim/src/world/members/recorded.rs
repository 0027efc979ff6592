//! Records the inputs of each state as `quorate --record` does, and replays them at once on a
//! second state. Both must give the same outputs, and hashed records must reveal no value.
//!
//! A state is the core's state machine that applies entries. Outputs are compared by their
//! `Outline`, a running summary. A hashed record has hashes in place of the clients' values.

use std::sync::Arc;

use prost::Message as _;
use quorate_core::member::{Config, StateInput, StateOutput};
use quorate_core::recording::events::{Action, Event};
use quorate_core::recording::{
    ConfigRecord, Content, Outline, Records, Substitutes, hash_values, header, record_head,
};
use quorate_core::storage::StateRead;
use quorate_core::time::Time;
use quorate_core::{Machine, Request};
use xxhash_rust::xxh3::xxh3_64;

use crate::world::factory::Factory;
use crate::world::table;

/// The second state of a running member.
pub(crate) struct Replay<F: Factory> {
    state: F::State,
    /// The outputs of the member, and those of the replay.
    outlines: [Outline; 2],
    substitutes: Substitutes,
}

impl<F: Factory> Replay<F> {
    /// Opens the second state on the member's store. The configuration is encoded and decoded
    /// first, as in a real recording.
    pub(crate) fn open(
        factory: &F,
        config: &Config,
        store: table::Content,
        now: Time,
    ) -> Result<Self, String> {
        let record = ConfigRecord::from(config).encode_to_vec();
        let config = ConfigRecord::decode(&record[..]).map_err(|error| error.to_string())?.into();
        let state =
            factory.open_state(&config, Arc::new(store), now).map_err(|fault| fault.what)?;
        Ok(Self { state, outlines: Default::default(), substitutes: Substitutes::default() })
    }

    /// Encodes an input as a recording file, decodes it again, and feeds the result to the second
    /// state.
    pub(crate) fn handle(&mut self, now: Time, input: &StateInput) -> Result<(), String> {
        let Some(action) = Action::of(input) else {
            self.state.handle(now, input.clone());
            return Ok(());
        };
        let record = Event { after: 0, action: Some(action) }.encode_length_delimited_to_vec();
        self.check_hashed(&record, input)?;
        let file = [&header()[..], &record_head(&record), &record].concat();
        let store: Arc<dyn StateRead> = match input {
            StateInput::Stored { snapshot, .. } | StateInput::FilesRewritten { snapshot } => {
                Arc::clone(snapshot)
            }
            _ => Arc::new(table::Content::default()),
        };
        for record in Records::open(file.into()).map_err(|error| error.to_string())? {
            let record = record.map_err(|error| error.to_string())?;
            let event = Event::decode_length_delimited(record).map_err(|it| it.to_string())?;
            let read = event.action.map(|action| action.input(&store)).transpose();
            let input = read.map_err(|error| error.to_string())?.flatten();
            self.state.handle(now, input.ok_or("an input is missing")?);
        }
        Ok(())
    }

    fn check_hashed(&mut self, record: &[u8], input: &StateInput) -> Result<(), String> {
        let hashed = hash_values(record, Content::Events, &xxh3_64);
        let filled = self.substitutes.fill(&hashed).map_err(|error| error.to_string())?;
        if filled.len() != record.len() {
            return Err("a record has another length after its values were hashed".into());
        }
        match input {
            // A value of fewer than five bytes may appear in a hashed record by chance.
            StateInput::Request { request: Request::Put(put), .. }
                if put.value.len() >= 5
                    && hashed.windows(put.value.len()).any(|it| it == put.value) =>
            {
                Err("a hashed record has a value in clear".into())
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn handle_timeout(&mut self, now: Time) {
        self.state.handle_timeout(now);
    }

    /// Notes an output of the member.
    pub(crate) fn note(&mut self, output: &StateOutput) {
        self.outlines[0].push(output);
    }

    /// Takes the outputs of the replay, and compares them with the member's.
    pub(crate) fn compare(&mut self) -> Result<(), String> {
        while let Some(output) = self.state.poll_output() {
            self.outlines[1].push(&output);
        }
        let is_equal = self.outlines[0] == self.outlines[1];
        is_equal.then_some(()).ok_or_else(|| "its replay gives other outputs".into())
    }
}
