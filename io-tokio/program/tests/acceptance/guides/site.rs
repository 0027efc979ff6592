//! Builds the manual's site, checks its links, and searches it in a browser.

use std::process::Command;

use serde_json::json;
use tempfile::TempDir;

use super::inventory::pages;
use crate::support::browser::Browser;
use crate::support::find_at;
use crate::support::round::workspace;

/// Words, and where the first result of their search must lead.
const SEARCHES: [(&str, &str); 3] = [
    ("restore", "/docs/restore.html"),
    ("full", "/docs/emergency.html"),
    ("certificate", "/docs/secret.html"),
];

fn tool(name: &str) -> Command {
    let program = workspace().join("target/mdbook/bin").join(name);
    Command::new(find_at(program, &format!("no {name}: run .ci/clients")))
}

/// Returns a folder that has the site in `site/`.
fn build() -> TempDir {
    tool("mdbook");
    let dir = TempDir::with_prefix("site").unwrap();
    let mut script = Command::new(workspace().join("docs/site/build"));
    let output = script.arg(dir.path().join("site")).output().unwrap();
    // mdBook only warns of text that a browser would take for a tag, and hide.
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
    dir
}

#[test]
fn site_has_every_page_and_no_broken_link() {
    let mut check = tool("lychee");
    let dir = build();
    let site = dir.path().join("site");
    for page in pages() {
        assert!(site.join(&page).with_extension("html").exists(), "docs/README.md lacks {page}");
    }
    check.args(["--offline", "--include-fragments", "--no-progress", "--root-dir"]);
    let output = check.arg(&site).arg(&site).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));

    std::fs::write(site.join("docs/restore.html"), "").unwrap();
    assert!(!check.output().unwrap().status.success(), "lost anchors are not noticed");
}

#[test]
fn search_leads_to_the_right_page_on_desktop_and_phone() {
    let dir = build();
    let mut browser = Browser::start();
    for (width, height) in [(1280, 800), (375, 667)] {
        browser.resize(width, height);
        for (word, page) in SEARCHES {
            browser.open(&format!("file://{}/site/index.html", dir.path().display()));
            follow_first_result(&mut browser, word);
            let path = browser.eval("location.pathname");
            assert!(path.as_str().unwrap().ends_with(page), "{word} leads to {path}");
            let fits = "document.querySelector('main').scrollWidth <= innerWidth";
            assert_eq!(browser.eval(fits), true, "{page} is wider than {width}");
        }
    }
    assert_eq!(browser.page_errors(), Vec::<String>::new());
}

fn follow_first_result(browser: &mut Browser, word: &str) {
    press_visible(browser, "#mdbook-search-toggle");
    browser.fill("#mdbook-searchbar", word);
    // The page searches when a key is released.
    browser.eval("document.activeElement.dispatchEvent(new KeyboardEvent('keyup'))");
    press_visible(browser, "#mdbook-searchresults a");
    browser.wait_until("the marked word", "document.querySelector('main mark')");
}

/// Waits until an element is on the screen and nothing covers it, and clicks it.
fn press_visible(browser: &mut Browser, selector: &str) {
    let is_visible = format!(
        "(() => {{
            const element = document.querySelector({});
            const box = element?.getClientRects()[0];
            return box && element.contains(document.elementFromPoint(box.x + 4, box.y + 4));
        }})()",
        json!(selector)
    );
    browser.wait_until(selector, &is_visible);
    browser.press(selector);
}
