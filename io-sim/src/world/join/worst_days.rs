//! Disasters in a cluster with `--join`: several machines fail at once, and the operator must
//! recover or restore it.

use quorate_core::backup::Wanted;
use quorate_core::backup::unattended::{self, Request};
use quorate_core::ids::LogIndex;
use quorate_core::lifecycle::recovery::Force;
use quorate_core::schema::stored_metadata;
use quorate_core::start::Decision;

use crate::world::checks::acknowledged_writes::{KNOWN_AFTER, ORACLE};
use crate::world::driver::{Phase, SECOND, World};
use crate::world::factory::Factory;
use crate::world::faults::host_mistakes::FollowUp;
use crate::world::faults::start_mistakes::log_of_restore;
use crate::world::observe::{Observer, Verdict};
use crate::world::operations::membership::MemberList;
use crate::world::plan::Setup;
use crate::world::restores::restore_for;
use crate::world::table::Content;

impl<F: Factory, O: Observer> World<F, O> {
    pub(super) fn begin_worst_day(&mut self, setup: Setup) {
        let now = self.now();
        let count = self.nodes.len();
        match setup {
            Setup::LoseMajority { survivors, rest, .. } => {
                self.join.iter_mut().for_each(|join| join.loss = Some((survivors, rest)));
            }
            Setup::MountLate { node, rest, .. } => {
                let node = node as usize % count;
                self.switch_off(node, 0);
                // Nothing tells a directory with neither log nor rows from an empty one.
                if self.nodes[node].disk.store.durable().rows() > 0 {
                    let at = now.saturating_add(rest).min(self.plan.healing());
                    self.nodes[node].host.log_mounted_at = at;
                }
            }
            Setup::TestCopy { node, .. } => {
                let original = &self.nodes[node as usize % count];
                if original.serves_clients() && !original.disk.store.lacks_rows() {
                    self.backups.run_test_copy(&*self.factory, original.directory(), now);
                }
            }
            _ => {}
        }
    }

    /// A member acknowledges a put, of which the others may not know yet that it is committed.
    pub(crate) fn note_written(&mut self) {
        if let Some((survivors, rest)) = self.join.as_mut().and_then(|join| join.loss.take()) {
            self.schedule_follow_up(
                0,
                self.now(),
                FollowUp::LoseOthers { survivors, downtime: rest },
            );
        }
    }

    /// The operator reads for a while that the majority is lost, and then runs `cluster recover`.
    pub(super) fn follow_advice_to_recover(&mut self) {
        let now = self.now();
        let has_leader = self.leader().is_some();
        let Some(join) = &mut self.join else { return };
        join.lost_since.take_if(|_| has_leader);
        let is_due = join.lost_since.is_some_and(|since| since + KNOWN_AFTER + SECOND <= now);
        if is_due && matches!(self.phase, Phase::Faults | Phase::Resizing) {
            self.recover_running(Force::No);
        }
    }

    /// Restores the run's backup for the founder on this machine, as `--restore-from` does.
    pub(super) fn read_backup(
        &mut self,
        node: usize,
        decision: &Decision,
    ) -> Result<Content, String> {
        let inventory = self.backups.inventory().map_err(|fault| fault.to_string())?;
        let request = Request { wanted: Wanted::Newest, timeline: None, given_up: None };
        let chosen = unattended::choose(request, &inventory, &inventory, &self.owner_of(node));
        let timeline = chosen.map_err(|obstacle| format!("{obstacle:?}"))?;
        if self.backups.is_of_test_copy(timeline) {
            let what = format!("machines restore timeline {timeline} of a test copy unasked");
            self.object(Verdict::Correctness, ORACLE, what);
        }
        let now_ms = self.backups.time_of_day_ms(self.now(), node);
        self.commits.note_raise(inventory.highest().revision, now_ms);
        let founders = decision.peers.clone();
        restore_for(self.backups.objects(), timeline, Wanted::Newest, founders, now_ms)
    }

    pub(crate) fn install_restore(&mut self, node: usize, store: Content) {
        let metadata = stored_metadata(&store).expect("a restore writes its position");
        let revision = store.revision();
        let founder = &mut self.nodes[node];
        founder.config.bootstrap.clear();
        founder.host.files.restored_revision = Some(revision);
        founder.fill_disk(log_of_restore(metadata), store);
        let members = MemberList::of([founder.config.member].into_iter());
        self.check_raised(revision);
        self.begin_history(node, LogIndex(0), members);
        self.count_fired("restored-keys");
    }
}
