//! Opens the timeline of a run in headless Chromium, wide and as narrow as a phone.

#[macro_use]
extern crate quorate_test_harness;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_io_sim::world::{Plan, Shape};
use quorate_sim_tests::failure::{Failure, Found, observe};
use quorate_sim_tests::scenario::CoreMembers;
use quorate_sim_tests::timeline::draw;

const OBJECTION: &str = "member 5 is <b>wrong</b> </script> & more";

/// The browser, under any of its names.
fn browser() -> PathBuf {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let names = ["chromium", "chromium-browser", "google-chrome"];
    let folders: Vec<_> = std::env::split_paths(&path).collect();
    let all = names.iter().flat_map(|name| folders.iter().map(move |folder| folder.join(name)));
    let found =
        quorate_test_harness::look_for(|| all.into_iter().find(|program| program.is_file()));
    found.unwrap_or_else(|| quorate_test_harness::missing("no Chromium: install Debian's chromium"))
}

/// Returns the page's DOM after its script has run.
fn visit(browser: &Path, folder: &Path, page: &Path, more: &[&str]) -> String {
    let profile = format!("--user-data-dir={}", folder.join("profile").display());
    let output = Command::new(browser)
        .args(["--headless", "--no-sandbox", "--disable-gpu", "--window-size=1200,900", &profile])
        .args(["--virtual-time-budget=3000", "--dump-dom"])
        .args(more)
        .arg(format!("file://{}", page.display()))
        .output()
        .expect("the browser starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// The text between `start` and `end`.
fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    let (_, rest) = text.split_once(start).unwrap_or_else(|| panic!("no {start} in the page"));
    rest.split_once(end).map_or(rest, |(what, _)| what)
}

/// A new folder, for this test only.
fn folder(name: &str) -> PathBuf {
    let folder = std::env::temp_dir().join(format!("quorate-{name}-{}", std::process::id()));
    std::fs::create_dir_all(&folder).expect("a folder for the page");
    folder
}

/// The page of a short run of five members with a made-up failure, in a folder of its own.
fn page(name: &str) -> (PathBuf, PathBuf) {
    let shape = Shape { nodes: 5, seconds: 4, lease_ttl: 3, watchers: 5, ..Shape::R3 };
    let plan = Plan::draw(3, shape);
    let mut account = observe::<CoreMembers>(&plan, usize::MAX);
    let text = format!("Correctness, linear, at 3.5s: {OBJECTION}");
    account.failure = Some(Failure { seed: 3, found: Found::Wrong, oracle: "linear", text });
    let folder = folder(name);
    let page = folder.join("seed_3.html");
    std::fs::write(&page, draw(&plan, &account)).expect("the page is written");
    (folder, page)
}

/// Returns the DOM of the page after this script has run, too.
fn visit_with(name: &str, script: &str) -> String {
    let browser = browser();
    let (folder, page) = page(name);
    let mut file = std::fs::File::options().append(true).open(&page).expect("the page");
    write!(file, "<script>{script}</script>").expect("the script is added");
    let seen = visit(&browser, &folder, &page, &[]);
    let _ = std::fs::remove_dir_all(&folder);
    seen
}

/// Notes how many things are drawn at first, and after each of three buttons.
const PRESS_BUTTONS: &str = "document.body.dataset.counts = [null, 'all', 'whole', 'routine'].map(\
    (id) => { if (id) $(id).click(); draw(); return document.body.dataset.drawn; })";

#[test]
fn the_picture_of_a_run_opens_in_a_browser() {
    let seen = visit_with("timeline", PRESS_BUTTONS);
    assert_eq!(between(&seen, "<h1 id=\"title\">", "<"), "seed 3");
    assert_eq!(between(&seen, "<span id=\"verdict\">", "<"), "Correctness, linear, at 3.500 s");
    let objection = between(&seen, "<span id=\"objection\">", "</span>");
    assert_eq!(objection, "member 5 is &lt;b&gt;wrong&lt;/b&gt; &lt;/script&gt; &amp; more");
    let counts = between(&seen, "data-counts=\"", "\"").split(',');
    let counts: Vec<usize> = counts.map(|it| it.parse().expect("a number of things")).collect();
    assert!(counts.len() == 4 && counts[0] > 0 && counts[2] > 200, "{counts:?}");
    assert!(counts.is_sorted_by(|fewer, more| fewer < more), "{counts:?}");
    let story = between(&seen, "<ol id=\"story\">", "</ol>");
    assert!((3..=9).contains(&story.matches("<li ").count()), "{story}");
    let found = between(&seen, "<span id=\"found\">", " of ");
    let events: usize = found.parse().expect("a number of events");
    assert!(events > 100, "only {events} events");
    let rows = between(&seen, "<div id=\"lines\">", "<script>").matches("<div").count();
    assert!(rows >= events.min(500), "{rows} rows for {events} events");
}

/// Notes each thing that is wrong with the page as it opens.
const FIND_FLAWS: &str = "
    const overlap = (a, b) => a !== b && Math.abs(a.top - b.top) < 11
        && a.left < b.right && b.left < a.right;
    const flaws = {
        noLabels: words.length < 20,
        noWrongEvent: !wrongBox || !words.some((it) => it.text === target.what),
        noMember: !words.some((it) => it.text === 'member 5'),
        cutLabels: words.some((it) => it.left < 0 || it.right > canvas.clientWidth),
        overlappingLabels: words.some((a) => words.some((b) => overlap(a, b))),
        scrolls: $('story').getBoundingClientRect().bottom > innerHeight,
        unfolded: $('below').open,
    };
    document.body.dataset.flaws = Object.keys(flaws).filter((name) => flaws[name]);";

#[test]
fn page_opens_with_the_wrong_event_and_its_member_in_view() {
    assert_eq!(between(&visit_with("glance", FIND_FLAWS), "data-flaws=\"", "\""), "");
}

/// Width of a phone, in pixels.
const PHONE: u32 = 390;

#[test]
fn the_page_fits_a_phone() {
    let browser = browser();
    let (folder, page) = page("phone");
    let frame = folder.join("frame.html");
    let html = format!(
        "<iframe src=\"{}\" width=\"{PHONE}\" height=\"800\" style=\"border: 0\"></iframe>\
         <p id=\"width\"></p><script>onload = () => document.getElementById('width').textContent = \
         document.querySelector('iframe').contentDocument.documentElement.scrollWidth;</script>",
        page.file_name().expect("a file").to_string_lossy()
    );
    std::fs::write(&frame, html).expect("the frame is written");
    let seen = visit(&browser, &folder, &frame, &["--allow-file-access-from-files"]);
    let width: u32 = between(&seen, "<p id=\"width\">", "<").parse().expect("a width");
    // A scroll bar may take a part.
    assert!((PHONE - 30..=PHONE).contains(&width), "the content is {width} pixels wide");
    let _ = std::fs::remove_dir_all(&folder);
}

fn main() {
    quorate_test_harness::run();
}
