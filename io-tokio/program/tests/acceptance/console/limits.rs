//! The console says when limits refuse calls: those of clients, and its own.

use std::net::SocketAddr;
use std::time::Duration;

use quorate_proto::usage::Limit;
use quorate_proto::usage::limits_request::Change;
use serde_json::json;

use super::charts::show_samples;
use super::usage::change_limits;
use super::{
    assert_fits_phone, base64, call, call_as_page, expand, expect_texts, find, grant, picture, put,
    set_up_users, start,
};
use crate::support::api::Api;
use crate::support::background::repeat_during;
use crate::support::browser::Browser;
use crate::support::wire::ask;

fn no_calls(name: &str) -> Limit {
    Limit { name: name.to_owned(), calls_per_second: Some(0), ..Limit::default() }
}

fn set(server: SocketAddr, limit: Limit) {
    change_limits(&Api::new(server), Change::Set(limit));
}

#[test]
fn limit_on_a_prefix_hides_only_that_folder_and_is_named_there() {
    let mut browser = Browser::start();
    let (cluster, consoles) = start(1);
    let server = cluster.members[0].client;
    for hundred in 0..2 {
        let keys = (0..100).map(|it| (format!("big/{hundred}{it:02}"), Vec::new()));
        Api::new(server).put_all(keys).unwrap();
    }
    put(server, "a", "first");
    put(server, "other/key", "readable");
    browser.open(&format!("http://{}/console/", consoles[0]));
    browser.wait_for_text("#tiles", "1 of 1");
    set(server, Limit { prefix: Some("big/".into()), ..no_calls("frozen") });
    browser.press("#nav a[href='#keys']");
    let refusal = "limit \"frozen\" is reached";
    expect_texts(&mut browser, "#found bdi", &["a", "big/", "other/"]);
    browser.wait_for_text("#found .folder", "at least 100 keys");
    browser.wait_for_text("#found .folder .refusal", refusal);
    expand(&mut browser, "big/");
    browser.wait_for_text("#found ul .wrong", refusal);
    expand(&mut browser, "other/");
    browser.press_named("#found ul .key-button", "key");
    browser.wait_for_text("#value", "readable");
    assert_fits_phone(&mut browser);

    browser.open(&format!("http://{}/console/#keys?key=big/001", consoles[0]));
    browser.wait_for_text("#key-wrong", refusal);
    expect_texts(&mut browser, "#value", &["not read"]);
    assert_eq!(browser.page_errors(), [""; 0]);
}

#[test]
#[release_tier(
    covered_by = "console::limits::limit_on_a_prefix_hides_only_that_folder_and_is_named_there"
)]
fn limit_on_the_viewers_address_is_named_in_each_view_that_it_affects() {
    let mut browser = Browser::start();
    let (cluster, consoles) = start(1);
    let server = cluster.members[0].client;
    grant(server, 0x51, "alive");
    let open = |browser: &mut Browser, view: &str| {
        browser.open(&format!("http://{}/console/#{view}", consoles[0]));
    };
    let address = Some("127.0.0.0/8".to_owned());
    let name = "office".to_owned();
    set(server, Limit { name, address: address.clone(), watches: Some(0), ..Limit::default() });
    let refusal = "limit \"office\" is reached";
    open(&mut browser, "keys?key=alive");
    browser.wait_for_text("#key-wrong", refusal);
    expect_texts(&mut browser, "#value", &["up"]);

    set(server, Limit { address, ..no_calls("office") });
    find(&mut browser, "", "");
    browser.wait_for_text("#find-wrong", refusal);
    browser.wait_for_text("#find-wrong", "Limits also apply to the console");
    for (view, place, text) in [
        ("services", "#service-wrong", refusal),
        ("watches?prefix=", "#follow-wrong", refusal),
        ("leases?lease=51&key=alive", "#lease-table #key-wrong", refusal),
        ("space", "#space-table", "alive"),
        ("clients", "#client-table", refusal),
        ("limits", "#limit-table", "office"),
        ("overview", "#tiles", "1 of 1"),
    ] {
        open(&mut browser, view);
        browser.wait_for_text(place, text);
    }
    assert_eq!(browser.page_errors(), [""; 0]);
}

