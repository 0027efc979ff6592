//! The view of registered services: from keys, and from the list of `quorate discover`.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::process::Command;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

use super::{
    HOSTILE, assert_fits_phone, call, call_as_page, log_in, put, set_up_users, start, start_with,
};
use crate::linked;
use crate::support::browser::{Browser, keep_picture};
use crate::support::following::Following;
use crate::support::{Cluster, assert_eventually, free_addr, wait_for};

/// Starts a member whose console asks this `discover`, and returns the console's address.
fn start_asking(discover: SocketAddr) -> (Cluster, SocketAddr) {
    let url = format!("--console-discover-url=http://{discover}");
    let (cluster, consoles) = start_with(1, &["--console", "--bcrypt-cost=4", &url]);
    (cluster, consoles[0])
}

/// An HTTP server in place of `discover`.
struct MockDiscover {
    address: SocketAddr,
    /// The answer to each request. While it is empty, the server says nothing.
    answer: Arc<Mutex<String>>,
    /// The heads of all requests so far.
    requests: Arc<Mutex<Vec<Vec<String>>>>,
}

impl MockDiscover {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let mock = Self { address, answer: Arc::default(), requests: Arc::default() };
        let answer = mock.answer.clone();
        let requests = mock.requests.clone();
        std::thread::spawn(move || {
            let mut open = Vec::new();
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
                requests.lock().unwrap().extend((!head.is_empty()).then_some(head));
                // The member leaves early if the answer is too large.
                let _ = stream.write_all(answer.lock().unwrap().as_bytes());
                open.push(stream);
            }
        });
        mock
    }

    /// Sets the answer. More headers may follow the status.
    fn set(&self, status: &str, body: &str) {
        let answer = format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        *self.answer.lock().unwrap() = answer;
    }

    fn list(&self, services: &Value) {
        self.set("200 OK", &services.to_string());
    }

    /// Asserts that all requests were for the list, and had nothing of the viewer's.
    fn assert_only_the_list_was_asked_for(&self) {
        let mut requests = self.requests.lock().unwrap().clone();
        requests.dedup();
        let host = format!("host: {}", self.address);
        assert_eq!(requests, [["GET /services?all HTTP/1.1", host.as_str()]]);
    }
}

/// An instance as `discover` lists it, with more or other fields.
fn instance(service: &str, id: &str, host: &str, more: &Value) -> Value {
    let mut fields = json!({
        "service": format!("{service}.example.test"), "id": id, "address": format!("{host}:8080"),
        "host": host, "port": 8080, "priority": 10, "weight": 100, "labels": {},
        "preserved": false, "served": true,
    });
    fields.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    fields
}

/// Waits until the table has exactly these rows.
fn expect_rows(browser: &mut Browser, rows: &[&str]) {
    let shown = "[...document.querySelectorAll('#service-table tbody tr')].map(\
                 (row) => [...row.cells].map((cell) => cell.textContent.trim()).join('|'))";
    assert_eventually(&json!(rows), || browser.eval(shown));
}

fn assert_nothing_ran(browser: &mut Browser) {
    assert_eq!(browser.eval("document.querySelectorAll('#services img').length"), 0);
    assert_eq!(browser.eval("document.title"), "Services · Quorate");
    assert_eq!(browser.page_errors(), [""; 0]);
}

