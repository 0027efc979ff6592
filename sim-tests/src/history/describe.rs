//! Describes requests, responses and watch messages as text: `put k=v, lease 7`, `revision 12`.

use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_proto::etcdserverpb::request_op::Request as Op;
use quorate_proto::etcdserverpb::response_op::Response as OpReply;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::mvccpb::event::EventType;
use quorate_proto::mvccpb::{Event, KeyValue};

use super::{Call, Reply};

/// How much detail a description has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Detail {
    /// Maximum number of characters of a key or value.
    text_max: usize,
    /// Maximum number of items of a list.
    items_max: usize,
    /// Whether to include revisions, versions and leases of keys.
    is_full: bool,
}

impl Detail {
    /// For one line.
    pub const SHORT: Self = Self { text_max: 24, items_max: 3, is_full: false };
    /// Everything except the middle of long values.
    pub const FULL: Self = Self { text_max: 400, items_max: 1_000, is_full: true };

    /// Joins the descriptions of the first `items_max` items, and counts the rest.
    fn list<T>(self, items: &[T], word: impl Fn(&T) -> String) -> String {
        let mut words: Vec<String> = items.iter().take(self.items_max).map(word).collect();
        if let Some(more) = items.len().checked_sub(self.items_max).filter(|more| *more > 0) {
            words.push(format!("{more} more"));
        }
        words.join(", ")
    }

    fn text(self, bytes: &[u8]) -> String {
        if bytes.is_empty() {
            return r#""""#.to_owned();
        }
        let text = bytes.escape_ascii().to_string();
        if text.len() <= self.text_max {
            return text;
        }
        format!("{}.. ({} bytes)", &text[..self.text_max], bytes.len())
    }

    /// A key, or the range from one key up to another.
    pub(crate) fn keys(self, key: &[u8], end: &[u8]) -> String {
        match (key, end) {
            (_, []) => self.text(key),
            ([0] | [], [0]) => "all keys".to_owned(),
            (_, [0]) => format!("{} and all after it", self.text(key)),
            _ => format!("{} up to {}", self.text(key), self.text(end)),
        }
    }

    fn key_value(self, kv: &KeyValue) -> String {
        let mut words = format!("{}={}", self.text(&kv.key), self.text(&kv.value));
        if self.is_full {
            words += &format!(" (revision {}, version {}", kv.mod_revision, kv.version);
            words += &if kv.lease == 0 { ")".into() } else { format!(", lease {})", kv.lease) };
        }
        words
    }

    fn key_values(self, kvs: &[KeyValue]) -> String {
        if kvs.is_empty() { "no key".into() } else { self.list(kvs, |kv| self.key_value(kv)) }
    }

    /// A request.
    #[must_use]
    pub fn call(self, call: &Call) -> String {
        match call {
            Call::Range(range) => self.range(range),
            Call::Put(put) => self.put(put),
            Call::DeleteRange(delete) => self.delete(delete),
            Call::Txn(txn) => self.txn(txn),
            Call::Compact(ask) => {
                let how = if ask.physical { ", on disk too" } else { "" };
                format!("compact up to revision {}{how}", ask.revision)
            }
            Call::LeaseGrant(ask) if ask.id == 0 => format!("grant a lease of {} s", ask.ttl),
            Call::LeaseGrant(ask) => format!("grant lease {} of {} s", ask.id, ask.ttl),
            Call::LeaseRevoke(ask) => format!("revoke lease {}", ask.id),
            Call::LeaseKeepAlive(ask) => format!("renew lease {}", ask.id),
            Call::LeaseTimeToLive(ask) => {
                let keys = if ask.keys { " and keys" } else { "" };
                format!("get the remaining time{keys} of lease {}", ask.id)
            }
            Call::LeaseLeases(_) => "list leases".to_owned(),
            Call::Alarm(ask) => {
                let action = ["list alarms", "raise an alarm", "clear an alarm"];
                let action = action.get(ask.action as usize).unwrap_or(&"unknown alarm action");
                format!("{action}: {}, member {:x}", ask.alarm().as_str_name(), ask.member_id)
            }
            Call::MoveLeader(ask) => format!("make member {:x} the leader", ask.target_id),
            Call::Downgrade(ask) => {
                format!("downgrade: {} {}", ask.action().as_str_name().to_lowercase(), ask.version)
            }
            Call::MemberAdd(ask) => {
                let kind = if ask.is_learner { "learner" } else { "voter" };
                format!("add a {kind} at {}", ask.peer_ur_ls.join(", "))
            }
            Call::MemberRemove(ask) => format!("remove member {:x}", ask.id),
            Call::MemberUpdate(ask) => {
                format!("move member {:x} to {}", ask.id, ask.peer_ur_ls.join(", "))
            }
            Call::MemberPromote(ask) => format!("make learner {:x} a voter", ask.id),
        }
    }

