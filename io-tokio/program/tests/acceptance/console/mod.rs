//! The web console: in a real browser, and with hostile requests.
//!
//! ```text
//! QUORATE_ACCEPT_PICTURES=1   save screenshots to docs/pictures
//! ```

mod backup;
mod charts;
mod key_tree;
mod limits;
mod plan;
mod services;
mod urls;
mod usage;

use std::net::SocketAddr;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use crate::linked;
use crate::support::background::repeat_during;
use crate::support::browser::{Browser, are_pictures_wanted, keep_picture};
use crate::support::terminal::Terminal;
use crate::support::wire::{Exchange, ask};
use crate::support::{self, Cluster, Options, free_addr, let_pass};

/// A key that contains HTML, which would change the title if it were interpreted.
const HOSTILE: &str = "<img src=x onerror=\"document.title='taken over'\">";

/// Starts a cluster with consoles, and returns their addresses.
fn start(size: usize) -> (Cluster, Vec<SocketAddr>) {
    start_with(size, &["--console", "--bcrypt-cost=4"])
}

/// Starts a cluster with these flags, and returns the addresses of its members' metrics.
fn start_with(size: usize, flags: &[&str]) -> (Cluster, Vec<SocketAddr>) {
    start_prepared(Cluster::prepare(size, &Options::steady(flags)))
}

fn start_prepared(mut cluster: Cluster) -> (Cluster, Vec<SocketAddr>) {
    let consoles: Vec<_> = cluster.members.iter().map(|_| free_addr()).collect();
    for (member, address) in cluster.members.iter_mut().zip(&consoles) {
        member.replace_flag("listen-metrics-urls", &format!("http://{address}"));
    }
    cluster.start_prepared();
    (cluster, consoles)
}

fn base64(text: &str) -> String {
    BASE64_STANDARD.encode(text)
}

/// Makes a call through a member's JSON gateway, which must succeed.
fn call(member: SocketAddr, path: &str, body: &Value) -> Value {
    let (code, text) = ask(member, &format!("POST /v3/{path}"), "", body.to_string().as_bytes());
    assert_eq!(code, 200, "{path} {body}: {text}");
    serde_json::from_str(&text).expect("JSON")
}

fn put(member: SocketAddr, key: &str, value: &str) {
    call(member, "kv/put", &json!({ "key": base64(key), "value": base64(value) }));
}

fn limits(rate: u32, burst: u32) -> String {
    json!({ "rate": rate, "burst": burst, "unit": "second" }).to_string()
}

/// Puts realistic keys, and gives one of them a history.
fn fill(member: SocketAddr) {
    for (service, port) in [("billing", 8301), ("checkout", 8302), ("search", 8303)] {
        for zone in ["a", "b"] {
            let at = json!({ "address": format!("10.0.{zone}.7:{port}"), "weight": 10 });
            put(member, &format!("services/{service}/{zone}"), &at.to_string());
        }
    }
    for (rate, burst) in [(100, 20), (100, 50), (250, 50)] {
        put(member, "config/limits", &limits(rate, burst));
    }
    call(member, "kv/deleterange", &json!({ "key": base64("config/limits") }));
    put(member, "config/limits", &limits(400, 80));
    put(member, "config/region", "eu-central");
    put(member, "config/greeting", "Grüße, \u{202e}olleh");
    put(member, "flags/new-checkout", "on");
    put(member, HOSTILE, "<script>document.title='taken over'</script>");
    call(member, "kv/put", &json!({ "key": base64("blobs/key"), "value": "/wABAv8=" }));
}

fn grant(member: SocketAddr, id: u64, key: &str) {
    call(member, "lease/grant", &json!({ "ID": id.to_string(), "TTL": "600" }));
    let put = json!({ "key": base64(key), "value": base64("up"), "lease": id.to_string() });
    call(member, "kv/put", &put);
}

