//! The items of release 0.1.0 that name the core's released types, on top of the current ones.
#![allow(deprecated, missing_docs)]

mod build;
#[cfg(madsim)]
mod on_madsim;
mod recording;
mod toy;

use quorate_core::ids::MemberId;
use quorate_core::{Config, member};

pub use build::Build;
#[cfg(madsim)]
pub use on_madsim::Options;
pub use recording::{Listener, Start};
pub use toy::{Toy, ToyReplica, ToyState};

use crate::world::Plan;
use crate::world::member_config::config_of;
use crate::world::observe::Observation;

pub(crate) type Note = quorate_core::output::Note;

/// The released form of a note, if it has one.
pub(crate) fn noted(member: MemberId, note: &member::Note) -> Option<Observation> {
    Some(Observation::Noted { member, note: note.clone().try_into().ok()? })
}

#[deprecated(note = "use `config_of`")]
pub fn new_config(plan: &Plan, number: usize) -> Config {
    Config::from(&config_of(plan, number))
}
