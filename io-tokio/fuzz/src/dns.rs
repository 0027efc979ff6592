//! Any keys in the formats of services, and any packets to the DNS server that answers for them.

use domain::base::iana::Rtype;
use domain::base::{Message, MessageBuilder, Name, ParsedName};
use domain::rdata::AllRecordData;
use quorate_proto::mvccpb::KeyValue;
use quorate_tools::registry::fixed_server;

use crate::records::{self, Record};

/// A record of this kind is a key, a newline and a value. The others are packets.
const KEY: u8 = 0;
/// The largest datagram for each kind of packet: TCP, the rate limit, a network, loopback.
const TRANSPORTS: [Option<u16>; 4] = [None, Some(0), Some(1232), Some(16384)];
const KINDS: u8 = 5;
const HEADER_BYTES: usize = 12;

/// Runs one input.
///
/// # Panics
/// If an answer is missing, malformed or too large, or a key hides another.
pub fn run(input: &[u8]) {
    let (keys, packets): (Vec<_>, Vec<_>) =
        records::read(input).into_iter().partition(|record| record.kind % KINDS == KEY);
    let good = key(r#"/skydns/test/example/good/a {"host":"192.0.2.1"}"#);
    let server = fixed_server(keys.iter().chain([&good]).map(key_value).collect());
    for Record { kind, body } in packets {
        let transport = TRANSPORTS[usize::from(kind % KINDS - 1)];
        let query = Message::from_octets(&body[..]).ok().filter(|it| !it.header().qr());
        match (query, server(&body, transport)) {
            (Some(query), Some(answer)) => check(&query, &answer, transport),
            (query, answer) => assert!(query.is_none() && answer.is_none(), "queries are answered"),
        }
    }
    let answer = server(&query("good.example.test", Rtype::A), None).expect("an answer");
    assert!(answer.windows(4).any(|bytes| bytes == [192, 0, 2, 1]), "the good key is hidden");
}

fn check(query: &Message<&[u8]>, packet: &[u8], transport: Option<u16>) {
    let answer = Message::from_octets(packet).expect("a header");
    let header = answer.header();
    let counts = answer.header_counts();
    assert!(header.qr() && !header.ra() && header.id() == query.header().id());
    assert_eq!(answer.sole_question().ok(), query.sole_question().ok());
    for record in answer.iter() {
        let record = record.expect("a record").0;
        record.to_any_record::<AllRecordData<_, ParsedName<_>>>().expect("its data");
    }
    let wanted = query.opt().map_or(0, |opt| opt.udp_payload_size());
    let bytes_max = transport.map_or(u16::MAX, |bytes| bytes.min(wanted).max(512));
    assert!(packet.len() <= bytes_max.into(), "{} bytes", packet.len());
    if transport == Some(0) {
        // The name in a question may point into the header.
        assert!(packet.len() <= query.as_slice().len() + HEADER_BYTES && counts.ancount() == 0);
    }
}

fn key_value(record: &Record) -> KeyValue {
    let mut parts = record.body.splitn(2, |byte| *byte == b'\n').map(|part| part.to_vec().into());
    let key = parts.next().unwrap_or_default();
    let value = parts.next().unwrap_or_default();
    KeyValue { key, value, ..KeyValue::default() }
}

fn key(line: &str) -> Record {
    Record::new(KEY, line.replacen(' ', "\n", 1))
}

fn query(name: &str, kind: Rtype) -> Vec<u8> {
    let mut builder = MessageBuilder::new_vec().question();
    builder.push((name.parse::<Name<Vec<u8>>>().expect("a name"), kind)).expect("room");
    let mut builder = builder.additional();
    let pushed = builder.opt(|opt| {
        opt.set_udp_payload_size(600);
        Ok(())
    });
    pushed.expect("room");
    builder.finish()
}

/// For each of some names, keys of all formats, and queries of all types.
pub(crate) fn seeds() -> Vec<Vec<Record>> {
    let long = format!(r#"/skydns/test/example/web/c {{"text":"{}"}}"#, "x".repeat(600));
    let keys = [
        r#"/skydns/test/example/web/a {"host":"192.0.2.7","port":80,"mail":true,"ttl":9}"#,
        r#"/skydns/test/example/web/b {"host":"[::1]:80","targetstrip":1,"labels":{"a":1}}"#,
        r#"/skydns/test/example/www {"host":"web.example.test."}"#,
        r#"/grpc/web/d {"Addr":"192.0.2.8:80","Metadata":{"weight":3}}"#,
        "/go-zero/web/7 a.test:80",
        r#"/kratos/web/e {"endpoints":["grpc://192.0.2.9:90"]}"#,
        r#"/patroni/web/members/f {"conn_url":"p://f.test/","state":"running","role":"master"}"#,
        "/patroni/web/leader f",
        &long,
    ];
    let kinds = [Rtype::A, Rtype::AAAA, Rtype::SRV, Rtype::TXT, Rtype::PTR, Rtype::NS, Rtype::ANY];
    let names = ["", "web.", "www.", "_web._tcp."].map(|name| format!("{name}example.test"));
    let seed = |name: String| {
        let queries =
            (1..KINDS).cycle().zip(kinds).map(|(it, kind)| Record::new(it, query(&name, kind)));
        keys.into_iter().map(key).chain(queries).collect()
    };
    names.into_iter().chain(["7.2.0.192.in-addr.arpa".into()]).map(seed).collect()
}
