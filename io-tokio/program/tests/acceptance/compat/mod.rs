//! Runs one random script on two servers, and compares the answers.
//!
//! ```text
//!   seed --> script --step--+--> the reference etcd ------+--> normalized --> equal?
//!              ^            `--> Quorate -----------------'        |
//!              `---- revisions, open watches, as etcd reports them
//! ```
//!
//! The script depends only on the seed and on etcd's answers, which depend only on the script: the
//! same seed sends the same requests. Steps run one by one; only consecutive reads run
//! concurrently.
//!
//! - `script/`: creates the requests.
//! - `side`, `streams`, `call`: send them and record the answers.
//! - `compare`: a table of differences that any two etcds may have.
//! - `differences`: intended differences, as listed in `docs/differences.md`.
//! - `run`: runs a script.

pub(crate) mod call;
pub(crate) mod compare;
pub(crate) mod differences;
mod random;
pub(crate) mod rng;
pub(crate) mod run;
pub(crate) mod script;
pub(crate) mod side;
pub(crate) mod streams;
