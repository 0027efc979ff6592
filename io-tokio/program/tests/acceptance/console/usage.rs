//! The views of space and clients, sizes in the tree of keys, and the bar of the quota.

use std::net::SocketAddr;

use quorate_proto::usage::limits_request::Change;
use quorate_proto::usage::quorate_usage_client::QuorateUsageClient;
use quorate_proto::usage::{Limit, LimitsRequest};
use serde_json::{Value, json};

use super::{
    HOSTILE, assert_fits_phone, base64, call_as_page, expand, expect_texts, picture, start,
};
use crate::support::api::Api;
use crate::support::browser::Browser;
use crate::support::wire::ask;

/// Holds the page's requests until `release()`.
const HOLD_REQUESTS: &str = "{
    const [original, released] = [fetch, new Promise((it) => { window.release = it; })];
    window.fetch = (...request) => released.then(() => original(...request));
}";

/// Returns the HTTP status.
fn put_as(server: SocketAddr, agent: &str, key: &str, kilobytes: usize) -> u16 {
    let put = json!({ "key": base64(key), "value": base64(&"v".repeat(kilobytes * 1000)) });
    let header = format!("user-agent: {agent}\r\n");
    ask(server, "POST /v3/kv/put", &header, put.to_string().as_bytes()).0
}

pub(super) fn change_limits(api: &Api, change: Change) {
    let request = LimitsRequest { change: Some(change), force: true };
    api.answer(QuorateUsageClient::new(api.channel()).limits(request)).unwrap();
}

/// The texts of the cells of the first row that contains this text.
fn row(browser: &mut Browser, table: &str, text: &str) -> Vec<Value> {
    browser.wait_for_text(table, text);
    let cells = browser.eval(&format!(
        "[...[...document.querySelector('{table}').rows].find((it) => it.innerText.includes({}))
            .cells].map((it) => it.innerText.trim())",
        json!(text)
    ));
    serde_json::from_value(cells).unwrap()
}

/// Opens a view, which shows a sign of loading until the response arrives.
fn open_view(browser: &mut Browser, view: &str) {
    browser.eval(HOLD_REQUESTS);
    browser.press(&format!("#nav a[href='#{view}']"));
    let is_loading = format!("document.querySelector('#{view} .loading').checkVisibility()");
    browser.wait_until("the sign of loading", &is_loading);
    browser.eval("release()");
    browser.wait_until("the end of loading", &format!("!{is_loading}"));
}

