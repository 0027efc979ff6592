use std::net::Ipv4Addr;

use quorate_core::usage::{Access, KeyAccess};

use super::*;

fn put(accounts: &Accounts, (host, port): (u32, u16), key: String) {
    let address = Some((Ipv4Addr::from_bits(host), port).into());
    let key_accesses =
        &[KeyAccess { key: key.into(), access: Access::Put, bytes: 10, ..KeyAccess::default() }];
    let load = Load { calls: 1, ..Load::default() };
    let call = CallFigures { load, key_accesses, is_done: true, refusal: "" };
    accounts.count(&Origin { address, ..Origin::default() }, &call);
}

#[test]
fn heavy_client_stands_out_among_many_and_is_kept_for_an_hour() {
    let accounts = Accounts::default();
    let mut now = Time::ZERO;
    for number in 0..10_000 {
        put(&accounts, (1_000 + number, 1), format!("/light/{number}/key"));
        if number % 20 == 0 {
            put(&accounts, (7, number as u16), format!("/heavy/{}", number % 3));
        }
    }
    let mut pass = |minutes| {
        for _ in 0..minutes * 12 {
            now += SLICE;
            accounts.end_slice(now);
        }
        now
    };
    let later = pass(59);
    let MemberFigures { clients, writes, .. } = accounts.figures(later, 0);
    let ClientsResponse { total, clients, seconds, .. } = clients.unwrap();
    assert_eq!((total.unwrap().calls, clients.len(), seconds), (10_500, 96, 59 * 60));
    let load = Load { calls: 500, written_bytes: 5_000, ..Load::default() };
    assert_eq!((&*clients[0].address, clients[0].load), ("0.0.0.7", Some(load)));
    assert!(clients[0].prefixes[0].prefix.starts_with(b"/heavy/"));
    assert_eq!((&writes[0].prefix[..], writes[0].calls), (&b"/light/"[..], 10_000));

    assert_eq!(accounts.figures(later, 600).writes, []);
    assert_eq!(accounts.figures(pass(3), 0).clients.unwrap().clients, []);
}

fn peak_kib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    status.split("VmHWM:").nth(1).unwrap().split_whitespace().next().unwrap().parse().unwrap()
}

#[test]
#[ignore = "measures the memory of its process, so it must run alone"]
fn hour_with_a_million_prefixes_and_10_000_clients_fits_in_20_mib() {
    let before = peak_kib();
    let accounts = Accounts::default();
    let mut now = Time::ZERO;
    for number in 0..1_000_000_u32 {
        let key = format!("/registry/configmaps/{:08x}/{number:040}", number.reverse_bits());
        put(&accounts, (number / 2 % 10_000, 1), key);
        if number % 1_380 == 0 {
            now += SLICE;
            accounts.end_slice(now);
        }
    }
    assert_eq!(accounts.figures(now, 0).clients.unwrap().total.unwrap().calls, 1_000_000);
    let kib = peak_kib() - before;
    eprintln!("the figures took {kib} KiB");
    assert!(kib < 20 << 10);
}