#[test]
fn table_of_limits_tells_delayed_calls_from_refused_ones() {
    let mut browser = Browser::start();
    let (cluster, consoles) = start(1);
    let member = &cluster.members[0];
    let name = "slow".to_owned();
    let prefix = Some("/jobs/".into());
    set(member.client, Limit { name, prefix, calls_per_second: Some(1), ..Limit::default() });
    let api = member.api();
    while member.metric("quorate_limit_delays_total") == 0.0 {
        api.put("/jobs/1", Vec::new()).unwrap();
    }
    browser.open(&format!("http://{}/console/#limits", consoles[0]));
    expect_texts(&mut browser, "#limit-table td.n", &["1", "0"]);
}

#[test]
#[release_tier(covered_by = "console::limits::notice_counts_only_the_last_minute")]
fn overview_names_to_root_the_limits_that_refuse_at_any_member() {
    let mut browser = Browser::start();
    let (cluster, consoles) = start(2);
    let other = cluster.members[1].client;
    let jobs = Some("/jobs/".into());
    set(other, Limit { prefix: jobs.clone(), ..no_calls("jobs") });
    set(other, Limit { prefix: jobs, is_report_only: true, ..no_calls("dry-run") });
    let name = "reports".to_owned();
    let prefix = Some("/reports/".into());
    set(other, Limit { name, prefix, stored_bytes: Some(250_000), ..Limit::default() });
    browser.resize(1280, 760);
    browser.open(&format!("http://{}/console/", consoles[0]));
    let request = json!({ "key": base64("/jobs/1") }).to_string();
    let read = || assert_eq!(ask(other, "POST /v3/kv/range", "", request.as_bytes()).0, 429);
    repeat_during(Duration::from_millis(300), read, || {
        browser.wait_for_text("#limit-notice", "(jobs).");
    });
    assert_fits_phone(&mut browser);
    browser.press("#limit-notice a");
    expect_texts(&mut browser, "#limit-table b", &["dry-run", "jobs", "reports"]);
    picture(&mut browser, "limits", "light");
    assert_fits_phone(&mut browser);

    let server = cluster.members[0].client;
    set_up_users(server);
    for (name, password, is_named) in [("root", "rpw", true), ("alice", "apw", false)] {
        let login =
            call(server, "auth/authenticate", &json!({ "name": name, "password": password }));
        let token = format!("\nauthorization: {}", login["token"].as_str().unwrap());
        let (code, samples) = call_as_page(consoles[0], "samples", &token, "{}");
        assert_eq!((code, samples.contains("jobs")), (200, is_named), "{name}: {samples}");
    }
}

#[test]
fn notice_counts_only_the_last_minute() {
    let mut browser = Browser::start();
    let (_cluster, consoles) = start(1);
    browser.open(&format!("http://{}/console/", consoles[0]));
    let old = "{ age: 65, refusals: 900, delays: 900, refusingLimits: ['old'] }";
    for (recent, effects) in [
        ("delays: 1", "delayed 1 call"),
        ("refusals: 2, refusingLimits: ['b', 'a']", "refused 2 calls (a, b)"),
        ("refusals: 2, delays: 3", "refused 2 calls and delayed 3 calls"),
    ] {
        show_samples(&mut browser, &format!("[{old}, {{ age: 5, {recent} }}]"));
        browser.wait_for_text("#limit-notice", &format!("In the last minute, limits {effects}."));
    }
    show_samples(&mut browser, &format!("[{old}]"));
    browser.wait_until("no notice", "document.querySelector('#limit-notice').hidden");
}