/// Writes and reads from time to time during some work. Each write is a transaction with this many
/// puts, up to 40. A busy machine may refuse some writes.
fn with_traffic(member: SocketAddr, puts: u64, work: impl FnOnce()) {
    let mut turns = 0_u64..;
    let put = |order: u64| {
        let key = format!("orders/{:02}", order % 40);
        let value = format!("order {order}");
        json!({ "request_put": { "key": base64(&key), "value": base64(&value) } })
    };
    let write_and_read = || {
        let turn = turns.next().unwrap();
        let txn = json!({ "success": (turn..turn + puts).map(put).collect::<Vec<_>>() });
        for (path, body) in [("txn", txn), ("range", json!({ "key": base64("config/region") }))] {
            ask(member, &format!("POST /v3/kv/{path}"), "", body.to_string().as_bytes());
        }
        // The rate changes, so that the charts have a shape.
        let_pass(Duration::from_millis(25 * (turn / 60 % 3)));
    };
    repeat_during(Duration::from_millis(10), write_and_read, work);
}

/// The width and height of the browser's window.
fn window_size(browser: &mut Browser) -> (u32, u32) {
    serde_json::from_value(browser.eval("[innerWidth, innerHeight]")).unwrap()
}

/// Saves a screenshot for the manual, as high as the page's content.
fn picture(browser: &mut Browser, name: &str, scheme: &str) {
    if !are_pictures_wanted() {
        return;
    }
    let (width, height) = window_size(browser);
    browser.prefer(scheme);
    let content = browser.eval("document.activeElement.blur(); document.body.offsetHeight");
    browser.resize(width, serde_json::from_value(content).unwrap());
    let_pass(Duration::from_millis(700));
    keep_picture(&format!("console-{name}-{scheme}.png"), &browser.picture());
    browser.resize(width, height);
}

/// At a width of 375 px, nothing reaches beyond the window, and no part scrolls sideways.
fn assert_fits_phone(browser: &mut Browser) {
    let (width, height) = window_size(browser);
    browser.resize(375, 667);
    browser.wait_until("the narrow window", "innerWidth === 375");
    let too_wide = browser.eval(
        "[...document.querySelectorAll('html, body *')].filter((it) => {
            const style = getComputedStyle(it);
            const isCut = style.overflowX === 'hidden';
            const scrolls = !isCut && style.overflowX !== 'visible' || it.tagName === 'HTML';
            return it.tagName !== 'INPUT' && scrolls && it.scrollWidth > it.clientWidth
                || style.display !== 'inline' && it.getBoundingClientRect().right > 375;
        }).map((it) => it.outerHTML.slice(0, 80))",
    );
    assert_eq!(too_wide, json!([]));
    browser.resize(width, height);
}

/// Waits until the selected elements have exactly these texts.
fn expect_texts(browser: &mut Browser, selector: &str, texts: &[&str]) {
    let selector = json!(selector);
    let shown = format!("[...document.querySelectorAll({selector})].map((it) => it.textContent)");
    support::assert_eventually(&json!(texts), || browser.eval(&shown));
}

fn log_in(browser: &mut Browser, user: &str, password: &str) {
    browser.wait_until("the login", "!document.querySelector('#login').hidden");
    browser.fill("#user", user);
    browser.fill("#password", password);
    browser.press("#login button");
}

/// Submits the form of the keys.
fn find(browser: &mut Browser, prefix: &str, search: &str) {
    browser.fill("#prefix", prefix);
    browser.fill("#search", search);
    browser.press("#find button");
}

/// Opens the first closed folder with this text.
fn expand(browser: &mut Browser, folder: &str) {
    browser.press_named("#found .folder[aria-expanded=false]", folder);
}

