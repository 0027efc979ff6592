use domain::base::{Name as WireName, ParsedName};
use domain::rdata::AllRecordData;

use super::*;

fn server(keys: &[(&str, &str)]) -> impl Fn(&[u8], Option<u16>) -> Option<Vec<u8>> + use<> {
    let put = |(path, value): &(&str, &str)| KeyValue {
        key: format!("/skydns/test/example/{path}").into(),
        value: value.to_string().into(),
        ..KeyValue::default()
    };
    fixed_server(keys.iter().map(put).collect())
}

/// A query with the ID 0, and with this size and version of EDNS.
fn query(name: &str, kind: Rtype, edns: Option<(u16, u8)>) -> Vec<u8> {
    let mut builder = MessageBuilder::new_vec().question();
    builder.push((name.parse::<WireName<Vec<u8>>>().unwrap(), kind)).unwrap();
    let mut builder = builder.additional();
    if let Some((bytes, version)) = edns {
        let pushed = builder.opt(|opt| {
            opt.set_udp_payload_size(bytes);
            opt.set_version(version);
            Ok(())
        });
        pushed.unwrap();
    }
    builder.finish()
}

/// The code and the records of an answer, without the zone's name. `|` separates the sections.
fn shown(packet: &[u8]) -> String {
    let message = Message::from_octets(packet).unwrap();
    let sections = [message.answer(), message.authority(), message.additional()].map(|section| {
        let records = section.unwrap().limit_to::<AllRecordData<_, ParsedName<_>>>();
        let records = records.map(Result::unwrap).filter(|it| it.rtype() != Rtype::OPT);
        let show = records.map(|it| match it.rtype() {
            Rtype::SOA => "SOA".to_owned(),
            kind => format!("{} {} {kind} {}", it.owner(), it.ttl().as_secs(), it.data()),
        });
        show.collect::<Vec<_>>().join(", ")
    });
    let text = format!("{} {}", message.opt_rcode(), sections.join("|"));
    text.replace(".example.test.", "")
        .replace(".example.test", "")
        .trim_end_matches('|')
        .trim()
        .to_owned()
}

