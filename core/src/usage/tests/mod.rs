mod limiter;

use alloc::string::{String, ToString as _};
use alloc::sync::Arc;
use alloc::vec::Vec;
use alloc::{format, vec};

use bytes::Bytes;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::usage::limits_request::Change;
use quorate_proto::usage::{Limit, PrefixesRequest};

use super::network::Network;
use super::*;
use crate::ids::LeaseId;
use crate::member::Limits;
use crate::mvcc::Mvcc;
use crate::rng::mix;
use crate::storage::Rows;

fn put_request(key: &str, bytes: usize) -> pb::PutRequest {
    pb::PutRequest { key: key.to_string().into(), value: vec![0; bytes].into(), ..<_>::default() }
}

fn for_user() -> Limit {
    Limit { name: "a".into(), user: Some("app".into()), ..Limit::default() }
}

#[test]
fn changes_that_are_unclear_or_cannot_hold_are_refused() {
    let valid = || Limit { watches: Some(1), ..for_user() };
    for (limit, words) in [
        (for_user(), "what the limit bounds"),
        (Limit { user: None, ..valid() }, "whom the limit concerns"),
        (Limit { name: "a\n".into(), ..valid() }, "the name of a limit"),
        (Limit { prefix: Some(Bytes::new()), ..valid() }, "1 to 256 bytes"),
        (Limit { address: Some("10.0.0.7:80".into()), ..valid() }, "no IP address"),
        (Limit { stored_bytes: Some(1), ..valid() }, "takes only a prefix"),
        (valid(), "runs on old"),
    ] {
        let error = Limits::default().changed(&Change::Set(limit), &["old".into()]).unwrap_err();
        assert!(error.contains(words), "{error}");
    }
    assert_eq!(Limits::default().changed(&Change::Remove("a".into()), &["old".into()]), Ok(None));
}

#[test]
fn networks_contain_their_addresses() {
    for (network, address, expected) in [
        ("10.0.0.7", "::ffff:10.0.0.7", Some(true)),
        ("10.0.0.7", "10.0.0.6", Some(false)),
        ("10.0.0.0/24", "10.0.0.255", Some(true)),
        ("0.0.0.0/0", "::1", Some(false)),
        ("::/0", "fe80::1", Some(true)),
        ("10.0.0.0/33", "10.0.0.0", None),
    ] {
        let found = Network::parse(network).map(|it| it.contains(address.parse().unwrap()));
        assert_eq!(found, expected, "{address} in {network}");
    }
}

#[test]
fn many_rare_keys_add_up_to_their_prefix() {
    let mut uses = PrefixUses::<8>::default();
    for number in 0..5_000 {
        uses.add(format!("/jobs/{:016x}/state", mix(number)).as_bytes(), 2, 0);
        uses.add(b"/hot", 1, 0);
    }
    let list: Vec<_> = uses.into_list().into_iter().map(|it| (it.prefix, it.calls)).collect();
    assert_eq!(list, [(Bytes::from("/jobs/"), 10_000), (Bytes::from("/hot"), 5_000)]);
}

#[test]
fn large_values_do_not_hide_frequent_calls_and_the_rest_keeps_its_prefix() {
    let mut uses = PrefixUses::<4>::default();
    uses.add(b"/a/large", 1, 1 << 30);
    uses.add(b"/a/often", 10, 10);
    uses.add(b"/a/rare", 1, 1);
    let prefixes: Vec<_> = uses.into_list().into_iter().map(|it| it.prefix).collect();
    assert_eq!(prefixes, ["/a/large", "/a/often", "/a/"]);
}

/// Returns the size of the record.
fn store(kv: &mut Mvcc, key: &str, bytes: usize) -> u64 {
    let put = put_request(key, bytes);
    let mut writer = kv.writer();
    writer.put(&put.key, &put.value, LeaseId(0));
    writer.finish().writes[0].value.as_ref().unwrap().len() as u64
}

#[test]
fn rows_name_the_large_prefixes_with_the_sizes_of_a_scan() {
    let mut kv = Mvcc::open(Arc::new(Rows::default())).unwrap();
    let pods = (0..9_000).map(|it| (format!("/r/pods/{}/{:x}", it % 300, mix(it)), 10));
    let flat = (0..2_000).map(|it| (format!("junk{it:06}"), 0));
    let large = (0..30).map(|it| (format!("/r/maps/team/{}", it % 3), 5_000));
    let stored: Vec<(u64, String)> =
        pods.chain(flat).chain(large).map(|(key, it)| (store(&mut kv, &key, it), key)).collect();
    for (prefix, only_children, first) in [
        ("", false, &["/r/", "/r/pods/", "/r/maps/team/", "/r/maps/team/0", "junk"][..]),
        ("/r/", true, &["/r/pods/", "/r/maps/"]),
    ] {
        let request = PrefixesRequest { prefix: prefix.into(), only_children, ..<_>::default() };
        let mut names = Vec::new();
        for row in prefixes(kv.now(), &request, &[]).unwrap().rows {
            let name = String::from_utf8(row.prefix.into()).unwrap();
            let sizes = row.sizes.unwrap();
            let scanned: u64 =
                stored.iter().filter(|it| it.1.starts_with(&name)).map(|it| it.0).sum();
            assert_eq!(sizes.live_bytes + sizes.history_bytes, scanned, "{name}");
            names.extend(first.iter().copied().filter(|it| *it == name));
        }
        assert_eq!(names, first);
    }
}

#[test]
fn large_key_is_listed_although_others_begin_with_it() {
    let mut kv = Mvcc::open(Arc::new(Rows::default())).unwrap();
    for (key, bytes) in [("/j/1", 90_000), ("/j/10", 1), ("/j/2", 80_000), ("/k/1", 1)] {
        store(&mut kv, key, bytes);
    }
    let request = PrefixesRequest { rows_max: 4, ..<_>::default() };
    let rows = prefixes(kv.now(), &request, &[]).unwrap().rows;
    assert_eq!(Vec::from_iter(rows.into_iter().map(|it| it.prefix)), ["/", "/j/", "/j/1", "/j/2"]);
}

#[test]
fn size_of_a_prefix_follows_writes_and_compactions_while_it_is_counted() {
    let mut kv = Mvcc::open(Arc::new(Rows::default())).unwrap();
    let mut newest = [0; 7];
    for step in 0..300 {
        let key = (mix(step) % 7) as usize;
        newest[key] = store(&mut kv, &format!("a/{key}"), step as usize);
        store(&mut kv, "b", 1);
        match step % 50 {
            30 => kv.size_prefixes([&b"a/"[..]].into_iter()),
            49 => _ = kv.compact(kv.revision()).unwrap(),
            _ => _ = kv.compact_slice(2).unwrap(),
        }
        kv.check_invariants();
    }
    while kv.compact_slice(2).unwrap().is_some() {}
    assert_eq!(kv.prefix_sizes(), [(Bytes::from("a/"), newest.iter().sum())]);
}