fn see_overview(browser: &mut Browser, cluster: &mut Cluster) {
    browser.wait_for_text("#tiles", "3 of 3");
    browser.wait_for_text("#members", "leader");
    let rows = browser.eval("document.querySelectorAll('#members tbody tr').length");
    assert_eq!(rows, json!(3));
    for name in ["m0", "m1", "m2"] {
        browser.wait_for_text("#members tbody", name);
    }
    let roles = "[...document.querySelectorAll('#members .chip')].map((it) => it.innerText).sort()";
    assert_eq!(browser.eval(roles), json!(["follower", "follower", "leader"]));
    browser.wait_until(
        "a rate of writes",
        "parseFloat(document.querySelector('#charts .number').innerText) > 0",
    );
    // A member that is down is reported, and the others are still shown.
    cluster.members[2].kill();
    browser.wait_for_text("#tiles", "2 of 3");
    browser.wait_for_text("#members tbody tr:nth-child(3), #members tbody", "down");
    browser.wait_for_text("#tiles", "1 unreachable");
    assert_fits_phone(browser);
    cluster.members[2].start();
    browser.wait_for_text("#tiles", "3 of 3");
}

#[test]
#[release_tier(covered_by = "console::login_is_required_and_limits_keys_to_the_users_prefix")]
fn etcd_leader_is_shown_with_its_program_and_version() {
    let mut browser = Browser::start();
    // etcd must stay the leader.
    let (mut cluster, ctl) = crate::mixed::start_etcds_with(1, &Options::steady(&[]));
    let mut new = cluster.prepare_joiner(1);
    let console = free_addr();
    new.replace_flag("console", "true");
    new.replace_flag("listen-metrics-urls", &format!("http://{console}"));
    let new = crate::members::admit(&ctl, &cluster, new);
    cluster.members.push(new);
    let version = support::api::Api::new(cluster.members[0].client).status().unwrap().version;
    browser.open(&format!("http://{console}/console/"));
    browser.wait_for_text("#tiles", "2 of 2");
    browser.wait_for_text("#tiles .tile:nth-child(2)", "m0");
    let cells = "[...document.querySelectorAll('#members td:is(:nth-child(2), :nth-child(3))')]\
                 .map((it) => it.innerText.trim().split(/\\s+/).join(' '))";
    let programs = [format!("etcd {version}"), format!("Quorate {}", env!("CARGO_PKG_VERSION"))];
    assert_eq!(browser.eval(cells), json!(["leader", programs[0], "follower", programs[1]]));
    assert_eq!(browser.eval("document.querySelectorAll('.bad').length"), 0);
    with_traffic(cluster.members[1].client, 1, || {
        browser.wait_until(
            "a line",
            "document.querySelector('#latency-of-syncs .line.color-1[d^=M]')",
        );
    });
    assert_eq!(browser.eval("document.querySelectorAll('#latencies .color-0[d^=M]').length"), 0);
    cluster.members[0].kill();
    browser.wait_for_text("#members tbody tr:nth-child(1)", "down");
}

fn see_keys(browser: &mut Browser, member: SocketAddr) {
    browser.press("#nav a[href='#keys']");
    // HTML in a key and its value is shown as text.
    browser.press_named("#found .key-button", HOSTILE);
    browser.wait_for_text("#value", "<script>");
    assert_eq!(browser.eval("document.querySelectorAll('#keys img, #keys script').length"), 0);
    call(member, "kv/deleterange", &json!({ "key": base64(HOSTILE) }));
    browser.press("#find button");
    expand(browser, "config/");
    browser.press_named("#found button", "greeting");
    // Control characters for text direction are shown as escapes.
    browser.wait_for_text("#value", "Grüße, \\u{202e}olleh");
    browser.press_named("#found button", "limits");
    browser.wait_for_text("#value", "\"rate\": 400");
    browser.wait_until("history", "document.querySelectorAll('#history li').length === 5");
    let changes = "[...document.querySelectorAll('#history .what')].map((it) => it.innerText)";
    let expected = json!(["created", "deleted", "version 3", "version 2", "created"]);
    assert_eq!(browser.eval(changes), expected);
    browser.press_named("#history button", "version 3");
    browser.wait_for_text("#value-title", "compared with revision");
    browser.wait_for_text("#value .removed", "\"rate\": 100");
    browser.wait_for_text("#value .added", "\"rate\": 250");
    picture(browser, "history", "dark");
    assert_fits_phone(browser);
    // The folder and the key stay open when the keys are listed again.
    browser.press("#find button");
    browser.wait_for_text("#value", "\"rate\": 400");
    // The keys at an old revision, at which the key was temporarily deleted.
    let revision = browser.eval("document.querySelector('#history button.deleted span').innerText");
    browser.fill("#revision", revision.as_str().expect("a number"));
    find(browser, "config/", "");
    browser.wait_for_text("#count", "0 keys at revision");
    browser.fill("#revision", "1000000");
    browser.press("#find button");
    browser.wait_for_text("#find-wrong", "required revision is a future revision");
    browser.fill("#revision", "");
    // The only folder opens by itself.
    find(browser, "bl", "");
    browser.press_named("#found .key-button", "key");
    browser.wait_for_text("#value", "ff 00 01 02 ff");
}

