//! Decides whether a running member may become the only voter, at an operator's request.
//!
//! ```text
//!   the peers' evidence allows it? -> the backup is no newer? -> all that answer promise -> Accept
//! ```
//!
//! *Evidence* is what a peer reports about its data. A *promise* is a member's agreement to the
//! recovery of one particular member. A member gives one promise at a time, and all ask in the
//! order of the member IDs. So of two members that reach each other, only one is recovered.
//! [`recovery`](crate::recovery) has the entries that the member then adds to its log.

use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::String;

use super::Lifecycle;
pub use crate::autopilot::Force;
use crate::backup::unattended::{self, Objection};
use crate::backup::{Inventory, Owner};
use crate::ids::MemberId;
use crate::recovery::Revisions;
use crate::time::{Duration, Time};

/// Time for which a promise holds. The recovered member has started again by then.
const PROMISE_TIME: Duration = Duration::from_secs(120);

/// One request for a recovery.
#[derive(Debug)]
pub struct Attempt {
    force: Force,
    is_backup_unchecked: bool,
    /// The revision with which the member continues. `Raised` is above all that the cluster can
    /// have served, as estimated without the backup. Once the backup is listed it is `RaisedTo`,
    /// which is also above all that the backup shows.
    revisions: Revisions,
    /// The peer URLs still to be asked for a promise. `None` stands for this member itself.
    unasked: Option<VecDeque<Option<String>>>,
}

/// The next thing that the caller, which does the I/O, must do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// List the backup, and give the result to [`Attempt::check_backup`].
    ListBackup,
    /// Have the process at this URL call [`Lifecycle::promise_recovery`]. Its refusal ends the
    /// attempt, and its silence does not.
    AskPromise(String),
    /// Stop the member, add the entries of a recovery, and start it again.
    Accept(Revisions),
}

/// The reason why a member is not recovered, with its remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The refusal may end when more machines start or answer.
    ForNow(String),
    /// The operator must decide.
    Final(String),
    /// The operator must decide, because a restore from the backup keeps more writes.
    BackupIsNewer(String),
}

impl Attempt {
    /// Begins an attempt. `has_backup` says that the member has `--backup-url`.
    pub fn new(force: Force, has_backup: bool) -> Self {
        Self { force, is_backup_unchecked: has_backup, revisions: Revisions::Raised, unasked: None }
    }

    /// Returns the next step.
    ///
    /// # Errors
    /// The attempt ends for this reason.
    pub fn advance(&mut self, lifecycle: &mut Lifecycle, now: Time) -> Result<Step, Refusal> {
        // A leader may be elected, or a peer may answer, between any two steps.
        lifecycle.check_recovery(now, self.force).map_err(Refusal::ForNow)?;
        if self.is_backup_unchecked {
            return Ok(Step::ListBackup);
        }
        let unasked = self.unasked.get_or_insert_with(|| lifecycle.order_of_promises());
        while let Some(place) = unasked.pop_front() {
            match place {
                Some(url) => return Ok(Step::AskPromise(url)),
                None => {
                    lifecycle.promise_recovery(now, lifecycle.member()).map_err(Refusal::Final)?
                }
            }
        }
        Ok(Step::Accept(self.revisions))
    }

    /// Checks that the backup has no writes that this member lacks. A backup keeps the objects of
    /// each history, which begins when a cluster is founded or restored, as one *timeline*.
    /// `timeline` is the ID of this member's, `revision` is the member's revision, and `owner` has
    /// its cluster's secret and addresses. A forced attempt only learns from the backup which
    /// revisions were used.
    ///
    /// # Errors
    /// A restore may keep more writes.
    pub fn check_backup(
        &mut self,
        listed: Result<&Inventory, &str>,
        (timeline, revision): (u64, i64),
        owner: &Owner,
        now_ms: u64,
    ) -> Result<(), Refusal> {
        self.is_backup_unchecked = false;
        // This member may be older than a recovery or a restore that has raised the revision.
        if let Ok(backup) = listed {
            // `false` is `is_shared`: only this member is recovered, so no other member has to
            // arrive at the same revision.
            self.revisions = Revisions::RaisedTo(backup.raised_revision(now_ms, false));
        }
        if self.force != Force::No {
            return Ok(());
        }
        let backup = listed.map_err(|why| {
            let text = format!("the backup may be newer, and cannot be read: {why}");
            Refusal::Final(format!("{text}. To go on, add --force"))
        })?;
        unattended::check_recovery(backup, timeline, revision, owner).map_err(|objection| {
            match objection {
                Objection::Newer(why) => Refusal::BackupIsNewer(why),
                Objection::Unclear(why) => Refusal::Final(why),
            }
        })
    }
}

impl Lifecycle {
    /// Checks that the evidence of the peers lets this member become the only voter.
    ///
    /// # Errors
    /// Says why not.
    pub fn check_recovery(&self, now: Time, force: Force) -> Result<(), String> {
        let running = self.running().ok_or("this machine has no data")?;
        running.autopilot.check_recovery(now, force)
    }

    /// Promises that, for a while, only `member` may be recovered.
    ///
    /// # Errors
    /// Another member has that promise.
    pub fn promise_recovery(&mut self, now: Time, member: MemberId) -> Result<(), String> {
        if let Some((other, since)) = self.promised
            && other != member
            && now.since(since) < PROMISE_TIME
        {
            return Err(format!(
                "another command recovers member {other}; see `cluster status`. If that recovery \
                 has failed, try again in {PROMISE_TIME:?}"
            ));
        }
        self.promised = Some((member, now));
        Ok(())
    }

    fn member(&self) -> MemberId {
        self.running().map(|running| running.facts.member).unwrap_or_default()
    }

    fn order_of_promises(&self) -> VecDeque<Option<String>> {
        let mut places = VecDeque::new();
        // The facts have the members in the order of their IDs.
        for member in self.running().iter().flat_map(|running| running.facts.members.iter()) {
            match member.id == self.member().get() {
                true => places.push_back(None),
                false => places.extend(member.peer_ur_ls.iter().cloned().map(Some)),
            }
        }
        places
    }
}
