//! The charts of the overview: latencies by member, events, and axes.

use std::time::Duration;

use serde_json::json;

use super::{assert_fits_phone, expect_texts, fill, picture, start, start_prepared, with_traffic};
use crate::support::api::{Api, watch_all};
use crate::support::browser::{Browser, are_pictures_wanted};
use crate::support::{Cluster, Options, assert_eventually, let_pass};

/// Gives the page these samples in place of the member's. Each has the fields that differ from an
/// idle cluster's, and `ids` are those of the members.
pub(super) fn show_samples(browser: &mut Browser, samples: &str) {
    browser.wait_for_text("#members", "m0");
    browser.eval(&format!(
        "{{ const ids = [...document.querySelectorAll('#members .mono')].map((it) => it.innerText);
            const idle = {{ writes: 0, reads: 0, events: 0, bytes: 0, latencies: {{}}, refusals: 0,
                delays: 0, refusingLimits: [] }};
            const body = JSON.stringify({samples}.map((it) => ({{ ...idle, ...it }})));
            const original = fetch;
            window.fetch = async (path, options) =>
                path === 'samples' ? new Response(body) : original(path, options); }}"
    ));
    browser.press("#nav a[href='#overview']");
}

#[test]
fn axes_have_units_and_a_missing_latency_is_a_gap() {
    let mut browser = Browser::start();
    let (_cluster, consoles) = start(1);
    browser.open(&format!("http://{}/console/", consoles[0]));
    show_samples(
        &mut browser,
        "[{ age: 120, writes: 690, bytes: 2100000, latencies: { [ids[0]]: { syncs: 0.001 } } },
          { age: 90, latencies: { [ids[0]]: { syncs: 1 } } },
          { age: 60 },
          { age: 30, latencies: { [ids[0]]: { syncs: null } } },
          { age: 0, latencies: { [ids[0]]: { syncs: 0.1, reads: 0.0004, writes: null } } }]",
    );
    for (selector, texts) in [
        ("#latency-of-syncs .values span", &["1 ms", "10 ms", "100 ms", "1 s"][..]),
        ("#latency-of-syncs .times span", &["2 min ago", "60 s", "now"]),
        ("#latencies .legend", &["m0 –", "m0 ≤ 1 ms", "m0 100 ms"]),
        ("#charts .chart:first-child .values span", &["0", "400", "800"]),
        ("#charts .chart:last-child .values span", &["0 B", "2.0 MB", "4.0 MB"]),
    ] {
        expect_texts(&mut browser, selector, texts);
    }
    let paths =
        "[...document.querySelectorAll('#latencies .line')].map((it) => it.getAttribute('d'))";
    let syncs = "M0.00 100.00m-1 0h1L25.00 0.00M100.00 33.33m-1 0h1";
    assert_eventually(&json!(["", "M100.00 100.00m-1 0h1", syncs]), || browser.eval(paths));
    assert_fits_phone(&mut browser);
    assert_eq!(browser.page_errors(), [""; 0]);
}

/// Waits until the chart with this place among the rates shows a figure that fits the condition.
fn wait_for_rate(browser: &mut Browser, place: usize, condition: &str) {
    let rate =
        format!("parseFloat(document.querySelectorAll('#charts .number')[{place}]?.innerText)");
    browser.wait_until(&format!("chart {place} to be {condition}"), &format!("{rate} {condition}"));
}

#[test]
#[release_tier(covered_by = "console::charts::axes_have_units_and_a_missing_latency_is_a_gap")]
fn member_with_a_slow_disk_is_named_and_events_need_watches() {
    let mut browser = Browser::start();
    let mut cluster = Cluster::prepare(3, &Options::steady(&["--console"]));
    cluster.members[2].env.push(("QUORATE_FAULT_LOG".into(), "slow:300".into()));
    let (mut cluster, consoles) = start_prepared(cluster);
    let [first, second, slow] = [0, 1, 2].map(|place| cluster.members[place].client);
    fill(first);
    browser.resize(1280, 760);
    browser.open(&format!("http://{}/console/", consoles[0]));
    with_traffic(first, 1, || {
        wait_for_rate(&mut browser, 0, "> 0");
        wait_for_rate(&mut browser, 2, "=== 0");
        let api = Api::new(second);
        let _watch = api.wait(watch_all(api.channel(), 0)).unwrap();
        wait_for_rate(&mut browser, 2, "> 0");
        expect_texts(&mut browser, "#latency-of-syncs .top b", &["m2"]);
        // Only the first member has clients.
        for chart in ["writes", "reads"] {
            expect_texts(&mut browser, &format!("#latency-of-{chart} .top b"), &["m0"]);
        }
        if are_pictures_wanted() {
            with_traffic(second, 10, || {
                with_traffic(slow, 1, || {
                    let_pass(Duration::from_secs(45));
                    picture(&mut browser, "overview", "light");
                });
            });
        }
        cluster.members[2].kill();
        browser.wait_for_text("#latency-of-syncs .legend", "m2 –");
    });
    assert_eq!(browser.page_errors(), [""; 0]);
}
