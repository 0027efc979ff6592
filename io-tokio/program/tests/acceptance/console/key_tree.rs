//! The tree of keys and the search, with many keys and with unusual ones.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use super::{HOSTILE, assert_fits_phone, call, expand, find, put, start};
use crate::support::api::Api;
use crate::support::browser::Browser;

/// Counts the keys that the page receives, and lets the test hold its reads.
const OBSERVE_READS: &str = "{
    const original = fetch;
    window.received = 0;
    window.fetch = async (path, options) => {
        const response = await original(path, options);
        if (path !== 'v3/kv/range') return response;
        const { kvs = [] } = await response.clone().json();
        window.received += kvs.length;
        if (kvs.length && window.isHeld) await new Promise((it) => { window.release = it; });
        return response;
    };
}";

/// The texts of the selected elements, without the sizes, which arrive later.
fn texts(browser: &mut Browser, selector: &str) -> Value {
    browser.eval(&format!(
        "[...document.querySelectorAll({})].map((it) => it.innerText.split('\\n')
            .slice(0, it.querySelector('.size') ? -1 : undefined).join(' '))",
        json!(selector)
    ))
}

fn wait_for_keys(browser: &mut Browser, count: usize) {
    let claim = format!("document.querySelectorAll('#found .key-button').length === {count}");
    browser.wait_until(&format!("{count} keys"), &claim);
}

#[test]
#[release_tier(covered_by = "console::login_is_required_and_limits_keys_to_the_users_prefix")]
fn large_and_unusual_key_spaces_are_browsed_in_bounded_steps() {
    let mut browser = Browser::start();
    let (cluster, consoles) = start(1);
    let server = cluster.members[0].client;
    let api = Api::new(server);
    for hundred in 0..50 {
        let keys = (0..100).map(|it| format!("big/{:04}", hundred * 100 + it));
        api.put_all(keys.map(|key| (key, Vec::new()))).unwrap();
    }
    api.put_all((0..120).map(|it| (format!("many/{it:03}/key"), Vec::new()))).unwrap();
    let long = format!("odd/{}", "w".repeat(5000));
    let deep = format!("odd/{}", "d/".repeat(500));
    for key in ["big", "big0", "odd/", "odd//x", &format!("odd/{HOSTILE}/Grüße"), &long, &deep] {
        put(server, key, &"v".repeat(300));
    }
    let binary = BASE64_STANDARD.encode(b"odd/\xff\xff/\xfe");
    call(server, "kv/put", &json!({ "key": binary, "value": "/wA=" }));

    browser.resize(375, 667);
    browser.open(&format!("http://{}/console/", consoles[0]));
    browser.wait_for_text("#tiles", "1 of 1");
    browser.eval(OBSERVE_READS);
    browser.press("#nav a[href='#keys']");
    check_pages(&mut browser);
    check_detail_stays_at_its_row(&mut browser);
    check_unusual_names(&mut browser);
    check_search(&mut browser);
    assert_eq!(browser.page_errors(), Vec::<String>::new());
}

fn check_pages(browser: &mut Browser) {
    browser.wait_for_text("#found", "odd/");
    let root = ["big", "big/ 5,000 keys", "big0", "many/ 120 keys", "odd/ 6 keys"];
    assert_eq!(texts(browser, "#found button"), json!(root));
    let received = browser.eval("received").as_u64().unwrap();
    assert!((1..300).contains(&received), "the listing skips folders, but read {received} keys");

    expand(browser, "many/");
    browser.press_named("#found .status button", "Show more");
    browser.wait_for_text("#found", "119/");
    let folders: Vec<String> = (0..120).map(|it| format!("{it:03}/ 1 key")).collect();
    assert_eq!(texts(browser, "#found ul button"), json!(folders));
    browser.wait_until("sizes", "document.querySelectorAll('#found ul .size').length === 120");
    browser.press_named("#found .folder", "many/");

    expand(browser, "big/");
    wait_for_keys(browser, 2 + 100);
    browser.press_named("#found .status button", "Show more");
    wait_for_keys(browser, 2 + 200);
    let keys: Vec<String> = (0..200).map(|it| format!("{it:04}")).collect();
    assert_eq!(texts(browser, "#found ul .key-button"), json!(keys));
}

/// The second click closes a detail above the row, which must not move.
fn check_detail_stays_at_its_row(browser: &mut Browser) {
    for row in [150, 190] {
        let top = browser.eval(&format!(
            "window.row = document.querySelectorAll('#found ul .key-button')[{row}];
             row.scrollIntoView(); scrollBy(0, -150);
             Math.round(row.getBoundingClientRect().top)"
        ));
        browser.eval("row.click()");
        browser.wait_for_text("#history", "created");
        assert_eq!(texts(browser, "#key"), json!([format!("big/0{row}")]));
        assert_eq!(browser.eval("Math.round(row.getBoundingClientRect().top)"), top);
        let gap = "document.querySelector('#detail').getBoundingClientRect().top \
                   - row.getBoundingClientRect().bottom";
        assert!((0.0..20.0).contains(&browser.eval(gap).as_f64().unwrap()));
    }
    browser.press_named("#found .folder", "big/");
    assert_eq!(browser.eval("document.querySelector('#detail').hidden"), true);
}

fn check_unusual_names(browser: &mut Browser) {
    expand(browser, "odd/");
    browser.wait_for_text("#found", "0xffff2f");
    let hostile = format!("{HOSTILE}/ 1 key");
    let long = "w".repeat(1024) + "…";
    let names = ["(no name)", "/ 1 key", &hostile, "d/ 1 key", &long, "0xffff2f 1 key"];
    assert_eq!(texts(browser, "#found ul button"), json!(names));
    expand(browser, "0xffff2f");
    browser.press_named("#found .key-button", "0xfe");
    browser.wait_for_text("#value", "0000  ff 00");
    expand(browser, HOSTILE);
    browser.press_named("#found .key-button", "Grüße");
    browser.wait_for_text("#key", HOSTILE);
    assert_eq!(browser.eval("document.querySelectorAll('#keys img').length"), 0);
    for _ in 0..15 {
        expand(browser, "d/");
    }
    browser.press_named("#found .key-button", "www");
    browser.wait_for_text("#value", "vvv");
    assert_fits_phone(browser);
}

fn check_search(browser: &mut Browser) {
    find(browser, "", "GRÜ");
    browser.wait_for_text("#found .progress", "Found 1 in all 5,128 keys");
    assert_eq!(texts(browser, "#found .key-button"), json!([format!("odd/{HOSTILE}/Grüße")]));

    find(browser, "big/", "big");
    browser.wait_for_text("#found .progress", "Found 100 in the first 100 of 5,000 keys");
    browser.press_named("#found .status button", "Continue");
    browser.wait_for_text("#found .progress", "Found 200 in the first 200 of 5,000 keys");
    let keys: Vec<String> = (0..200).map(|it| format!("big/{it:04}")).collect();
    assert_eq!(texts(browser, "#found .key-button"), json!(keys));

    browser.eval("window.isHeld = true");
    find(browser, "big/", "4999");
    browser.wait_until("the first batch", "window.release");
    browser.press_named("#found .status button", "Stop");
    browser.eval("isHeld = false; release()");
    browser.wait_for_text("#found .status button", "Continue");
    browser.wait_for_text("#found .progress", "Found 0 in the first 2,000 of 5,000 keys");
    browser.press_named("#found .status button", "Continue");
    browser.wait_for_text("#found .progress", "Found 1 in all 5,000 keys");
}
