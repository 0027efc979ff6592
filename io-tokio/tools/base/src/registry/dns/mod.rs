//! Answers DNS packets from registries, as a pure function.
//!
//! ```text
//!   packet --> question --> search.rs --> as many records as fit --> packet
//! ```
//!
//! Invariants
//! - A response gets no answer, and no answer is longer than its client and transport allow.
//! - Work is bounded, whatever the size of the registry.
//! - A name that is an alias is one for every type of question.
//! - Nothing is asked of another server.

mod rate_limit;
mod records;
mod search;
mod zones;

use std::collections::BTreeMap;
use std::ops::Deref;
use std::time::Duration;

use domain::base::iana::{Class, Opcode, OptRcode, Rtype};
use domain::base::message_builder::RecordSectionBuilder;
use domain::base::opt::{Opt, OptRecord};
use domain::base::{Message, MessageBuilder, StaticCompressor, ToName, Ttl};
use quorate_proto::mvccpb::KeyValue;

pub(crate) use rate_limit::RateLimit;
use records::{LookupResult, RecordSet};
pub(crate) use zones::{Rules, Zones};

use super::state::{Change, Detection, Name, Policy, Registry, Source, Update};

/// Largest datagram for a client without EDNS.
const PLAIN_BYTES_MAX: u16 = 512;
/// Largest datagram that crosses networks without fragments.
pub(crate) const REMOTE_BYTES_MAX: u16 = 1232;
/// Largest datagram on loopback.
pub(crate) const LOCAL_BYTES_MAX: u16 = 16384;
/// Size of an OPT record without options.
const OPT_BYTES: usize = 11;

/// The way by which a query came.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transport {
    Udp {
        bytes_max: u16,
    },
    /// UDP above the rate limit. The answer has no records, and sends the client to TCP.
    Limited,
    Tcp,
}

/// An answer, ready to be sent.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) packet: Vec<u8>,
    pub(crate) code: OptRcode,
    /// A service that has no address, because its hosts are outside the zones.
    pub(crate) without_address: Option<Name>,
}

type Target = StaticCompressor<Vec<u8>>;

/// Answers a packet, unless it is no query.
pub(crate) fn answer(
    zones: &Zones,
    registries: &[impl Deref<Target = Registry>],
    packet: &[u8],
    transport: Transport,
) -> Option<Answer> {
    let query = Message::from_octets(packet).ok().filter(|it| !it.header().qr())?;
    let question = query.sole_question().ok();
    let edns = edns(&query);
    let opt = edns.as_ref().and_then(Option::as_ref);
    let wanted = opt.map_or(0, OptRecord::udp_payload_size);
    let bytes_max = usize::from(match transport {
        Transport::Udp { bytes_max } => wanted.min(bytes_max).max(PLAIN_BYTES_MAX),
        Transport::Limited => PLAIN_BYTES_MAX,
        Transport::Tcp => u16::MAX,
    });
    let found = match &question {
        _ if query.header().opcode() != Opcode::QUERY => LookupResult::error(OptRcode::NOTIMP),
        _ if edns.is_none() => LookupResult::error(OptRcode::FORMERR),
        _ if opt.is_some_and(|opt| opt.version() > 0) => LookupResult::error(OptRcode::BADVERS),
        None => LookupResult::error(OptRcode::FORMERR),
        Some(it) if ![Class::IN, Class::ANY].contains(&it.qclass()) => LookupResult::refused(),
        Some(it) if [Rtype::AXFR, Rtype::IXFR].contains(&it.qtype()) => LookupResult::refused(),
        Some(_) if transport == Transport::Limited => {
            LookupResult { is_cut: true, ..LookupResult::default() }
        }
        Some(question) => {
            let name = Name::of_labels(question.qname().iter().rev().map(|it| it.as_slice()));
            search::find(zones, registries, &name, question.qtype(), bytes_max, query.header().id())
        }
    };

    let mut builder = MessageBuilder::from_target(Target::new(Vec::with_capacity(512))).ok()?;
    // The builder's limit is the first size that is too large.
    builder.set_push_limit(bytes_max + 1 - opt.map_or(0, |_| OPT_BYTES));
    let mut builder = builder.question();
    question.iter().try_for_each(|question| builder.push(question)).ok()?;
    let queried = question.as_ref().map(|it| it.qname());
    let turn = query.header().id().into();
    let mut builder = builder.answer();
    let mut fits = found.answers.iter().all(|set| push(&mut builder, set, queried, turn));
    let mut builder = builder.authority();
    fits = fits && found.authority.iter().all(|set| push(&mut builder, set, queried, turn));
    let mut builder = builder.additional();
    // A client asks for those that do not fit.
    let _ = fits && found.additional.iter().all(|set| push(&mut builder, set, queried, turn));
    if let Some(opt) = opt {
        builder.clear_push_limit();
        let pushed = builder.opt(|own| {
            own.set_udp_payload_size(REMOTE_BYTES_MAX);
            own.set_dnssec_ok(opt.dnssec_ok());
            own.set_rcode(found.code);
            Ok(())
        });
        pushed.ok()?;
    }
    let header = builder.header_mut();
    header.set_id(query.header().id());
    header.set_qr(true);
    header.set_opcode(query.header().opcode());
    header.set_rd(query.header().rd());
    header.set_cd(query.header().cd());
    header.set_aa([OptRcode::NOERROR, OptRcode::NXDOMAIN].contains(&found.code));
    header.set_tc((found.is_cut || !fits) && transport != Transport::Tcp);
    header.set_rcode(found.code.rcode());
    let LookupResult { code, without_address, .. } = found;
    Some(Answer { packet: builder.finish().into_target(), code, without_address })
}

