//! Entries that set a row of `meta` which etcd and earlier releases do not have.
//!
//! Such an entry sets a member's attributes to their current values, and carries the row's name and
//! value (in hex) in the `username` of its header. Programs that do not know the row apply the
//! entry without effect. So the row is left out of the digest, the hash by which members compare
//! their states.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use prost::Message;
use quorate_proto::etcdserverpb::{InternalRaftRequest, Member, RequestHeader};
use quorate_proto::membershippb::{Attributes, ClusterMemberAttrSetRequest};

use crate::error::StorageFault;
use crate::storage::{StateRead, Table, Write};

pub(crate) fn load<M: Message + Default>(
    name: &str,
    snapshot: &dyn StateRead,
) -> Result<M, StorageFault> {
    let row = snapshot.get(Table::Meta, name.as_bytes())?;
    Ok(row.and_then(|row| M::decode(row).ok()).unwrap_or_default())
}

pub(crate) fn row(name: &'static str, value: &impl Message) -> Write {
    let key = Bytes::from_static(name.as_bytes());
    Write { table: Table::Meta, key, value: Some(value.encode_to_vec().into()) }
}

/// The request by which a member sets the row.
pub(crate) fn request(name: &str, value: &impl Message, member: &Member) -> InternalRaftRequest {
    let bytes: String = value.encode_to_vec().iter().map(|it| format!(" {it:02x}")).collect();
    let header = RequestHeader { username: format!("{name}{bytes}"), ..<_>::default() };
    let name = member.name.clone();
    let client_urls = member.client_ur_ls.clone();
    let member_attributes = Some(Attributes { name, client_urls });
    let set = ClusterMemberAttrSetRequest { member_id: member.id, member_attributes };
    InternalRaftRequest {
        header: Some(header),
        cluster_member_attr_set: Some(set.into()),
        ..InternalRaftRequest::default()
    }
}

/// The value in such a request. A client cannot forge one by its choice of user name, because
/// clients cannot set a member's attributes.
pub(crate) fn parse<M: Message + Default>(name: &str, request: &InternalRaftRequest) -> Option<M> {
    request.cluster_member_attr_set.as_ref()?;
    let bytes = request.header.as_ref()?.username.strip_prefix(name)?.split_whitespace();
    let bytes: Option<Vec<u8>> = bytes.map(|it| u8::from_str_radix(it, 16).ok()).collect();
    M::decode(&bytes?[..]).ok()
}