/// The detail stays below its lease while the table is drawn again.
fn see_detail_below_lease(browser: &mut Browser) {
    browser.press_named("#lease-table button", "services/billing/a/alive");
    browser.wait_for_text("#lease-table #value", "up");
    let above = "document.querySelector('#detail').closest('tr').previousSibling";
    browser.eval(&format!("void (window.first = {above})"));
    browser.wait_until("the next update", &format!("{above} !== first"));
    assert_eq!(browser.eval(&format!("{above}.cells[0].innerText")), "51");
    picture(browser, "leases", "light");
    assert_fits_phone(browser);
}

#[test]
#[release_tier(covered_by = "console::login_is_required_and_limits_keys_to_the_users_prefix")]
fn views_show_members_keys_history_leases_watches_and_alarms() {
    let mut browser = Browser::start();
    let (mut cluster, consoles) = start(3);
    let first = cluster.members[0].client;
    fill(first);
    for (id, key) in [(0x51, "services/billing/a/alive"), (0x52, "services/search/b/alive")] {
        grant(first, id, key);
    }
    browser.resize(1280, 760);
    browser.open(&format!("http://{}/console", consoles[0]));
    with_traffic(first, 1, || {
        see_overview(&mut browser, &mut cluster);
        see_keys(&mut browser, first);
        browser.press("#nav a[href='#leases']");
        browser.wait_for_text("#lease-table", "services/search/b/alive");
        browser.wait_for_text("#lease-table", "600 s");
        let ids =
            "[...document.querySelectorAll('#lease-table td.mono')].map((it) => it.innerText)";
        assert_eq!(browser.eval(ids), json!(["51", "52"]));
        see_detail_below_lease(&mut browser);

        browser.press("#nav a[href='#watches']");
        browser.press("#follow-go");
        browser.wait_for_text("#events", "orders/");
        // The opened key is also watched while it is open.
        browser.wait_until(
            "both watches to be counted",
            "[...document.querySelectorAll('#watch-table tbody tr')].some(\
         (row) => row.cells[2]?.innerText === '2')",
        );
        picture(&mut browser, "watches", "dark");
        assert_fits_phone(&mut browser);
    });

    let member = browser.eval("document.querySelector('#watch-table .mono').innerText");
    let member = u64::from_str_radix(member.as_str().expect("an id"), 16).expect("hex");
    let alarm = json!({ "action": "ACTIVATE", "memberID": member.to_string(), "alarm": "NOSPACE" });
    call(first, "maintenance/alarm", &alarm);
    browser.wait_for_text("#alarms", "NOSPACE on m");
    browser.press("#nav a[href='#overview']");
    browser.wait_for_text("#members", "leader");
    browser.wait_until("red bars", "document.querySelectorAll('#members .quota .hot')[2]");
    assert_fits_phone(&mut browser);
    // A member takes samples for the charts although nobody has opened its console.
    let samples = || call_as_page(consoles[1], "samples", "", "").1;
    support::wait_for("a sample", || samples().contains("writes"));

    // Without a quorum, it shows what this member knows.
    cluster.members[1..].iter_mut().for_each(support::Member::kill);
    browser.wait_for_text("#members", "without leader");
    browser.press("#nav a[href='#keys']");
    find(&mut browser, "config/", "");
    browser.press_named("#found button", "region");
    browser.wait_for_text("#value", "eu-central");
    browser.press("#nav a[href='#leases']");
    browser.wait_for_text("#lease-table", "no leader");
    assert_ne!(browser.eval("document.title"), "taken over");
    assert_eq!(browser.page_errors(), [""; 0]);
}

