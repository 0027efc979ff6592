//! Retired names: private metaphors, replaced by the field's terms.

use std::fmt::Display;

use super::rules::Finding;
use super::scan::Source;

/// Words that no identifier, string literal or file name may contain, and their replacements.
const NAMES: &[(&str, &str)] = &[
    ("afterlife", "upgraded connection"),
    ("amended", "overlay"),
    ("canvass", "read quorum"),
    ("chore", "membership change"),
    ("circumstances", "conditions"),
    ("decree", "timed change"),
    ("deed", "client call"),
    ("deserter", "impatient writer"),
    ("doom", "planned crash"),
    ("door", "baseline server"),
    ("doubt", "reason"),
    ("dress", "attach"),
    ("duty", "task"),
    ("entrance", "policy"),
    ("errand", "client call"),
    ("farewell", "removal grace period"),
    ("foresight", "precheck"),
    ("guest", "waiter"),
    ("haste", "priority"),
    ("heads", "key metadata, or headers"),
    ("image", "snapshot"),
    ("ink", "style"),
    ("intake", "filtered I/O"),
    ("judge", "reference etcd, oracle, or check"),
    ("judged", "checked"),
    ("landing", "snapshot receiver"),
    ("lane", "queue"),
    ("lately", "record cache"),
    ("ledger", "state, or store"),
    ("leftover", "deferred deletion"),
    ("letterhead", "header"),
    ("lookout", "factory"),
    ("lot", "batch"),
    ("luck", "rng"),
    ("mailbox", "replies"),
    ("mark", "metadata"),
    ("mender", "rewriter"),
    ("outfit", "context"),
    ("parcel", "packet"),
    ("parting", "divergence"),
    ("patience", "timeout"),
    ("penance", "penalty delay"),
    ("pinch", "tight limit"),
    ("platter", "fault-injecting file system"),
    ("porch", "pending connections"),
    ("recipe", "procedure"),
    ("reign", "leadership"),
    ("restraint", "throttle"),
    ("sheaf", "row"),
    ("shelf", "registry"),
    ("solitude", "single member"),
    ("steward", "auth admin"),
    ("stint", "run"),
    ("stranger", "unknown peer"),
    ("tally", "counters, or stats"),
    ("trail", "history"),
    ("vital", "member status"),
    ("weather", "fault profile"),
    ("wish", "request"),
    ("witness", "log"),
];

/// Retired words that comments and documents may not contain either.
const EVERYWHERE: &[&str] = &[
    "afterlife",
    "canvass",
    "farewell",
    "foresight",
    "letterhead",
    "lookout",
    "penance",
    "porch",
    "sheaf",
    "solitude",
    "steward",
];

/// Retired words that are also ordinary English, which string literals may contain.
const ORDINARY: &[&str] = &["doubt", "lot", "luck", "mark"];

/// Released names, which must stay: the beginning of a path, and the names that it may use.
const RELEASED: &[(&str, &[&str])] = &[
    // Public Rust items.
    ("", &["Stranger", "image_cut", "image_late", "image_twice", "pinch"]),
    ("io-tokio/src/http/access.rs", &["judge"]),
    ("io-tokio/src/server/early_ports.rs", &["judge"]),
    ("io-tokio/src/server/router.rs", &["judge"]),
    ("io-tokio/src/transport/", &["STRANGERS_MAX"]),
    ("sim-tests/", &["Judged", "Judges", "judges"]),
    // Keywords of schedules, stored names, an HTTP path and flags.
    ("benches/src/compare/cli.rs", &["door"]),
    ("io-sim/src/world/plan/text.rs", &["chore", "weather"]),
    ("core/src/types/storage/mod.rs", &["heads"]),
    ("io-tokio/src/disk/store/generation.rs", &["quorate_tally"]),
    ("io-tokio/", &["vitals", "mark_compacted"]),
];

/// Other exceptions: the beginning of a path, and the words that it may use.
const TOLERATED: &[(&str, &[&str])] = &[
    // The folder of git's branches.
    ("io-tokio/program/build.rs", &["heads"]),
    // Container images.
    ("io-tokio/program/tests/acceptance/guides", &["image"]),
    ("io-tokio/program/tests/acceptance/packaging", &["image"]),
    ("io-tokio/program/tests/acceptance/usage/kubernetes.rs", &["image"]),
    ("io-tokio/tools/src/entry_point.rs", &["image"]),
];

