//! The kinds of work that clients do.
//!
//! | Work | Operation |
//! |---|---|
//! | [`Script`] | a put, a range or a transaction that a function derives from the turn |
//! | [`Update`] | a compare-and-put that reads the key on a conflict, as Kubernetes does |
//! | [`Pages`] | the next page of a list at one revision, with exact counts, as in Kubernetes |
//! | [`KeepAlive`] | renewal of a lease |
//! | [`Grant`] | grant of a lease, and put of a key attached to it |

mod lease;
mod pages;
mod script;
mod unread;
mod update;

pub use lease::{Grant, KeepAlive};
pub use pages::Pages;
pub use script::{Lines, Op, Script, is_read};
pub use unread::Unread;
pub(super) use update::mod_revision_after;
pub use update::{Update, update_if};

use tonic::Status;

/// Checks the number of keys in an answer, so that incomplete answers do not count as fast ones.
fn check_count(found: usize, wanted: usize) -> Result<(), Status> {
    if found == wanted {
        return Ok(());
    }
    Err(Status::data_loss(format!("an answer has {found} keys instead of {wanted}")))
}