/// `top` shows the same cluster on a terminal.
#[test]
fn top_shows_a_cluster_on_a_terminal() {
    let (cluster, _) = start(3);
    let first = cluster.members[0].client;
    fill(first);
    let program = linked().program;
    let line = format!("{program} ctl --endpoints={} top --interval=1s", cluster.endpoints());
    let terminal = Terminal::run(20, 112, &line);
    let is_written_to = || {
        let text = terminal.text();
        let parts = ["members 3/3", "NAME", "m0", "m1", "m2", "leader", "follower", "q: quit"];
        parts.iter().all(|part| text.contains(part)) && !text.contains(" 0 writes/s")
    };
    with_traffic(first, 1, || support::wait_for("a cluster that is written to", is_written_to));
    if !are_pictures_wanted() {
        return;
    }
    with_traffic(first, 1, || let_pass(Duration::from_secs(115)));
    let page = terminal.page();
    let mut browser = Browser::start();
    browser.resize(1280, 860);
    browser.open(&format!("data:text/html;base64,{}", base64(&page)));
    let size = browser.eval(
        "(() => { const it = document.querySelector('pre').getBoundingClientRect();\
         return [Math.ceil(it.width), Math.ceil(it.height)]; })()",
    );
    let side = |place: usize| u32::try_from(size[place].as_u64().expect("a size")).expect("small");
    browser.resize(side(0), side(1));
    keep_picture("ctl-top.png", &browser.picture());
}

/// Creates root, and alice, who may read below `a/`.
fn set_up_users(member: SocketAddr) {
    for (name, password) in [("root", "rpw"), ("alice", "apw")] {
        call(member, "auth/user/add", &json!({ "name": name, "password": password }));
    }
    call(member, "auth/role/add", &json!({ "name": "root" }));
    call(member, "auth/role/add", &json!({ "name": "app" }));
    let perm = json!({ "permType": "READ", "key": base64("a/"), "range_end": base64("a0") });
    call(member, "auth/role/grant", &json!({ "name": "app", "perm": perm }));
    for (user, role) in [("root", "root"), ("alice", "app")] {
        call(member, "auth/user/grant", &json!({ "user": user, "role": role }));
    }
    call(member, "auth/enable", &json!({}));
}

#[test]
fn login_is_required_and_limits_keys_to_the_users_prefix() {
    let mut browser = Browser::start();
    let (cluster, consoles) = start(1);
    let server = cluster.members[0].client;
    put(server, "a/1", "for alice");
    put(server, "a/folder/secret", "for alice");
    put(server, "b/1", "for root");
    set_up_users(server);
    browser.resize(560, 440);
    browser.open(&format!("http://{}/console/", consoles[0]));
    browser.wait_until("the login", "!document.querySelector('#login').hidden");
    let seen = "[...document.querySelectorAll('header, main')].filter((it) => !it.hidden)\
                .map((it) => it.id)";
    assert_eq!(browser.eval(seen), json!(["login"]));
    picture(&mut browser, "login", "light");
    assert_fits_phone(&mut browser);
    browser.fill("#user", "alice");
    browser.fill("#password", "wrong");
    browser.press("#login button");
    browser.wait_for_text("#login-wrong", "authentication failed");
    browser.fill("#password", "apw");
    browser.press("#login button");
    browser.wait_for_text("#tiles", "1 of 1");
    // The console has the permissions of its user.
    browser.press("#nav a[href='#keys']");
    browser.wait_for_text("#find-wrong", "permission denied. Enter a prefix that you may read.");
    find(&mut browser, "a/", "1");
    browser.wait_for_text("#found .progress", "Found 1 in all 2 keys");
    find(&mut browser, "a/", "");
    expand(&mut browser, "folder/");
    browser.press_named("#found .key-button", "secret");
    browser.wait_for_text("#value", "for alice");
    assert_fits_phone(&mut browser);
    for view in ["space", "limits", "clients"] {
        browser.press(&format!("#nav a[href='#{view}']"));
        browser.wait_for_text(&format!("#{view}-wrong"), "needs a login with the role root");
    }
    expect_texts(&mut browser, "#found :is(.size, .wrong:not(:empty))", &[]);
    // After a logout the data disappear.
    browser.press("#leave");
    assert_eq!(browser.eval(seen), json!(["login"]));
    assert_eq!(browser.eval("/for alice|secret/.test(document.body.textContent)"), false);
    log_in(&mut browser, "root", "rpw");
    browser.wait_for_text("#client-table", "alice");
    browser.press("#nav a[href='#space']");
    browser.press_named("#map button", "a/");
    browser.wait_for_text("#map", "folder/");
    browser.press("#leave");
    assert_eq!(browser.eval("/alice|folder/.test(document.body.textContent)"), false);
    assert_eq!(browser.eval("location.hash"), "#space");
    assert_eq!(browser.page_errors(), [""; 0]);
}

