//! Prints leases in the structures of etcd's client, which merge the header with the other fields.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_io_tokio::gateway::{go_message, go_text};
use quorate_proto::etcdserverpb::{
    LeaseGrantResponse, LeaseKeepAliveResponse, LeaseLeasesResponse, LeaseTimeToLiveResponse,
    ResponseHeader,
};

use super::{Answer, Fields, KeyStyle};

/// A JSON object with the fields of a header and `more`.
fn flat(header: Option<&ResponseHeader>, more: &str) -> String {
    let header = header.map(prost::Message::encode_to_vec).unwrap_or_default();
    let header = go_message("etcdserverpb.ResponseHeader", &header).unwrap_or_default();
    match header.trim_end_matches('}') {
        "{" | "" => format!("{{{more}}}"),
        fields => format!("{fields},{more}}}"),
    }
}

/// The protobuf format of these answers: the header alone.
fn header_bytes(header: Option<&ResponseHeader>) -> Vec<u8> {
    header.map(prost::Message::encode_to_vec).unwrap_or_default()
}

/// A lease that was granted or renewed.
pub(in crate::ctl) struct LeaseTtl {
    header: Option<ResponseHeader>,
    id: i64,
    ttl: i64,
    /// The action, for the `simple` format.
    text: String,
    /// Present only after a grant, and empty.
    error: Option<String>,
}

impl From<LeaseGrantResponse> for LeaseTtl {
    fn from(LeaseGrantResponse { header, id, ttl, error }: LeaseGrantResponse) -> Self {
        Self { header, id, ttl, text: format!("granted with TTL({ttl}s)"), error: Some(error) }
    }
}

impl From<LeaseKeepAliveResponse> for LeaseTtl {
    fn from(LeaseKeepAliveResponse { header, id, ttl }: LeaseKeepAliveResponse) -> Self {
        Self { header, id, ttl, text: format!("keepalived with TTL({ttl})"), error: None }
    }
}

impl Answer for LeaseTtl {
    fn simple(&self, _: KeyStyle, page: &mut Vec<u8>) {
        page.extend(format!("lease {:016x} {}\n", self.id, self.text).into_bytes());
    }

    fn fields(&self, style: KeyStyle) -> Option<Fields> {
        let mut fields = Fields::of(self.header.as_ref(), style);
        fields.lease("ID", self.id, style);
        fields.value("TTL", self.ttl);
        Some(fields)
    }

    fn json(&self, _: KeyStyle) -> String {
        let error = self.error.as_ref().map(|error| format!(",\"Error\":{}", go_text(error)));
        let more = format!("\"ID\":{},\"TTL\":{}", self.id, self.ttl);
        flat(self.header.as_ref(), &(more + &error.unwrap_or_default()))
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(header_bytes(self.header.as_ref()))
    }
}

/// The remaining time of a lease, and its keys if they were requested.
pub(in crate::ctl) struct LeaseTimeLeft {
    pub(in crate::ctl) reply: LeaseTimeToLiveResponse,
    pub(in crate::ctl) has_keys: bool,
}

impl Answer for LeaseTimeLeft {
    fn simple(&self, _: KeyStyle, page: &mut Vec<u8>) {
        let LeaseTimeToLiveResponse { id, ttl, granted_ttl, keys, .. } = &self.reply;
        if (*granted_ttl, *ttl) == (0, -1) {
            page.extend(format!("lease {id:016x} already expired\n").into_bytes());
            return;
        }
        let text = format!("lease {id:016x} granted with TTL({granted_ttl}s), remaining({ttl}s)");
        page.extend(text.into_bytes());
        if self.has_keys {
            page.extend(b", attached keys([");
            page.extend(keys.join(&b' '));
            page.extend(b"])");
        }
        page.push(b'\n');
    }

    fn fields(&self, style: KeyStyle) -> Option<Fields> {
        let mut fields = Fields::of(self.reply.header.as_ref(), style);
        fields.lease("ID", self.reply.id, style);
        fields.value("TTL", self.reply.ttl);
        fields.value("GrantedTTL", self.reply.granted_ttl);
        self.reply.keys.iter().for_each(|key| fields.text("Key", key));
        Some(fields)
    }

    fn json(&self, _: KeyStyle) -> String {
        let LeaseTimeToLiveResponse { header, id, ttl, granted_ttl, keys } = &self.reply;
        let encoded = keys.iter().map(|key| format!("\"{}\"", STANDARD.encode(key)));
        let keys = match keys.is_empty() {
            true => "null".to_owned(),
            false => format!("[{}]", encoded.collect::<Vec<_>>().join(",")),
        };
        let more =
            format!("\"id\":{id},\"ttl\":{ttl},\"granted-ttl\":{granted_ttl},\"keys\":{keys}");
        flat(header.as_ref(), &more)
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(header_bytes(self.reply.header.as_ref()))
    }
}

/// The list of leases.
pub(in crate::ctl) struct Leases(pub(in crate::ctl) LeaseLeasesResponse);

impl Answer for Leases {
    fn simple(&self, _: KeyStyle, page: &mut Vec<u8>) {
        page.extend(format!("found {} leases\n", self.0.leases.len()).into_bytes());
        for lease in &self.0.leases {
            page.extend(format!("{:016x}\n", lease.id).into_bytes());
        }
    }

    fn fields(&self, style: KeyStyle) -> Option<Fields> {
        let mut fields = Fields::of(self.0.header.as_ref(), style);
        self.0.leases.iter().for_each(|lease| fields.lease("ID", lease.id, style));
        Some(fields)
    }

    fn json(&self, _: KeyStyle) -> String {
        let leases = self.0.leases.iter().map(|lease| format!("{{\"id\":{}}}", lease.id));
        let leases = leases.collect::<Vec<_>>().join(",");
        flat(self.0.header.as_ref(), &format!("\"leases\":[{leases}]"))
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(header_bytes(self.0.header.as_ref()))
    }
}