    fn range(self, range: &pb::RangeRequest) -> String {
        let verb = if range.count_only { "count" } else { "get" };
        let mut words = format!("{verb} {}", self.keys(&range.key, &range.range_end));
        let numbers = [
            ("at revision", range.revision),
            ("at most", range.limit),
            ("changed since", range.min_mod_revision),
            ("changed until", range.max_mod_revision),
            ("created since", range.min_create_revision),
            ("created until", range.max_create_revision),
        ];
        for (name, number) in numbers.into_iter().filter(|(_, number)| *number != 0) {
            words += &format!(", {name} {number}");
        }
        if range.serializable {
            words += ", possibly old (serializable)";
        }
        if range.keys_only {
            words += ", without values";
        }
        if range.sort_order != 0 || range.sort_target != 0 {
            let target = range.sort_target().as_str_name().to_lowercase();
            words += &format!(", sorted by {target}, {}", range.sort_order().as_str_name());
        }
        words
    }

    fn put(self, put: &pb::PutRequest) -> String {
        let mut words = format!("put {}={}", self.text(&put.key), self.text(&put.value));
        if put.ignore_value {
            words = format!("put {} with its old value", self.text(&put.key));
        }
        if put.lease != 0 {
            words += &format!(", lease {}", put.lease);
        }
        if put.ignore_lease {
            words += ", with its old lease";
        }
        if put.prev_kv {
            words += ", return the previous value";
        }
        words
    }

    fn delete(self, delete: &pb::DeleteRangeRequest) -> String {
        let prev = if delete.prev_kv { ", return the previous values" } else { "" };
        format!("delete {}{prev}", self.keys(&delete.key, &delete.range_end))
    }

    fn txn(self, txn: &pb::TxnRequest) -> String {
        let branch = |ops: &[pb::RequestOp]| match ops {
            [] => "nothing".to_owned(),
            ops => self.list(ops, |op| self.op(op)),
        };
        if txn.compare.is_empty() {
            return format!("transaction: {}", branch(&txn.success));
        }
        let condition = self.list(&txn.compare, |compare| self.compare(compare));
        let then = branch(&txn.success);
        let or = branch(&txn.failure);
        format!("transaction: if {condition} then {then}; else {or}")
    }

    fn op(self, op: &pb::RequestOp) -> String {
        match &op.request {
            Some(Op::RequestRange(range)) => self.range(range),
            Some(Op::RequestPut(put)) => self.put(put),
            Some(Op::RequestDeleteRange(delete)) => self.delete(delete),
            Some(Op::RequestTxn(txn)) => format!("({})", self.txn(txn)),
            None => "an unset operation".to_owned(),
        }
    }

    fn compare(self, compare: &pb::Compare) -> String {
        let sign = match CompareResult::try_from(compare.result) {
            Ok(CompareResult::Equal) => "=",
            Ok(CompareResult::Greater) => ">",
            Ok(CompareResult::Less) => "<",
            Ok(CompareResult::NotEqual) => "!=",
            Err(_) => "?",
        };
        let target = match CompareTarget::try_from(compare.target) {
            Ok(CompareTarget::Version) => "version",
            Ok(CompareTarget::Create) => "creation revision",
            Ok(CompareTarget::Mod) => "revision",
            Ok(CompareTarget::Value) => "value",
            Ok(CompareTarget::Lease) => "lease",
            Err(_) => "?",
        };
        let value = match &compare.target_union {
            Some(TargetUnion::Value(value)) => format!("{:?}", self.text(value)),
            Some(
                TargetUnion::Version(number)
                | TargetUnion::CreateRevision(number)
                | TargetUnion::ModRevision(number)
                | TargetUnion::Lease(number),
            ) => number.to_string(),
            None => "nothing".to_owned(),
        };
        format!("{target} of {} {sign} {value}", self.keys(&compare.key, &compare.range_end))
    }

