//! The view of registered services.

use serde_json::json;

use super::{HOSTILE, put, start};
use crate::support::browser::{Browser, keep_picture};

#[test]
fn instances_and_bad_values_are_shown_as_text() {
    let mut browser = Browser::start();
    let (cluster, consoles) = start(1);
    let put = |path, value: &str| {
        put(cluster.members[0].client, &format!("/skydns/test/example/{path}"), value)
    };
    browser.open(&format!("http://{}/console/#services", consoles[0]));
    browser.wait_for_text("#service-count", "none");
    put("db/a", r#"{"Host":"2001:db8::1","Port":"5432"}"#);
    put("web/a", r#"{"host":"192.0.2.7","port":8080,"labels":{"zone":"east"}}"#);
    put("web/b", r#"{"host":"192.0.2.8","port":8080,"weight":300,"labels":{"zone":"west"}}"#);
    put("web/c", "192.0.2.9:8080");
    browser.wait_for_text("#service-count", "4");
    let cells = "(row) => [...row.cells].map((cell) => cell.textContent).join('|')";
    let rows = json!([
        "db.example.test|a|[2001:db8::1]:5432|100||none",
        "web.example.test|a|192.0.2.7:8080|100|zone=east|none",
        "web.example.test|b|192.0.2.8:8080|300|zone=west|none",
        "web.example.test|c|no host: 192.0.2.9:8080",
    ]);
    assert_eq!(
        browser.eval(&format!(
            "[...document.querySelectorAll('#service-table tbody tr')].map({cells})"
        )),
        rows
    );
    browser.resize(1200, 480);
    keep_picture("console-services-light.png", &browser.picture());
    put("web/d", &json!({ "host": HOSTILE, "labels": { HOSTILE: HOSTILE } }).to_string());
    browser.wait_for_text("#service-table", HOSTILE);
    assert_eq!((browser.eval("document.title"), browser.complaints()), (json!("Quorate"), vec![]));
}