/// The OPT record of a query, if it has one. `None` if the query is malformed.
fn edns<'a>(query: &'a Message<&'a [u8]>) -> Option<Option<OptRecord<&'a [u8]>>> {
    let mut records = query.additional().ok()?.limit_to::<Opt<_>>();
    let first = records.next().transpose().ok()?;
    records.next().is_none().then(|| first.map(OptRecord::from_record))
}

/// Adds records, and returns whether all fit. `turn` chooses the first, which many clients take.
fn push(
    section: &mut impl RecordSectionBuilder<Target>,
    set: &RecordSet,
    queried: Option<&impl ToName>,
    turn: usize,
) -> bool {
    let count = set.records.len();
    let ttl = Ttl::from_secs(set.ttl);
    let mut records = set.records.iter().cycle().skip(turn % count.max(1)).take(count);
    records.all(|data| match (&set.owner, queried) {
        (Some(owner), _) => section.push((owner, ttl, data)).is_ok(),
        (None, queried) => queried.is_some_and(|owner| section.push((owner, ttl, data)).is_ok()),
    })
}

/// A server of fixed keys, for the fuzz target and tests. It reads all formats, each below the
/// prefix `/FORMAT/`, and serves `example.test` and `in-addr.arpa`. It takes a packet, and the
/// largest datagram: `None` for TCP, 0 above the rate limit.
pub fn fixed_server(keys: Vec<KeyValue>) -> impl Fn(&[u8], Option<u16>) -> Option<Vec<u8>> {
    let names = ["example.test", "in-addr.arpa"].map(|it| it.parse::<Name>().expect("a name"));
    let source = |name| format!("{name}:/{name}/").parse::<Source>().expect("a format");
    let sources = ["skydns", "grpc", "go-zero", "kratos", "patroni"].map(source);
    let sources = sources.map(|source| source.in_zones(&names)).into();
    let mut registry = Registry::new(sources, Policy::default()).with_pointers();
    let changes = keys.into_iter().map(Change::Put).collect();
    registry.apply(
        Duration::ZERO,
        Update { revision: 1, changes, detection: Detection::Prompt },
        &BTreeMap::new(),
    );
    let rules = Rules { ttl: 5, records_max: usize::MAX, aliases_outside_hosts: false };
    let zones = Zones::new(&names, &[], &[[127, 0, 0, 1].into()], rules).expect("short names");
    move |packet, bytes_max| {
        let transport = match bytes_max {
            None => Transport::Tcp,
            Some(0) => Transport::Limited,
            Some(bytes_max) => Transport::Udp { bytes_max },
        };
        answer(&zones, &[&registry], packet, transport).map(|answer| answer.packet)
    }
}

#[cfg(test)]
mod tests;