    /// An answer, without its revision.
    #[must_use]
    pub fn reply(self, reply: &Reply) -> String {
        match reply {
            Reply::Range(range) => self.range_reply(range),
            Reply::Put(put) => self.put_reply(put),
            Reply::DeleteRange(delete) => self.delete_reply(delete),
            Reply::Txn(txn) => self.txn_reply(txn),
            Reply::LeaseGrant(it) => format!("lease {} of {} s", it.id, it.ttl),
            Reply::LeaseKeepAlive(it) if it.ttl == 0 => format!("lease {} has ended", it.id),
            Reply::LeaseKeepAlive(it) => format!("lease {} lives for {} s more", it.id, it.ttl),
            Reply::LeaseTimeToLive(it) if it.ttl < 0 => format!("no lease {}", it.id),
            Reply::LeaseTimeToLive(it) => {
                let keys = self.list(&it.keys, |key| self.text(key));
                let keys = if keys.is_empty() { keys } else { format!(", keys {keys}") };
                format!("{} of {} s left{keys}", it.ttl, it.granted_ttl)
            }
            Reply::LeaseLeases(it) if it.leases.is_empty() => "no lease".to_owned(),
            Reply::LeaseLeases(it) => {
                format!("leases {}", self.list(&it.leases, |lease| lease.id.to_string()))
            }
            Reply::Alarm(it) if it.alarms.is_empty() => "no alarm".to_owned(),
            Reply::Alarm(it) => self.list(&it.alarms, |alarm| {
                format!("{} of member {:x}", alarm.alarm().as_str_name(), alarm.member_id)
            }),
            Reply::Downgrade(it) => format!("version {}", it.version),
            Reply::MemberAdd(it) => self.members(&it.members),
            Reply::MemberRemove(it) => self.members(&it.members),
            Reply::MemberUpdate(it) => self.members(&it.members),
            Reply::MemberPromote(it) => self.members(&it.members),
            Reply::Compact(_) | Reply::LeaseRevoke(_) | Reply::MoveLeader(_) => "done".to_owned(),
        }
    }

    fn members(self, members: &[pb::Member]) -> String {
        let member = |member: &pb::Member| {
            format!("{:x}{}", member.id, if member.is_learner { " (learner)" } else { "" })
        };
        format!("members {}", members.iter().map(member).collect::<Vec<_>>().join(", "))
    }

    fn range_reply(self, reply: &pb::RangeResponse) -> String {
        let shown = reply.kvs.len() as i64;
        if reply.kvs.is_empty() && reply.count > 0 {
            return format!("{} keys", reply.count);
        }
        let more =
            if reply.count > shown { format!(" ({} in all)", reply.count) } else { "".into() };
        format!("{}{more}", self.key_values(&reply.kvs))
    }

    fn put_reply(self, reply: &pb::PutResponse) -> String {
        let before = |kv| format!("was {}", self.key_value(kv));
        reply.prev_kv.as_ref().map_or_else(|| "done".to_owned(), before)
    }

    fn delete_reply(self, reply: &pb::DeleteRangeResponse) -> String {
        if reply.prev_kvs.is_empty() {
            return format!("{} deleted", reply.deleted);
        }
        format!("{} deleted: {}", reply.deleted, self.key_values(&reply.prev_kvs))
    }

    fn txn_reply(self, reply: &pb::TxnResponse) -> String {
        let branch = if reply.succeeded { "then" } else { "else" };
        let replies = self.list(&reply.responses, |response| self.op_reply(response));
        format!("{branch}: {}", if replies.is_empty() { "nothing" } else { &replies })
    }

    fn op_reply(self, reply: &pb::ResponseOp) -> String {
        match &reply.response {
            Some(OpReply::ResponseRange(range)) => self.range_reply(range),
            Some(OpReply::ResponsePut(put)) => self.put_reply(put),
            Some(OpReply::ResponseDeleteRange(delete)) => self.delete_reply(delete),
            Some(OpReply::ResponseTxn(txn)) => format!("({})", self.txn_reply(txn)),
            None => "nothing".to_owned(),
        }
    }

    /// Describes one operation that a transaction has executed, and its response. `path` has the
    /// operation's position at each level of nesting, from the outermost one.
    pub(crate) fn txn_part(
        self,
        txn: &pb::TxnRequest,
        reply: &pb::TxnResponse,
        path: &[usize],
    ) -> Option<(String, String)> {
        let (place, inner) = path.split_first()?;
        let branch = if reply.succeeded { &txn.success } else { &txn.failure };
        let op = branch.get(*place)?;
        let reply = reply.responses.get(*place)?;
        match (&op.request, &reply.response) {
            (Some(Op::RequestTxn(txn)), Some(OpReply::ResponseTxn(reply))) if !inner.is_empty() => {
                self.txn_part(txn, reply, inner)
            }
            _ => Some((self.op(op), self.op_reply(reply))),
        }
    }

    /// A message of a client on a watch stream.
    #[must_use]
    pub fn watch_request(self, request: &pb::WatchRequest) -> String {
        match &request.request_union {
            Some(RequestUnion::CreateRequest(ask)) => {
                let mut words = format!("watch {}", self.keys(&ask.key, &ask.range_end));
                if ask.start_revision != 0 {
                    words += &format!(" from revision {}", ask.start_revision);
                }
                if ask.watch_id != 0 {
                    words += &format!(", as watch {}", ask.watch_id);
                }
                for filter in ask.filters() {
                    words += &format!(", {}", filter.as_str_name().to_lowercase());
                }
                if ask.prev_kv {
                    words += ", with previous values";
                }
                words
            }
            Some(RequestUnion::CancelRequest(ask)) => format!("cancel watch {}", ask.watch_id),
            Some(RequestUnion::ProgressRequest(_)) => "ask for progress".to_owned(),
            None => "an unset request".to_owned(),
        }
    }