#[test]
fn instances_and_bad_values_are_shown_as_text() {
    let mut browser = Browser::start();
    let (cluster, consoles) = start(1);
    let put = |path, value: &str| {
        put(cluster.members[0].client, &format!("/skydns/test/example/{path}"), value)
    };
    browser.open(&format!("http://{}/console/#services", consoles[0]));
    browser.wait_for_text("#service-count", "none");
    browser.wait_for_text("#service-note", "With --console-discover-url, this page shows");
    put("db/a", r#"{"Host":"2001:db8::1","Port":"5432"}"#);
    put("web/a", r#"{"host":"192.0.2.7","port":8080,"labels":{"zone":"east"}}"#);
    put("web/b", r#"{"host":"192.0.2.8","port":8080,"weight":300,"labels":{"zone":"west"}}"#);
    put("web/c", "192.0.2.9:8080");
    // Its key is the last one.
    put("web/x/api/a", r#"{"host":"192.0.2.6"}"#);
    browser.wait_for_text("#service-count", "5");
    let rows = [
        "api.x.web.example.test|a|192.0.2.6|100||registered|none",
        "db.example.test|a|[2001:db8::1]:5432|100||registered|none",
        "web.example.test|a|192.0.2.7:8080|100|zone=east|registered|none",
        "web.example.test|b|192.0.2.8:8080|300|zone=west|registered|none",
        "web.example.test|c|no host: 192.0.2.9:8080",
    ];
    expect_rows(&mut browser, &rows);
    put("web/d", &json!({ "host": HOSTILE, "labels": { HOSTILE: HOSTILE } }).to_string());
    browser.wait_for_text("#service-table", HOSTILE);
    assert_nothing_ran(&mut browser);
}

#[test]
#[release_tier(covered_by = "console::services::instances_and_bad_values_are_shown_as_text")]
fn keys_of_maintenance_match_addresses_and_hosts() {
    let mut browser = Browser::start();
    let (cluster, consoles) = start(1);
    let member = cluster.members[0].client;
    for (id, host, port) in [
        ("a", "192.0.2.7", 80),
        ("b", "192.0.2.7", 81),
        ("c", "Node.Example.Test.", 80),
        ("d", "2001:DB8:0::1", 80),
        ("e", "[2001:db8::2]", 80),
    ] {
        let value = json!({ "host": host, "port": port }).to_string();
        put(member, &format!("/skydns/web/{id}"), &value);
    }
    for (address, reason) in [
        ("192.0.2.7:80", "new disk"),
        ("node.example.test", ""),
        ("[2001:db8::1]:80", HOSTILE),
        ("2001:db8::2", "reboot"),
    ] {
        put(member, &format!("/quorate/maintenance/{address}"), reason);
    }
    browser.open(&format!("http://{}/console/#services", consoles[0]));
    let rows = [
        "web|a|192.0.2.7:80|100||maintenance new disk|none",
        "web|b|192.0.2.7:81|100||registered|none",
        "web|c|Node.Example.Test.:80|100||maintenance|none",
        &format!("web|d|[2001:DB8:0::1]:80|100||maintenance {HOSTILE}|none"),
        "web|e|[2001:db8::2]:80|100||maintenance reboot|none",
    ];
    expect_rows(&mut browser, &rows);
    assert_nothing_ran(&mut browser);
}

#[test]
#[release_tier(
    covered_by = "console::services::list_of_discover_is_only_for_root_and_others_see_their_keys"
)]
fn list_of_discover_is_shown_with_states_filtered_and_bounded() {
    let mut browser = Browser::start();
    let discover = MockDiscover::start();
    let (_cluster, console) = start_asking(discover.address);
    let disk = json!({ "datacenter": "east", "served": false, "maintenance": "new disk" });
    let gone = json!({ "datacenter": "east", "preserved": true });
    let web = [
        instance("web", "a", "192.0.2.7", &json!({ "datacenter": "east", "labels": { "v": "2" } })),
        instance("web", "b", "192.0.2.8", &disk),
        instance("web", "c", "198.51.100.7", &json!({ "datacenter": "west", "served": false })),
    ];
    let api = [instance("api", "a", "192.0.2.5", &gone)];
    discover.list(&json!({ "api.example.test": api, "web.example.test": web }));
    browser.open(&format!("http://{console}/console/#services"));
    let rows = [
        "api.example.test|a|192.0.2.5:8080|100||preserved|east",
        "web.example.test|a|192.0.2.7:8080|100|v=2|served|east",
        "web.example.test|b|192.0.2.8:8080|100||maintenance new disk|east",
        "web.example.test|c|198.51.100.7:8080|100||standby|west",
    ];
    expect_rows(&mut browser, &rows);
    browser.wait_for_text("#service-note", "1 preserved, 1 in maintenance");
    browser.resize(1200, 520);
    keep_picture("console-services-light.png", &browser.picture());
    assert_fits_phone(&mut browser);

    let many = (0..600).map(|id| instance("many", &id.to_string(), "192.0.2.1", &json!({})));
    let texts = json!({ "served": false, "maintenance": "", "labels": { HOSTILE: HOSTILE } });
    let last = [instance(&format!("z{HOSTILE}"), HOSTILE, HOSTILE, &texts)];
    discover.list(&json!({ "many": many.collect::<Vec<_>>(), "other": last }));
    browser.wait_for_text("#service-count", "601, the first 500 shown");
    assert_eq!(browser.eval("document.querySelectorAll('#service-table tbody tr').length"), 500);
    browser.fill("#service-name", "<IMG");
    let row = "z@.example.test|@|@:8080|100|@=@|maintenance".replace('@', HOSTILE);
    expect_rows(&mut browser, &[&row]);
    assert_nothing_ran(&mut browser);
}

#[test]
#[release_tier(
    covered_by = "console::services::list_of_discover_is_only_for_root_and_others_see_their_keys"
)]
fn real_discover_shows_other_formats_and_its_absence() {
    let mut browser = Browser::start();
    let http = free_addr();
    let (cluster, console) = start_asking(http);
    put(cluster.members[0].client, "user.rpc/7", "192.0.2.7:9000");
    browser.open(&format!("http://{console}/console/#services"));
    let absent = format!("Cannot read the services from http://{http}: ");
    browser.wait_for_text("#service-wrong", &absent);
    let mut command = Command::new(linked().program);
    command.args(["discover", "--zone=example.test", "--source=go-zero:user.rpc"]);
    command.args([format!("--listen-dns={}", free_addr()), format!("--listen-http={http}")]);
    command.env("ETCDCTL_ENDPOINTS", cluster.endpoints()).env("STATE_DIRECTORY", cluster.dir());
    let discover = Following::start(command);
    expect_rows(&mut browser, &["user.rpc.example.test|7|192.0.2.7:9000|100||served"]);
    assert_eq!(browser.eval("document.querySelector('#service-wrong').textContent"), "");
    drop(discover);
    browser.wait_for_text("#service-wrong", &absent);
    expect_rows(&mut browser, &[]);
}

