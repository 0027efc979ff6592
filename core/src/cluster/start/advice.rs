//! The messages that tell an operator why a member stops, or blocks a peer.

use alloc::format;
use alloc::string::String;

use crate::evidence::{Evidence, Relation, Situation};
use crate::ids::{ClusterId, MemberId};

const KEEPS_ITS_DATA: &str = "serves no more, and keeps its data. To get the others' data, move \
    its data directory to a safe place and start it again";

/// One comparison that has found a difference.
pub(super) struct Difference<'a> {
    pub(super) own: &'a Evidence<'a>,
    pub(super) peer: &'a Evidence<'a>,
    pub(super) url: &'a str,
    pub(super) situation: Situation,
    pub(super) relation: Relation,
}

impl Difference<'_> {
    /// Whether the lists of `--initial-cluster` are all that differs.
    fn is_about_names(&self) -> bool {
        let Self { own, peer, .. } = self;
        let have_begun = own.has_begun && peer.has_begun;
        !own.origin.differs(peer.origin) && !have_begun && own.log.has_other_founders(&peer.log)
    }

    fn old_copy(&self) -> String {
        format!(
            "the learner at {} has {} entries, and this member, the only voter, has started with \
             {}, so its data directory is an old copy",
            self.url,
            self.peer.log.committed.index,
            self.own.log.end.unwrap_or_default().index
        )
    }

    pub(super) fn why_blocked(&self) -> String {
        let peer = self.peer.member;
        let url = self.url;
        if self.relation != Relation::Foreign {
            return format!(
                "{}. The learner gets no entries, and keeps its data. Stop it, move its data \
                 directory to a safe place, and start it again",
                self.old_copy()
            );
        }
        if self.is_about_names() {
            return format!(
                "member {peer} at {url} was founded with other names in --initial-cluster, so its \
                 messages are dropped. Give all members the same list. Then move the data \
                 directories of those away that have never served, and start them again"
            );
        }
        format!(
            "member {peer} at {url} has another history under this cluster's ID, so its messages \
             are dropped: it was restored from another snapshot, or one of both began empty. Stop \
             it, and read its log"
        )
    }

    pub(super) fn why_stopped(&self) -> String {
        let cluster = self.own.cluster;
        let url = self.url;
        let (what, choice) = match (self.relation, self.situation) {
            (Relation::Behind | Relation::Forked, _) => {
                return format!(
                    "{}. The learner lacks all writes since the copy was put back. To keep its \
                     data, move this data directory away, and run `quorate utl recover` on the \
                     learner unless the others have voters. To keep this member's data, move the \
                     learners' data directories away",
                    self.old_copy()
                );
            }
            (Relation::Outgrown, _) => {
                return format!(
                    "the member at {url} has another history under cluster ID {cluster}, with \
                     more voters, so this data directory is an old copy. This member \
                     {KEEPS_ITS_DATA}"
                );
            }
            (_, Situation::Founded) if self.is_about_names() => (
                "this member was founded with other names in --initial-cluster",
                "Give all members the same list",
            ),
            (_, Situation::Founded) => (
                "this member began an empty cluster",
                "To found another cluster, change --initial-cluster-token as well",
            ),
            (_, Situation::Restored) => (
                "this member was restored from a snapshot",
                "To restore the cluster, stop all members and restore the same snapshot on each, \
                 with a new --initial-cluster-token. With --join, restore it on only one, and \
                 start the others empty",
            ),
            _ => (
                "this member may have been started on an empty directory, an old copy or a \
                 restored snapshot",
                "If the others are only learners, also run `quorate utl recover` on one of them. \
                 If this member's data is the one that counts, stop the other members, and move \
                 their data directories away",
            ),
        };
        format!(
            "the member at {url} has another history under cluster ID {cluster}, and {what}. It \
             {KEEPS_ITS_DATA}. {choice}"
        )
    }
}

pub(super) fn outvoted(cluster: ClusterId, leader: MemberId) -> String {
    format!(
        "a majority follows member {leader}, which has another history under cluster ID \
         {cluster}: machines were put back to old copies, and each side may have writes that the \
         other lacks. This member {KEEPS_ITS_DATA}. If its own data counts, stop the others, move \
         their data directories away, and run `quorate utl recover` here"
    )
}

pub(super) fn emptier_snapshot(revision: i64, own: i64) -> String {
    format!(
        "this member's data differs from the leader's, which has less: revision {revision}, not \
         {own}. It is not replaced. If it is the data that counts, save it with `quorate utl \
         snapshot save` and restore that on all members. If not, move this member's data directory \
         to a safe place, start it again, and run `alarm disarm`"
    )
}