    /// A message to a client on a watch stream.
    #[must_use]
    pub fn watch_response(self, response: &pb::WatchResponse) -> String {
        let id = response.watch_id;
        let revision = response.header.as_ref().map_or(0, |header| header.revision);
        if response.canceled {
            let compacted = match response.compact_revision {
                0 => String::new(),
                revision => format!(", compacted up to revision {revision}"),
            };
            return format!("watch {id} cancelled: {}{compacted}", response.cancel_reason);
        }
        if response.created {
            return format!("watch {id} created at revision {revision}");
        }
        if response.events.is_empty() {
            let watch = if id < 0 { "all watches".to_owned() } else { format!("watch {id}") };
            return format!("{watch}: everything up to revision {revision} was sent");
        }
        let events = self.list(&response.events, |event| self.event(event));
        let more = if response.fragment { " (more follows)" } else { "" };
        format!("watch {id}: {events}{more}")
    }

    /// A change of a key.
    #[must_use]
    pub fn event(self, event: &Event) -> String {
        let kv = event.kv.clone().unwrap_or_default();
        let mut words = match event.r#type() {
            EventType::Put => format!("put {}={}", self.text(&kv.key), self.text(&kv.value)),
            EventType::Delete => format!("delete {}", self.text(&kv.key)),
        };
        words += &format!(" at revision {}", kv.mod_revision);
        if let Some(prev) = &event.prev_kv {
            words += &format!(", was {}", self.key_value(prev));
        }
        words
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb::ResponseHeader;

    use super::*;
    use crate::oracle::tests::put;

    fn kv(value: &str, mod_revision: i64) -> KeyValue {
        KeyValue {
            key: "k".into(),
            value: value.to_owned().into(),
            mod_revision,
            version: 2,
            lease: 7,
            ..KeyValue::default()
        }
    }

    #[test]
    fn requests_say_what_they_ask_for() {
        let put = pb::PutRequest { lease: 7, ..put("k", "v") };
        let range = pb::RangeRequest {
            key: "a".into(),
            range_end: "c".into(),
            revision: 9,
            serializable: true,
            ..pb::RangeRequest::default()
        };
        let compare = pb::Compare {
            key: "k".into(),
            result: CompareResult::Greater as i32,
            target: CompareTarget::Mod as i32,
            target_union: Some(TargetUnion::ModRevision(3)),
            ..pb::Compare::default()
        };
        let op = |request| pb::RequestOp { request: Some(request) };
        let txn = pb::TxnRequest {
            compare: vec![compare],
            success: vec![op(Op::RequestPut(put.clone())); 5],
            failure: vec![],
        };
        let say = |call: &Call| Detail::SHORT.call(call);
        assert_eq!(say(&Call::Put(put)), "put k=v, lease 7");
        assert_eq!(
            say(&Call::Range(range)),
            "get a up to c, at revision 9, possibly old (serializable)"
        );
        let one = "put k=v, lease 7";
        let all = say(&Call::Txn(txn));
        let then = format!("{one}, {one}, {one}, 2 more");
        assert_eq!(all, format!("transaction: if revision of k > 3 then {then}; else nothing"));
    }

    #[test]
    fn answers_are_short_or_complete() {
        let range = pb::RangeResponse { kvs: vec![kv("v", 5)], count: 4, ..Default::default() };
        let reply = Reply::Range(range);
        assert_eq!(Detail::SHORT.reply(&reply), "k=v (4 in all)");
        assert_eq!(Detail::FULL.reply(&reply), "k=v (revision 5, version 2, lease 7) (4 in all)");
        let long = Reply::Put(pb::PutResponse {
            prev_kv: Some(kv(&"x".repeat(1_000), 5)),
            ..Default::default()
        });
        assert_eq!(Detail::SHORT.reply(&long), format!("was k={}.. (1000 bytes)", "x".repeat(24)));
    }

    #[test]
    fn a_watch_names_its_events() {
        let header = Some(ResponseHeader { revision: 9, ..ResponseHeader::default() });
        let events = vec![
            Event { kv: Some(kv("v", 8)), ..Event::default() },
            Event {
                r#type: EventType::Delete as i32,
                kv: Some(kv("", 9)),
                prev_kv: Some(kv("v", 8)),
            },
        ];
        let progress = pb::WatchResponse { header, watch_id: 3, ..Default::default() };
        let response = pb::WatchResponse { events, ..progress.clone() };
        assert_eq!(
            Detail::SHORT.watch_response(&response),
            "watch 3: put k=v at revision 8, delete k at revision 9, was k=v"
        );
        assert_eq!(
            Detail::SHORT.watch_response(&progress),
            "watch 3: everything up to revision 9 was sent"
        );
    }
}