/// Finds retired words in a file's path, identifiers, string literals, comments and prose.
pub(crate) fn names(source: &Source) -> Vec<Finding> {
    // The aliases and this list need the old names.
    if ["src/renamed.rs", "tidy/retired.rs"].iter().any(|end| source.path.ends_with(end)) {
        return Vec::new();
    }
    let mut findings = Vec::new();
    let mut add = |place: &dyn Display, word: &str| {
        let better = NAMES.iter().find(|(old, _)| *old == word).map_or("", |(_, new)| new);
        findings.push(Finding {
            rule: "retired",
            path: source.path.clone(),
            subject: format!("{place} {word}"),
            why: format!("{word} is retired: {better}"),
        });
    };
    for name in split_names(&source.path) {
        retired_in(name, &source.path).into_iter().for_each(|word| add(&"path", word));
    }
    for (number, (line, code)) in (1..).zip(source.text.lines().zip(source.code.lines())) {
        let is_comment = line.trim_start().starts_with("//");
        if source.is_rust() && !is_comment {
            for name in split_names(line) {
                for word in retired_in(name, &source.path) {
                    if !ORDINARY.contains(&word) || split_names(code).any(|it| it == name) {
                        add(&number, word);
                    }
                }
            }
        } else if is_comment || is_text(&source.path) {
            let words = line.split(|it: char| !it.is_ascii_alphabetic());
            for word in words.map(str::to_ascii_lowercase) {
                if EVERYWHERE.contains(&word.as_str()) {
                    add(&number, &word);
                }
            }
        }
    }
    findings
}

/// Whether the file is a document, a script or a message definition: every word is checked.
fn is_text(path: &str) -> bool {
    [".md", ".sh", ".proto"].iter().any(|kind| path.ends_with(kind))
}

fn split_names(text: &str) -> impl Iterator<Item = &str> {
    text.split(|it: char| !it.is_ascii_alphanumeric() && it != '_').filter(|name| !name.is_empty())
}

/// The retired words in a name, singular or plural, unless the file at `path` may use it.
fn retired_in(name: &str, path: &str) -> Vec<&'static str> {
    let is_in = |list: &[(&str, &[&str])], item: &str| {
        list.iter().any(|(prefix, items)| path.starts_with(prefix) && items.contains(&item))
    };
    let find = |part: &String| {
        let singular = part.strip_suffix('s').unwrap_or(part);
        NAMES.iter().map(|(old, _)| *old).find(|old| old == part || *old == singular)
    };
    let parts = parts(name);
    let words = parts.iter().filter_map(find);
    words.filter(|word| !is_in(RELEASED, name) && !is_in(TOLERATED, word)).collect()
}

/// Splits an identifier: `read_queue`, `ReadQueue` and `READ_QUEUE` have two words each.
fn parts(name: &str) -> Vec<String> {
    let mut parts = vec![String::new()];
    let mut was_upper = true;
    for it in name.chars() {
        if it == '_' || it.is_ascii_uppercase() && !was_upper {
            parts.push(String::new());
        }
        was_upper = it.is_ascii_uppercase() || it == '_';
        if it != '_'
            && let Some(part) = parts.last_mut()
        {
            part.push(it.to_ascii_lowercase());
        }
    }
    parts.retain(|part| !part.is_empty());
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(path: &str, text: &str) -> Vec<String> {
        names(&Source::new(path, text)).into_iter().map(|it| it.subject).collect()
    }

    #[test]
    fn retired_words_are_found_in_names_and_prose() {
        let (word, shout) = (NAMES[0].0, NAMES[0].0.to_ascii_uppercase());
        for text in [format!("let my_{word} = 1;"), format!("const {shout}S_MAX: u8 = 1;")] {
            assert_eq!(found("x.rs", &text), [format!("1 {word}")], "{text}");
        }
        for path in ["x.rs", "x.proto", "x.sh"] {
            let text = format!("\n// The {}.", EVERYWHERE[0]);
            assert_eq!(found(path, &text), [format!("2 {}", EVERYWHERE[0])], "{path}");
        }
        assert_eq!(found("x.md", EVERYWHERE[0]), [format!("1 {}", EVERYWHERE[0])]);
    }

    #[test]
    fn retired_words_are_found_in_strings_long_names_and_paths() {
        assert_eq!(found("x.rs", r#"probe!("heads made anew");"#), ["1 heads"]);
        assert_eq!(found("x.rs", "fn a_refusal_at_the_door_has_a_reason() {}"), ["1 door"]);
        assert_eq!(found("scripts/recipe/an_image.txt", ""), ["path recipe", "path image"]);
    }

    #[test]
    fn ordinary_words_are_allowed_only_in_strings() {
        assert!(found("x.rs", r#"let a = "a lot";"#).is_empty());
        assert_eq!(found("x.rs", "let lot = 1;"), ["1 lot"]);
    }

    #[test]
    fn released_names_are_allowed_only_in_their_place() {
        assert!(found("core/src/renamed.rs", "type Pinch = u8;").is_empty());
        assert!(found("core/src/types/storage/mod.rs", r#"let table = "heads";"#).is_empty());
        assert_eq!(found("core/src/types/view.rs", r#"let table = "heads";"#), ["1 heads"]);
    }
}
