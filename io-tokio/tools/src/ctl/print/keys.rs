//! Prints keys, values, transactions and events.

use prost::Message as _;
use quorate_io_tokio::gateway::{go_message, go_text};
use quorate_proto::etcdserverpb::response_op::Response;
use quorate_proto::etcdserverpb::{
    DeleteRangeResponse, PutResponse, RangeResponse, ResponseOp, TxnResponse, WatchResponse,
};
use quorate_proto::mvccpb::event::EventType;
use quorate_proto::mvccpb::{Event, KeyValue};

use super::{Answer, Fields, KeyStyle, Reply};

fn line(bytes: &[u8], style: KeyStyle, page: &mut Vec<u8>) {
    if style.is_hex {
        page.extend(bytes.iter().flat_map(|byte| format!("\\x{byte:02x}").into_bytes()));
    } else {
        page.extend_from_slice(bytes);
    }
    page.push(b'\n');
}

fn pair(kv: &KeyValue, style: KeyStyle, page: &mut Vec<u8>) {
    if !style.is_value_only {
        line(&kv.key, style, page);
    }
    line(&kv.value, style, page);
}

/// A message with every format except `table`; its JSON and protobuf are those of the message.
trait KvReply: Reply {
    fn simple(&self, style: KeyStyle, page: &mut Vec<u8>);

    fn fields(&self, style: KeyStyle) -> Fields;
}

impl<M: KvReply> Answer for M {
    fn simple(&self, style: KeyStyle, page: &mut Vec<u8>) {
        KvReply::simple(self, style, page);
    }

    fn fields(&self, style: KeyStyle) -> Option<Fields> {
        Some(KvReply::fields(self, style))
    }

    fn json(&self, _: KeyStyle) -> String {
        self.go_json()
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.encode_to_vec())
    }
}

impl KvReply for RangeResponse {
    fn simple(&self, style: KeyStyle, page: &mut Vec<u8>) {
        self.kvs.iter().for_each(|kv| pair(kv, style, page));
    }

    fn fields(&self, style: KeyStyle) -> Fields {
        let mut fields = Fields::of(self.header.as_ref(), style);
        self.kvs.iter().for_each(|kv| fields.pair("", kv, style));
        fields.value("More", self.more);
        fields.value("Count", self.count);
        fields
    }
}

impl KvReply for PutResponse {
    fn simple(&self, style: KeyStyle, page: &mut Vec<u8>) {
        page.extend_from_slice(b"OK\n");
        self.prev_kv.iter().for_each(|kv| pair(kv, style, page));
    }

    fn fields(&self, style: KeyStyle) -> Fields {
        let mut fields = Fields::of(self.header.as_ref(), style);
        self.prev_kv.iter().for_each(|kv| fields.pair("Prev", kv, style));
        fields
    }
}

impl KvReply for DeleteRangeResponse {
    fn simple(&self, style: KeyStyle, page: &mut Vec<u8>) {
        page.extend_from_slice(format!("{}\n", self.deleted).as_bytes());
        self.prev_kvs.iter().for_each(|kv| pair(kv, style, page));
    }

    fn fields(&self, style: KeyStyle) -> Fields {
        let mut fields = Fields::of(self.header.as_ref(), style);
        fields.value("Deleted", self.deleted);
        self.prev_kvs.iter().for_each(|kv| fields.pair("Prev", kv, style));
        fields
    }
}

impl KvReply for TxnResponse {
    fn simple(&self, style: KeyStyle, page: &mut Vec<u8>) {
        page.extend_from_slice(if self.succeeded { b"SUCCESS\n" } else { b"FAILURE\n" });
        for ResponseOp { response } in &self.responses {
            page.push(b'\n');
            match response {
                Some(Response::ResponseRange(answer)) => KvReply::simple(answer, style, page),
                Some(Response::ResponsePut(answer)) => KvReply::simple(answer, style, page),
                Some(Response::ResponseDeleteRange(answer)) => KvReply::simple(answer, style, page),
                Some(Response::ResponseTxn(answer)) => KvReply::simple(answer, style, page),
                None => page.extend_from_slice(b"unexpected response\n"),
            }
        }
    }

    fn fields(&self, style: KeyStyle) -> Fields {
        let mut fields = Fields::of(self.header.as_ref(), style);
        fields.value("Succeeded", self.succeeded);
        for ResponseOp { response } in &self.responses {
            let part = match response {
                Some(Response::ResponseRange(answer)) => KvReply::fields(answer, style),
                Some(Response::ResponsePut(answer)) => KvReply::fields(answer, style),
                Some(Response::ResponseDeleteRange(answer)) => KvReply::fields(answer, style),
                Some(Response::ResponseTxn(answer)) => KvReply::fields(answer, style),
                None => Fields::default(),
            };
            fields.append(&part);
        }
        fields
    }
}

impl Answer for WatchResponse {
    fn simple(&self, style: KeyStyle, page: &mut Vec<u8>) {
        for event in &self.events {
            page.extend_from_slice(format!("{}\n", kind(event)).as_bytes());
            event.prev_kv.iter().for_each(|kv| pair(kv, style, page));
            pair(&event.kv.clone().unwrap_or_default(), style, page);
        }
    }

    fn fields(&self, style: KeyStyle) -> Option<Fields> {
        let mut fields = Fields::of(self.header.as_ref(), style);
        for event in &self.events {
            fields.value("Type", kind(event));
            event.prev_kv.iter().for_each(|kv| fields.pair("Prev", kv, style));
            fields.pair("", &event.kv.clone().unwrap_or_default(), style);
        }
        Some(fields)
    }

    /// Uses the structure of etcd's client, which differs from the message.
    fn json(&self, _: KeyStyle) -> String {
        let part = |name: &str, bytes: &[u8]| go_message(name, bytes).unwrap_or_default();
        let header = self.header.as_ref().map(prost::Message::encode_to_vec);
        let header = header.map(|bytes| part("etcdserverpb.ResponseHeader", &bytes));
        let events = self.events.iter().map(|event| part("mvccpb.Event", &event.encode_to_vec()));
        let events = match self.events.is_empty() {
            true => "null".to_owned(),
            false => format!("[{}]", events.collect::<Vec<_>>().join(",")),
        };
        format!(
            "{{\"Header\":{},\"Events\":{events},\"CompactRevision\":{},\"Canceled\":{},\
             \"Created\":{},\"CancelReason\":{}}}",
            header.as_deref().unwrap_or("null"),
            self.compact_revision,
            self.canceled,
            self.created,
            go_text(&self.cancel_reason)
        )
    }

    /// Leaves out the fields that etcd's client drops.
    fn protobuf(&self) -> Option<Vec<u8>> {
        let handed_on =
            Self { watch_id: 0, cancel_reason: String::new(), fragment: false, ..self.clone() };
        Some(handed_on.encode_to_vec())
    }
}

/// `PUT` or `DELETE`.
pub(in crate::ctl) fn kind(event: &Event) -> &'static str {
    EventType::try_from(event.r#type).map_or("UNKNOWN", |kind| kind.as_str_name())
}