/// The console's answer to exactly these request lines.
fn send(console: SocketAddr, lines: &str, body: &str) -> (u16, String, String) {
    let head = format!("{lines}\ncontent-length: {}\n\n", body.len()).replace('\n', "\r\n");
    let mut exchange = Exchange::raw(console, &head, body.as_bytes());
    let code = exchange.status();
    let body = if exchange.is_chunked() { String::new() } else { exchange.body() };
    (code, exchange.head.clone(), body)
}

/// A call as the console's page makes it.
fn call_as_page(console: SocketAddr, path: &str, token: &str, body: &str) -> (u16, String) {
    let lines = format!(
        "POST /console/{path} HTTP/1.1\nhost: {console}\ncontent-type: application/json\n\
         sec-fetch-site: same-origin\norigin: http://{console}{token}"
    );
    let (code, _, body) = send(console, &lines, body);
    (code, body)
}

#[test]
fn calls_that_write_are_not_served() {
    let (cluster, consoles) = start(1);
    let server = cluster.members[0].client;
    let console = consoles[0];
    put(server, "a", "1");
    let key = json!({ "key": base64("a"), "value": base64("2") }).to_string();
    for path in [
        "v3/kv/put",
        "v3/kv/deleterange",
        "v3/kv/txn",
        "v3/kv/compaction",
        "v3/lease/grant",
        "v3/lease/revoke",
        "v3/lease/keepalive",
        "v3/cluster/member/remove",
        "v3/maintenance/alarm",
        "v3/maintenance/defragment",
        "v3/auth/enable",
        "v3/auth/user/add",
        "v3/lock/lock",
        "v3beta/kv/put",
        "v3/kv/range?/put",
        "%76%33/kv/put",
        "V3/kv/put",
    ] {
        let (code, body) = call_as_page(console, path, "", &key);
        let is_read = path.contains('?');
        assert_eq!(code, if is_read { 200 } else { 404 }, "{path}: {body}");
    }
    // These lead to a path above.
    for path in ["v3/../v3/kv/put", "v3/kv/range/../put", "/v3/kv/put"] {
        assert_eq!(call_as_page(console, path, "", &key).0, 307, "{path}");
    }
    assert_eq!(call_as_page(console, "v3/kv/range", "", &key).0, 200);
    let kept = call(server, "kv/range", &json!({ "key": base64("a") }));
    assert_eq!(kept["kvs"][0]["value"], json!(base64("1")));
    // This port serves the gateway only below `/console`, and the client port serves no console.
    assert_eq!(ask(console, "POST /v3/kv/range", "", b"{}").0, 404);
    assert_eq!(ask(server, "GET /console/", "", b"").0, 404);
    // A websocket would carry messages that are not checked.
    let upgrade = format!(
        "GET /console/v3/watch HTTP/1.1\nhost: {console}\nconnection: upgrade\n\
         upgrade: websocket\nsec-websocket-version: 13\n\
         sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ=="
    );
    assert_eq!(send(console, &upgrade, "").0, 405);
}