#[test]
#[release_tier(covered_by = "console::login_is_required_and_limits_keys_to_the_users_prefix")]
fn views_name_the_prefix_and_the_client_that_fill_the_store() {
    let mut browser = Browser::start();
    let (cluster, consoles) = start(1);
    let server = cluster.members[0].client;
    let api = Api::new(server);
    for _ in 0..5 {
        assert_eq!(put_as(server, "reporter/2.1", "/apps/reports/daily", 60), 200);
    }
    for (name, kilobytes) in [("orders", 40), ("orders", 60), ("users", 70), ("config", 30)] {
        assert_eq!(put_as(server, "shop/1.4", &format!("/apps/{name}/eu"), kilobytes), 200);
    }
    let name = "reports".to_owned();
    let prefix = Some("/apps/reports/".into());
    let limit = Limit { name, prefix, stored_bytes: Some(250_000), ..Limit::default() };
    change_limits(&api, Change::Set(limit));
    assert_eq!(put_as(server, "reporter/2.1", "/apps/reports/daily", 60), 429);
    for _ in 0..7 {
        ask(server, "POST /v3/kv/range", "user-agent: poller/3.0\r\n", br#"{"key":"Lw=="}"#);
    }
    // The console only lists limits, whatever a request says.
    assert_eq!(call_as_page(consoles[0], "limits", "", r#"{"remove":"reports"}"#).0, 200);
    assert_eq!(call_as_page(consoles[0], "prefixes", "", r#"{"prefix":"?"}"#).0, 400);

    browser.resize(1280, 760);
    browser.open(&format!("http://{}/console/#keys", consoles[0]));
    expand(&mut browser, "reports/");
    browser.wait_for_text("#found .key-button .size", "60 kB + 240 kB history");
    open_view(&mut browser, "leases");
    see_clients(&mut browser);
    see_space(&mut browser, &api);
    see_hostile_names(&mut browser, server);
    assert_eq!(browser.page_errors(), [""; 0]);
}

fn see_clients(browser: &mut Browser) {
    open_view(browser, "clients");
    let client = row(browser, "#client-table", "reporter/2.1");
    assert_eq!(client[0], "127.0.0.1\nreporter/2.1");
    assert_eq!(client[3..7], ["300 kB", "1", "0", "0"]);
    // The client that wrote most has not made the most calls.
    let calls = "[...document.querySelectorAll('#client-table tbody tr:not(.error-row)')]
        .map((it) => parseInt(it.cells[1].innerText))";
    let calls: Vec<u64> = serde_json::from_value(browser.eval(calls)).unwrap();
    assert!(calls.is_sorted_by(|a, b| a >= b) && calls[0] > 6, "{calls:?}");
    picture(browser, "clients", "dark");
    open_view(browser, "limits");
    let limit =
        ["reports", "prefix /apps/reports/", "300 kB of 250 kB stored", "enforced", "0", "1"];
    assert_eq!(row(browser, "#limit-table", "reports"), limit);
}

fn see_space(browser: &mut Browser, api: &Api) {
    // Folders that are alone are entered at once.
    open_view(browser, "space");
    let reports = ["reports/", "60.0 %", "1", "60 kB", "240 kB", "5", "300 kB"];
    assert_eq!(row(browser, "#space-table", "reports/"), reports);
    let percents = browser.eval(
        "{ const area = (it) => it.offsetWidth * it.offsetHeight;
           [...document.querySelectorAll('#map .box')]
               .map((it) => Math.round(100 * area(it) / area(it.closest('#map')))) }",
    );
    assert_eq!(percents, json!([60, 20, 14, 6]));

    // The store's size settles when the writes have reached it.
    api.defragment().unwrap();
    let bytes = api.status().unwrap().db_size_in_use.unsigned_abs();
    assert_eq!(browser.eval("document.querySelector('#store .meter').classList.length"), 1);
    change_limits(api, Change::QuotaBytes(bytes * 100 / 87));
    browser.wait_until("an amber bar", "document.querySelector('#store .meter.warm')");
    picture(browser, "space", "light");
    change_limits(api, Change::QuotaBytes(0));

    browser.press_named("#map button", "reports/");
    assert_eq!(row(browser, "#space-table", "daily")[..2], ["daily", "100.0 %"]);
}

#[test]
#[release_tier(covered_by = "console::login_is_required_and_limits_keys_to_the_users_prefix")]
fn space_is_sorted_by_share_although_a_small_key_has_most_writes() {
    let mut browser = Browser::start();
    let (cluster, consoles) = start(1);
    let server = cluster.members[0].client;
    assert_eq!((put_as(server, "a", "large", 60), put_as(server, "a", "medium", 3)), (200, 200));
    let keys = (0..100).map(|it| (format!("busy/{it}"), Vec::new()));
    Api::new(server).put_all(keys).unwrap();
    browser.open(&format!("http://{}/console/#space", consoles[0]));
    expect_texts(&mut browser, "#space-table td:first-child", &["large", "medium", "busy/"]);
}

fn see_hostile_names(browser: &mut Browser, server: SocketAddr) {
    let key = format!("{HOSTILE}\u{202e}/{}", "w".repeat(300));
    assert_eq!(put_as(server, HOSTILE, &key, 200), 200);
    browser.press_named("#path button", "All keys");
    browser.press_named("#map button", &format!("{HOSTILE}\\u{{202e}}/"));
    browser.wait_for_text("#space-table", "www");
    assert_fits_phone(browser);
    open_view(browser, "clients");
    browser.wait_for_text("#client-table", HOSTILE);
    assert_fits_phone(browser);
    assert_eq!(browser.eval("document.querySelectorAll('img').length"), 0);
}