#[test]
fn wrong_answers_of_discover_are_explained() {
    let discover = MockDiscover::start();
    let (_cluster, console) = start_asking(discover.address);
    let expect = |reason: &str| {
        wait_for(reason, || {
            let (code, body) = call_as_page(console, "services", "", "{}");
            assert_eq!(code, 503);
            body.contains(reason)
        });
    };
    expect("no answer within 5s. Check that quorate discover runs");
    discover.set(&format!("302 Found\r\nLocation: http://{}/other", discover.address), "{}");
    expect("it answered HTTP 302 Found");
    discover.set("200 OK", "<html>");
    expect("the answer is not a list of services");
    discover.set("200 OK", &format!("{{{}}}", " ".repeat(16 << 20)));
    expect("larger than 16 MiB");
    discover.assert_only_the_list_was_asked_for();
}

#[test]
fn list_of_discover_is_only_for_root_and_others_see_their_keys() {
    let mut browser = Browser::start();
    let discover = MockDiscover::start();
    let (cluster, console) = start_asking(discover.address);
    let member = cluster.members[0].client;
    discover.list(&json!({ "secret": [instance("secret", "a", "192.0.2.1", &json!({}))] }));
    put(member, "a/web/1", r#"{"host":"192.0.2.7"}"#);
    put(member, "/quorate/maintenance/192.0.2.7", "secret");
    set_up_users(member);
    let login = call(member, "auth/authenticate", &json!({ "name": "alice", "password": "apw" }));
    let alice = format!("\nauthorization: {}", login["token"].as_str().unwrap());
    for (token, code) in [("", 400), ("\nauthorization: guess.1", 401), (alice.as_str(), 403)] {
        assert_eq!(call_as_page(console, "services", token, "{}").0, code, "{token}");
    }
    browser.open(&format!("http://{console}/console/#services"));
    log_in(&mut browser, "root", "rpw");
    expect_rows(&mut browser, &["secret.example.test|a|192.0.2.1:8080|100||served"]);
    browser.press("#leave");
    assert_eq!(browser.eval("/secret|preserved/.test(document.body.textContent)"), false);

    log_in(&mut browser, "alice", "apw");
    browser.wait_for_text("#service-wrong", "permission denied");
    browser.fill("#service-prefix", "a/");
    expect_rows(&mut browser, &["web|1|192.0.2.7|100||registered|none"]);
    browser.wait_for_text("#service-note", "With the role root, this page shows");
    browser.wait_for_text("#service-note", "Maintenance is not shown: /quorate/maintenance/: ");
    discover.assert_only_the_list_was_asked_for();
}
