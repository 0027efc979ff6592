//! Only the layer that keeps released items valid may use deprecated ones.

use super::rules::{Finding, finding};
use super::scan::Source;

/// An attribute may stand directly above a line that has one of these. The second is a released
/// variant, which its machine must still take.
const RELEASED: [&str; 2] = ["released", "HistoryInput::Viewed"];

/// Finds attributes that silence the warning about deprecated items elsewhere.
pub(crate) fn allowances(source: &Source) -> Vec<Finding> {
    if source.path.contains("/released/") || source.path.ends_with("/renamed.rs") {
        return Vec::new();
    }
    let is_misplaced = |place: &usize| {
        let (before, after) = source.code.split_at(*place);
        let attribute = before.rsplit_once('#').map_or("", |(_, attribute)| attribute);
        let silences = ["allow(", "expect("].iter().any(|level| attribute.contains(level));
        let below = after.lines().nth(1).unwrap_or_default();
        let is_narrow = !attribute.starts_with('!') && RELEASED.iter().any(|it| below.contains(it));
        silences && !attribute.contains(']') && !is_narrow
    };
    let lines = source.words("deprecated").into_iter().filter(is_misplaced);
    let why = "deprecated items are allowed outside the released layer";
    lines.map(|place| finding("deprecated", source, source.line_of(place), why.into())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allowances_outside_the_released_layer_are_found() {
        for (path, text, count) in [
            ("a/src/b.rs", "#[allow(deprecated)]\nfn a() {}", 1),
            ("a/src/b.rs", "#[expect(unused, deprecated)]\n// released\nfn a() {}", 1),
            ("a/src/b.rs", "#![allow(deprecated)]\nuse crate::released::A;", 1),
            ("a/src/b.rs", "#[allow(deprecated)]\npub use crate::released::A;", 0),
            ("a/src/b.rs", "#[allow(unused)]\n#[deprecated]\nfn deprecated() {}", 0),
            ("a/src/released/b.rs", "#![allow(deprecated)]", 0),
            ("a/src/renamed.rs", "#![allow(deprecated)]", 0),
        ] {
            assert_eq!(allowances(&Source::new(path, text)).len(), count, "{path}: {text}");
        }
    }
}
