//! Each view has a URL, which Back, Forward and a new page restore.

use std::net::SocketAddr;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::json;

use super::{
    HOSTILE, base64, call, expand, expect_texts, find, grant, log_in, put, set_up_users, start,
};
use crate::support::browser::Browser;
use crate::support::wait_for;

fn put_bytes(server: SocketAddr, key: &[u8], value: &str) {
    call(server, "kv/put", &json!({ "key": BASE64_STANDARD.encode(key), "value": base64(value) }));
}

fn expect_hash(browser: &mut Browser, hash: &str) {
    browser.wait_until(hash, &format!("location.hash === {}", json!(hash)));
}

fn paste_own_url(browser: &mut Browser) {
    let url = browser.eval("location.href");
    browser.open_anew(url.as_str().unwrap());
}

#[test]
fn keys_with_any_bytes_are_restored_by_back_and_by_their_url() {
    let mut browser = Browser::start();
    let (cluster, consoles) = start(1);
    let server = cluster.members[0].client;
    put(server, "k/a", "plain");
    let all_bytes = b"k/b".iter().copied().chain((0..=255).filter(|it| *it != b'/'));
    put_bytes(server, &all_bytes.collect::<Vec<_>>(), "all bytes");
    put(server, &format!("k/c%41&key=+#{HOSTILE}"), "markup");
    put_bytes(server, b"\xff\xff/z", "last");
    browser.open(&format!("http://{}/console/", consoles[0]));
    browser.wait_for_text("#tiles", "1 of 1");
    browser.press("#nav a[href='#keys']");
    expand(&mut browser, "k/");
    let keys = [("a", "plain"), ("0x6200", "all bytes"), ("c%41", "markup")];
    let urls = keys.map(|(name, value)| {
        browser.press_named("#found ul .key-button", name);
        expect_texts(&mut browser, "#value", &[value]);
        browser.eval("location.href")
    });
    for (url, value) in [(&urls[1], "all bytes"), (&urls[0], "plain")] {
        browser.eval("history.back()");
        expect_texts(&mut browser, "#found ul #value", &[value]);
        assert_eq!(browser.eval("location.href"), *url);
    }
    browser.eval("history.back()");
    browser.wait_until("no detail", "document.querySelector('#detail').hidden");
    browser.eval("history.back()");
    browser.wait_until("the overview", "!document.querySelector('#overview').hidden");

    for (url, (_, value)) in urls.iter().zip(keys) {
        browser.open_anew(url.as_str().unwrap());
        expect_texts(&mut browser, "#value", &[value]);
    }
    assert_eq!(browser.eval("document.querySelectorAll('img').length"), 0);
    for (fields, place, text) in [
        ("prefix=%ff", "#count", "1 key"),
        ("key=%zz%", "#value", "no such key"),
        ("prefix=k/&revision=2", "#count", "1 key at revision 2"),
    ] {
        browser.open_anew(&format!("http://{}/console/#keys?{fields}", consoles[0]));
        expect_texts(&mut browser, place, &[text]);
    }
    browser.fill("#revision", "");
    find(&mut browser, "k/", "<IMG ü");
    expect_hash(&mut browser, "#keys?prefix=k/&search=%3CIMG%20%C3%BC");
    paste_own_url(&mut browser);
    browser.wait_for_text("#found", "Found 0 in all 3 keys");
    assert_eq!(browser.eval("document.querySelector('#search').value"), "<IMG ü");
    assert_eq!(browser.page_errors(), [""; 0]);
}

#[test]
#[release_tier(
    covered_by = "console::urls::keys_with_any_bytes_are_restored_by_back_and_by_their_url"
)]
fn prefixes_and_leases_are_restored_by_back_and_by_their_url() {
    let mut browser = Browser::start();
    let (cluster, consoles) = start(1);
    let server = cluster.members[0].client;
    let page = format!("http://{}/console/", consoles[0]);
    for key in [&b"top/a/1"[..], b"top/\xff/in/1", b"top/\xff/in/2"] {
        put_bytes(server, key, "value");
    }
    browser.open(&format!("{page}#space"));
    expect_hash(&mut browser, "#space?prefix=top/");
    browser.press_named("#space-table button", "0xff2f");
    expect_hash(&mut browser, "#space?prefix=top/%FF/in/");
    browser.eval("history.back()");
    expect_texts(&mut browser, "#path button", &["All keys", "top/"]);
    browser.eval("history.forward()");
    expect_hash(&mut browser, "#space?prefix=top/%FF/in/");
    paste_own_url(&mut browser);
    expect_texts(&mut browser, "#path button", &["All keys", "top/", "0xff2f", "in/"]);

    // The table ends before the last lease.
    for id in (1..=101).rev() {
        grant(server, id, &format!("leased/{id}"));
    }
    browser.press("#nav a[href='#leases']");
    expect_texts(&mut browser, "#lease-table tr:nth-child(-n+3) a", &["1", "2", "3"]);
    browser.press_named("#lease-table button", "leased/10");
    expect_hash(&mut browser, "#leases?lease=a&key=leased/10");
    paste_own_url(&mut browser);
    expect_texts(&mut browser, "#lease-table #key", &["leased/10"]);
    browser.open(&format!("{page}#keys?key=leased/101"));
    browser.press_named("#facts a", "65");
    expect_texts(&mut browser, "#lease-table tr[aria-current] button", &["leased/101"]);
    browser.open(&format!("{page}#leases?lease=%3Cimg%3E"));
    browser.wait_for_text("#lease-wrong", "Lease <img> does not exist.");

    browser.open_anew(&format!("{page}#watches?prefix=top/%FF"));
    browser.wait_for_text("#follow-go", "Stop");
    wait_for("an event", || {
        put(server, "top/a/2", "not followed");
        put_bytes(server, b"top/\xff/new", "followed");
        browser.eval("document.querySelector('#events').innerText.includes('followed')") == true
    });
    assert_eq!(
        browser.eval("document.querySelector('#events').innerText.includes('top/a')"),
        false
    );

    set_up_users(server);
    browser.open_anew(&format!("{page}#keys?key=top/a/1"));
    log_in(&mut browser, "root", "rpw");
    expect_texts(&mut browser, "#value", &["value"]);
    assert_eq!(browser.page_errors(), [""; 0]);
}
