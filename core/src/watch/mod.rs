//! Watches. The *hub* holds all watch streams of one member.
//!
//! A *frame* is one `WatchResponse`. The *shell* is the program around the core that does the I/O,
//! and a stream's *credit* is the number of frames that the shell can still take. A *slice* is a
//! bounded run of revisions that is read for one watcher.
//!
//! ```text
//!                    on_applied: revision 8 changes "a"
//!                                   |
//!         index of synced watchers: | which watch "a"?
//!            +----------------------+-----------------+
//!            v                                        v
//!   stream 1, credit left                    stream 2, no credit left
//!   frame: watch 0, revision 8               watch 3 falls behind: next = 8
//!                                                     |  credit returns
//!                                              step:  v
//!                                  recent revisions in memory, else history
//!                                  frame: watch 3, events since 8, header = newest
//! ```
//!
//! A *synced* watcher was sent everything and is in the hub's index, by key or in an interval tree,
//! so that a change costs as much as the watchers it concerns, however many there are. A watcher
//! that is *behind* stores the first revision it was not sent, and catches up in slices, in turns
//! with all others and off the path of new changes: a slow watcher delays no other. The newest
//! revisions are kept in memory, and so are the last few slices read from history: a thousand
//! watchers that are about equally far behind cost one read of history, not a thousand. A shell can
//! run those reads [on another thread](HistoryRead). A *canceled* watcher fell behind a compaction
//! or lost its permission, and only holds its id.
//!
//! Flow control: the shell holds at most [`STREAM_FRAMES_MAX`](crate::limits::STREAM_FRAMES_MAX)
//! frames of a stream and returns credit as it passes them on. Every frame costs credit, replies
//! too. A stream also gets no further events while
//! [`STREAM_BYTES_MAX`](crate::limits::STREAM_BYTES_MAX) bytes of it were not passed on: a client
//! that does not read costs that, and one slice. Messages that arrive while there is no room are
//! queued, up to a bound in bytes; a client that goes on sending without reading loses its stream,
//! and a last frame says so.
//!
//! Progress: a client may request the progress of its stream. It gets one answer, with watch id -1,
//! as soon as every watch of the stream is synced and the revision has reached every requested
//! start. Until then one request is kept (etcd drops it, and the client must ask again). A canceled
//! watch whose id is still held delays the answer; a stream without watches gets none. A member
//! that cannot serve sends its clients to other members: it ends each stream after one progress
//! notification for each synced watch.
//!
//! Invariants
//! - A watch gets each event of its range, from its start, that its filters let pass: once, in
//!   order of revisions and of changes within them.
//! - A revision is never split over two responses, except into marked fragments.
//! - The frame that says a watch was created comes before its events, and nothing of it comes
//!   after the frame that says it was canceled.
//! - A progress response with revision r comes after all events up to r, of that watch or stream.
//! - After a snapshot was installed, no watch repeats or misses events: a watch that needs history
//!   which the snapshot no longer has is canceled.
//! - Frames of a stream not yet taken are never more than its credit and one response's fragments.
//!
//! Permissions: the caller checks them when a watch is created, and calls [`Hub::check`] when they
//! change. A watch that loses its permission is behind from then on, and is canceled, with the
//! reason, when its turn to catch up comes: no event that is applied later reaches it.
//!
//! Deliberately absent: a thread or timer that looks for slow watchers.
//!
//! See etcd v3.7.1 `server/storage/mvcc/watchable_store.go`,
//! `server/storage/mvcc/watcher.go`, `server/etcdserver/api/v3rpc/watch.go`

#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_watch::*;

mod catch_up;
mod fan_out;
mod history_cache;
mod history_read;
mod hub;
mod index;
mod interval_tree;
mod invariants;
mod progress;
mod read_queue;
mod recent;
mod responses;
mod rights;
mod slices;
mod stream;
mod throttle;
mod watcher;

pub use history_read::{HistoryRead, HistorySlices};
pub use hub::{Counts, Hub, HubConfig};
#[cfg(feature = "internal")]
pub use progress::is_sent_away;
pub use responses::frame_bytes;
