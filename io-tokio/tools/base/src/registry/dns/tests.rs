use domain::base::{Name as WireName, ParsedName};
use domain::rdata::AllRecordData;

use super::*;

fn put(path: &str, value: &str) -> KeyValue {
    let key = format!("/skydns/test/example/{path}").into();
    let value = value.to_owned().into();
    KeyValue { key, value, ..KeyValue::default() }
}

fn server(keys: &[(&str, &str)]) -> impl Fn(&[u8], Option<u16>) -> Option<Vec<u8>> + use<> {
    fixed_server(keys.iter().map(|(path, value)| put(path, value)).collect())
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
        ("out", r#"{"host":"elsewhere.test","port":1}"#),
        ("mail", r#"{"host":"elsewhere.test","mail":true}"#),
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
        ("mail", Rtype::MX, "NOERROR mail 5 MX 10 elsewhere.test."),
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

const RULES: Rules = Rules { ttl: 5, records_max: 100, aliases_outside_hosts: false };

/// A registry of keys below `/skydns/test/example/`.
fn registry(keys: &[(impl AsRef<str>, impl AsRef<str>)]) -> Registry {
    let mut registry = Registry::new(vec!["skydns".parse().unwrap()], Policy::default());
    let changes = keys.iter().map(|(path, value)| Change::Put(put(path.as_ref(), value.as_ref())));
    let update = Update { revision: 1, changes: changes.collect(), detection: Detection::Prompt };
    registry.apply(Duration::ZERO, update, &BTreeMap::new());
    registry
}

/// The answer over TCP. Several registries are the data centres `east` and `west`.
fn ask(registries: &[&Registry], rules: Rules, name: &str, kind: Rtype, id: u8) -> String {
    let datacenters = if registries.len() > 1 { &["east", "west"][..] } else { &[] };
    let zones = Zones::new(&["example.test".parse().unwrap()], datacenters, &[], rules).unwrap();
    let mut packet = query(&format!("{name}.example.test"), kind, None);
    packet[1] = id;
    shown(&answer(&zones, registries, &packet, Transport::Tcp).unwrap().packet)
}

#[test]
fn hosts_with_names_give_their_addresses() {
    let registry = registry(&[
        ("one", r#"{"host":"192.0.2.1","ttl":2}"#),
        ("two", r#"{"host":"three.example.test"}"#),
        ("three", r#"{"host":"192.0.2.3"}"#),
        ("web/a", r#"{"host":"one.example.test","port":80}"#),
        ("web/b", r#"{"host":"two.example.test","port":80}"#),
        ("web/c", r#"{"host":"web.example.test","port":80}"#),
        ("far/a", r#"{"host":"a.test","port":80}"#),
    ]);
    let aliasing = Rules { aliases_outside_hosts: true, ..RULES };
    for (rules, name, kind, expected) in [
        (RULES, "web", Rtype::A, "NOERROR web 2 A 192.0.2.1, web 2 A 192.0.2.3"),
        (RULES, "far", Rtype::A, "NOERROR |SOA"),
        (RULES, "far", Rtype::SRV, "NOERROR far 5 SRV 10 100 80 a.test"),
        (aliasing, "far", Rtype::SRV, "NOERROR far 5 CNAME a.test."),
        (aliasing, "_far._tcp", Rtype::SRV, "NOERROR _far._tcp 5 SRV 10 100 80 a.test"),
    ] {
        assert_eq!(ask(&[&registry], rules, name, kind, 0), expected, "{name} {kind}");
    }
}

/// Tries every pair of these values, as a folder and as single keys.
#[test]
fn no_name_has_an_alias_beside_other_records() {
    let hosts = ["", "192.0.2.1", "one.example.test", "none.example.test", "a.test", "b.test"];
    let extras = ["", r#","port":80"#, r#","text":"a""#, r#","mail":true"#];
    let values = hosts.map(|host| extras.map(|extra| format!(r#"{{"host":"{host}"{extra}}}"#)));
    let values = values.as_flattened();
    let kinds = ["A", "AAAA", "SRV", "TXT", "MX", "NS", "SOA", "PTR", "CNAME", "ANY"];
    let mut aliases = 0;
    for (a, b) in values.iter().flat_map(|a| values.iter().map(move |b| (a, b))) {
        let registry = registry(&[("one", &values[4]), ("web/a", a), ("web/b", b)]);
        for name in ["web", "a.web"] {
            let is_alias = |(id, kind): (u8, &str)| {
                ask(&[&registry], RULES, name, kind.parse().unwrap(), id).contains("web 5 CNAME")
            };
            let count = (0..).zip(kinds).filter(|it| is_alias(*it)).count();
            assert!([0, kinds.len()].contains(&count), "{name}: {a} {b}");
            aliases += count;
        }
    }
    assert!(aliases > 0);
}

#[test]
fn large_service_gets_a_changing_selection_with_the_best_priority() {
    let instance = |n| {
        let priority = if n == 7 { 1 } else { 2 };
        (format!("web/{n}"), format!(r#"{{"host":"10.0.0.{n}","priority":{priority}}}"#))
    };
    let registry = registry(&(0..250).map(instance).collect::<Vec<_>>());
    let mut seen = std::collections::BTreeSet::new();
    for id in [0, 100, 200] {
        let text = ask(&[&registry], RULES, "web", Rtype::A, id);
        let addresses: Vec<_> = text.split([' ', ',']).filter(|it| it.starts_with("10.")).collect();
        assert_eq!(addresses.len(), 100);
        seen.extend(addresses.into_iter().map(str::to_owned));
        let text = ask(&[&registry], RULES, "web", Rtype::SRV, id);
        assert_eq!((text.matches(" SRV ").count(), text.matches(" SRV 1 ").count()), (100, 1));
    }
    assert_eq!(seen.len(), 250);
}

#[test]
fn reverse_name_with_a_key_has_no_other_pointer() {
    let own =
        KeyValue { key: "/skydns/arpa/in-addr/192/0/2/1".into(), ..put("", r#"{"host":"b"}"#) };
    let app = |n| put(&format!("app/{n}"), &format!(r#"{{"host":"192.0.2.{n}","targetstrip":1}}"#));
    let server = fixed_server(vec![own, app(1), app(2)]);
    for (n, end) in [(1, "5 PTR b."), (2, "5 PTR app")] {
        let name = format!("{n}.2.0.192.in-addr.arpa");
        let answer = server(&query(&name, Rtype::PTR, None), None).unwrap();
        assert_eq!(shown(&answer), format!("NOERROR {name} {end}"));
    }
}

#[test]
fn names_choose_a_data_centre_and_targets_keep_it() {
    let a = r#"{"host":"192.0.2.1","port":80}"#;
    let b = r#"{"host":"192.0.2.2","port":80}"#;
    let east = registry(&[("web/a", a), ("host", a)]);
    let west = registry(&[
        ("web/a", b),
        ("host", b),
        ("db/a", r#"{"host":"host.example.test","port":1}"#),
    ]);
    for (name, kind, expected) in [
        ("web", Rtype::A, "NOERROR web 5 A 192.0.2.1"),
        ("web.west.dc", Rtype::A, "NOERROR web.west.dc 5 A 192.0.2.2"),
        ("db", Rtype::A, "NOERROR db 5 A 192.0.2.2"),
        ("db", Rtype::SRV, "NOERROR db 5 SRV 10 100 1 host.west.dc||host.west.dc 5 A 192.0.2.2"),
        (
            "_web._tcp.west.dc",
            Rtype::SRV,
            "NOERROR _web._tcp.west.dc 5 SRV 10 100 80 a.web.west.dc||a.web.west.dc 5 A 192.0.2.2",
        ),
        ("db.east.dc", Rtype::A, "NXDOMAIN |SOA"),
        ("web.north.dc", Rtype::A, "NXDOMAIN |SOA"),
        ("dc", Rtype::A, "NOERROR |SOA"),
        ("_tcp.west.dc", Rtype::NS, "NOERROR |SOA"),
    ] {
        assert_eq!(ask(&[&east, &west], RULES, name, kind, 0), expected, "{name} {kind}");
    }
}

#[test]
fn cluster_that_was_never_read_denies_no_names_and_hides_no_others() {
    let unread = Registry::default();
    let read = registry(&[("web/a", r#"{"host":"192.0.2.1"}"#)]);
    for (registries, name, expected) in [
        (&[&unread][..], "web", "SERVFAIL"),
        (&[&unread, &read], "web", "NOERROR web 5 A 192.0.2.1"),
        (&[&unread, &read], "db", "SERVFAIL"),
        (&[&read, &unread], "db", "NXDOMAIN |SOA"),
        (&[&read, &unread], "web.west.dc", "SERVFAIL"),
    ] {
        assert_eq!(ask(registries, RULES, name, Rtype::A, 0), expected, "{name}");
    }
}