#[test]
fn names_have_the_records_of_their_instances() {
    let server = server(&[
        ("web/a", r#"{"host":"192.0.2.1","port":80,"ttl":3,"text":"hi"}"#),
        ("web/b", r#"{"host":"2001:db8::2","port":81,"weight":7,"priority":1}"#),
        ("www", r#"{"host":"web.example.test"}"#),
        ("out", r#"{"host":"elsewhere.test","port":1,"mail":true}"#),
        ("lost", r#"{"host":"none.example.test"}"#),
        ("ping", r#"{"host":"pong.example.test"}"#),
        ("pong", r#"{"host":"ping.example.test"}"#),
        ("cut/x", r#"{"host":"192.0.2.9","port":9,"targetstrip":1}"#),
        ("cut", r#"{"host":"192.0.2.10"}"#),
    ]);
    for (name, kind, expected) in [
        ("wEb", Rtype::A, "NOERROR wEb 3 A 192.0.2.1"),
        ("web", Rtype::AAAA, "NOERROR web 5 AAAA 2001:db8::2"),
        ("a.web", Rtype::TXT, "NOERROR a.web 3 TXT \"hi\""),
        ("b.web", Rtype::ANY, "NOERROR b.web 5 AAAA 2001:db8::2"),
        (
            "_web._tcp",
            Rtype::SRV,
            "NOERROR _web._tcp 3 SRV 1 7 81 b.web, _web._tcp 3 SRV 10 100 80 a.web\
             ||a.web 3 A 192.0.2.1, b.web 5 AAAA 2001:db8::2",
        ),
        ("b.web", Rtype::A, "NOERROR |SOA"),
        ("web", Rtype::NS, "NOERROR |SOA"),
        ("_tcp", Rtype::A, "NOERROR |SOA"),
        ("_web._tcp", Rtype::A, "NOERROR |SOA"),
        ("dns", Rtype::A, "NOERROR |SOA"),
        ("we", Rtype::A, "NXDOMAIN |SOA"),
        ("web/a", Rtype::A, "NXDOMAIN |SOA"),
        ("_none._tcp", Rtype::SRV, "NXDOMAIN |SOA"),
        ("www", Rtype::A, "NOERROR www 5 CNAME web, web 3 A 192.0.2.1"),
        ("www", Rtype::CNAME, "NOERROR www 5 CNAME web"),
        ("out", Rtype::A, "NOERROR out 5 CNAME elsewhere.test."),
        ("out", Rtype::MX, "NOERROR out 5 MX 10 elsewhere.test."),
        ("lost", Rtype::A, "NXDOMAIN lost 5 CNAME none|SOA"),
        ("ping", Rtype::A, "NOERROR ping 5 CNAME pong, pong 5 CNAME ping"),
        ("cut", Rtype::SRV, "NOERROR cut 5 SRV 10 100 9 cut||cut 5 A 192.0.2.9"),
        ("web", Rtype::AXFR, "REFUSED"),
    ] {
        let answer = server(&query(&format!("{name}.example.test"), kind, None), Some(512));
        assert_eq!(shown(&answer.unwrap()), expected, "{name} {kind}");
    }
    for (name, kind, expected) in [
        ("example.test", Rtype::SOA, "NOERROR SOA"),
        ("example.test", Rtype::NS, "NOERROR example.test 5 NS ns.dns||ns.dns 5 A 127.0.0.1"),
        ("1.2.0.192.in-addr.arpa", Rtype::PTR, "NOERROR 1.2.0.192.in-addr.arpa 5 PTR a.web"),
        ("1.2.0.192.in-addr.arpa", Rtype::A, "NOERROR |SOA"),
        ("2.0.192.in-addr.arpa", Rtype::PTR, "NOERROR |SOA"),
        ("3.2.0.192.in-addr.arpa", Rtype::PTR, "NXDOMAIN |SOA"),
        ("elsewhere.test", Rtype::A, "REFUSED"),
    ] {
        assert_eq!(shown(&server(&query(name, kind, None), None).unwrap()), expected, "{name}");
    }
}

#[test]
fn answers_fit_their_transport_and_say_when_they_are_cut() {
    let instance =
        |n| (format!("web/{n}"), format!(r#"{{"host":"10.0.{}.{}"}}"#, n / 256, n % 256));
    let keys: Vec<_> = (0..400).map(instance).collect();
    let server =
        server(&keys.iter().map(|(key, value)| (&key[..], &value[..])).collect::<Vec<_>>());
    for (kind, edns, transport, expected) in [
        (Rtype::A, None, Some(16384), (29, 498, true)),
        (Rtype::A, Some((100, 0)), Some(1232), (29, 509, true)),
        (Rtype::A, Some((4096, 0)), Some(1232), (74, 1229, true)),
        (Rtype::A, Some((6445, 0)), Some(16384), (400, 6445, false)),
        (Rtype::A, Some((6444, 0)), Some(16384), (399, 6429, true)),
        (Rtype::A, Some((4096, 0)), Some(0), (0, 45, true)),
        (Rtype::A, None, None, (400, 6434, false)),
    ] {
        let packet = server(&query("web.example.test", kind, edns), transport).unwrap();
        let answer = Message::from_octets(&packet[..]).unwrap();
        assert_eq!(
            (answer.header_counts().ancount(), packet.len(), answer.header().tc()),
            expected
        );
        assert_eq!(answer.opt().is_some(), edns.is_some());
    }
    // Pointers of compressed names reach only the first 16 KiB.
    let text = shown(&server(&query("_web._tcp.example.test", Rtype::SRV, None), None).unwrap());
    assert_eq!((text.matches(" SRV ").count(), text.matches(".web 5 A ").count()), (400, 400));
}

#[test]
fn first_record_changes_from_query_to_query() {
    let server =
        server(&[("web/a", r#"{"host":"192.0.2.1"}"#), ("web/b", r#"{"host":"192.0.2.2"}"#)]);
    let mut packet = query("web.example.test", Rtype::A, None);
    assert!(shown(&server(&packet, None).unwrap()).ends_with("192.0.2.2"));
    packet[1] = 1;
    assert!(shown(&server(&packet, None).unwrap()).ends_with("192.0.2.1"));
}

#[test]
fn other_packets_get_an_error_or_nothing() {
    let server = server(&[]);
    let changed = |place: usize, byte| {
        let mut packet = query("example.test", Rtype::SOA, None);
        packet[place] = byte;
        server(&packet, Some(512)).map(|answer| shown(&answer))
    };
    assert_eq!((server(&[0; 11], None), changed(2, 0x80)), (None, None));
    assert_eq!(changed(2, 5 << 3).unwrap(), "NOTIMP");
    for (place, count) in [(5, 0), (5, 2), (7, 1), (11, 1), (12, 0xc0)] {
        assert_eq!(changed(place, count).unwrap(), "FORMERR", "{place}");
    }
    assert_eq!(changed(29, 3).unwrap(), "REFUSED", "the class CHAOS");
    let newer = server(&query("example.test", Rtype::SOA, Some((512, 1))), Some(512));
    assert_eq!(shown(&newer.unwrap()), "BADVERS");
}

#[test]
fn server_without_keys_yet_does_not_deny_names() {
    let zones = Zones::new(&["example.test".parse().unwrap()], 5, &[]).unwrap();
    let packet = query("web.example.test", Rtype::A, None);
    let answer = answer(&zones, &Registry::default(), &packet, Transport::Tcp).unwrap();
    assert_eq!(shown(&answer.packet), "SERVFAIL");
}
