//! A member's two state machines, and all that enters and leaves them.
//!
//! `Replica` runs consensus, and `State` applies the committed entries. A *shell* is the program
//! that drives both and does their I/O. A *view* is an immutable snapshot of the state, for reads.
//!
//! # Duties of a shell
//!
//! A shell gives a state machine any number of inputs, and then takes all its outputs, which is
//! called a drain. It executes them in their order, and keeps these rules:
//!
//! 1. It publishes the view of a drain before the answers of that drain reach clients, and before
//!    its messages reach the replica. The answers and the messages may precede
//!    [`StateOutput::Publish`] among the outputs.
//! 2. It keeps the order of the store's reports, of which [`StateInput::Installed`] is one. No
//!    `Stored`, `Synced` or `FilesRewritten` may be about a store that a snapshot has replaced.
//! 3. It reports the newest batch that the store has. [`StateInput::Stored`] and
//!    [`StateInput::Synced`] may skip numbers, and `Synced` may come without a request.
//! 4. It lets no input overtake [`StateInput::EtcdMembers`].
//!
//! [`in_memory::Shell`](crate::in_memory::Shell) is a short example.
//!
//! # Later releases
//!
//! Every type here can grow without breaking a shell:
//!
//! - Start a [`Config`] from its default, and set fields.
//! - Forward [`ToState`] and [`ToReplica`] to the other state machine, in order, without looking
//!   inside.
//! - Ignore an output that you do not know. A later release emits one that must be executed only if
//!   a new setting asks for it.

mod apply_rules;
mod config;
mod etcd_gate;
mod facts;
mod input;
mod kind;
mod limits;
mod note;
mod output;
mod pinned;
mod relay;
mod roster;
mod unfit;

pub use apply_rules::ApplyRules;
pub use config::Config;
pub use etcd_gate::EtcdGate;
pub use facts::{Call, Facts};
pub use input::{ReplicaInput, StateInput};
pub use kind::MemberKind;
pub use limits::Limits;
pub use note::Note;
pub use output::{ReplicaOutput, StateOutput};
pub(crate) use pinned::Pinned;
pub use pinned::Snapshot;
pub use relay::{ToReplica, ToState};
pub use roster::{Roster, Step};
pub use unfit::Unfit;

pub use crate::replica::Replica;
pub use crate::state::State;

/// Declares an enum of inputs with the names of its variants, by which the simulator checks that
/// it sends each one.
macro_rules! inputs {
    ($(#[$about:meta])* pub enum $name:ident {
        $($(#[$doc:meta])* $variant:ident $({ $($field:tt)* })? $(($one:ty))?,)*
    }) => {
        $(#[$about])*
        pub enum $name {
            $($(#[$doc])* $variant $({ $($field)* })? $(($one))?,)*
        }

        impl $name {
            /// The names of all variants.
            #[doc(hidden)]
            pub const NAMES: &[&str] = &[$(stringify!($variant)),*];

            /// The name of this variant.
            #[doc(hidden)]
            pub const fn name(&self) -> &'static str {
                match self {
                    $(Self::$variant { .. } => stringify!($variant),)*
                }
            }
        }
    };
}
use inputs;
