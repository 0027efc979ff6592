//! Load on watches: measures how long their creation takes, and the delay of events.

mod fan;
mod stream;
mod unsynced;

pub use fan::{EVENTS, Fan, MADE, PUTS, Watched};
pub use stream::{Watching, watch_of};
pub use unsynced::Unsynced;