#[test]
fn requests_from_other_sites_are_refused() {
    let (_cluster, consoles) = start(1);
    let console = consoles[0];
    let page = |host: &str| send(console, &format!("GET /console/ HTTP/1.1\nhost: {host}"), "");
    let (code, head, body) = page(&console.to_string());
    assert_eq!(code, 200);
    assert!(body.contains("<title>Quorate</title>"));
    for part in [
        "content-security-policy: default-src 'none'; script-src 'sha256-",
        "frame-ancestors 'none'",
        "require-trusted-types-for 'script'; trusted-types 'none'",
        "\r\nx-content-type-options: nosniff",
        "\r\nx-frame-options: deny",
        "\r\nreferrer-policy: no-referrer",
        "\r\ncache-control: no-store",
        "\r\ncross-origin-opener-policy: same-origin",
    ] {
        assert!(head.contains(part), "{part} in {head}");
    }
    assert!(!head.contains("access-control"), "{head}");
    assert_eq!(page("localhost:1234").0, 200);
    // Foreign host names that resolve to this address.
    for host in ["evil.example", "127.0.0.1.evil.example:80", "localhost.evil.example"] {
        let (code, _, body) = page(host);
        assert_eq!(code, 421, "{body}");
    }
    // A foreign page that uses the correct host name.
    let lines = format!("POST /console/vitals HTTP/1.1\nhost: {console}\n");
    for (more, code) in [
        ("content-type: application/json", 200),
        ("content-type: text/plain", 403),
        ("content-type: application/json\norigin: http://evil.example", 403),
        ("content-type: application/json\nsec-fetch-site: cross-site", 403),
        ("x: y", 403),
    ] {
        let found = send(console, &format!("{lines}{more}"), "{}");
        assert_eq!(found.0, code, "{more}: {}", found.2);
    }
    let preflight = format!("OPTIONS /console/vitals HTTP/1.1\nhost: {console}\norigin: http://a");
    let (code, head, _) = send(console, &preflight, "");
    assert_eq!(code, 405);
    assert!(!head.contains("access-control"), "{head}");
}

#[test]
fn calls_without_a_valid_token_are_refused() {
    let (cluster, consoles) = start(1);
    let server = cluster.members[0].client;
    let console = consoles[0];
    put(server, "secret", "1");
    set_up_users(server);
    let everything = json!({ "key": "AA==", "range_end": "AA==" }).to_string();
    let create = format!("{{\"create_request\":{everything}}}");
    for (path, body) in [
        ("vitals", "{}"),
        ("services", "{}"),
        ("samples", "{}"),
        ("prefixes", "{}"),
        ("clients", "{}"),
        ("limits", "{}"),
        ("v3/kv/range", &everything),
        ("v3/lease/leases", "{}"),
        ("v3/lease/timetolive", "{\"ID\":\"1\"}"),
        ("v3/watch", &create),
    ] {
        for token in ["", "\nauthorization: guess.1", "\nauthorization: "] {
            let (code, body) = call_as_page(console, path, token, body);
            assert!(
                code == 400 || code == 401 || path == "v3/watch",
                "{path}{token}: {code} {body}"
            );
            assert!(!body.contains("revision"), "{path}{token}: {body}");
        }
    }
    let login = json!({ "name": "root", "password": "rpw" }).to_string();
    let (code, body) = call_as_page(console, "v3/auth/authenticate", "", &login);
    assert_eq!(code, 200);
    let answer: Value = serde_json::from_str(&body).expect("JSON");
    let token = format!("\nauthorization: {}", answer["token"].as_str().expect("a token"));
    assert_eq!(call_as_page(console, "vitals", &token, "{}").0, 200);
    assert_eq!(call_as_page(console, "v3/kv/range", &token, &everything).0, 200);
}

#[test]
fn console_is_off_by_default() {
    let (_cluster, metrics) = start_with(1, &[]);
    for path in ["/console", "/console/", "/console/vitals"] {
        assert_eq!(ask(metrics[0], &format!("GET {path}"), "", b"").0, 404, "{path}");
    }
}
