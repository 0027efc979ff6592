//! The layers of the server: a module of `io-tokio/src` imports only modules of lower layers.

use super::rules::{Finding, finding, imports};
use super::scan::Source;

/// From the lowest layer up. Modules of one layer do not import each other.
const LAYERS: [&[&str]; 17] = [
    &["mutex", "platform", "resolver", "test_points", "when_woken"],
    &["background", "clock", "ids", "io_fault", "overlay", "queue_limits", "secrets", "status"],
    &["address", "bolt", "spans", "tls", "units", "version"],
    &["disk", "srv", "tokens"],
    &["logging"],
    &["accounts", "metrics"],
    &["driver"],
    &["memory", "recording", "transport"],
    &["backup", "client"],
    &["grpc"],
    &["gateway", "http"],
    &["cli", "console"],
    &["bootstrap"],
    &["member"],
    &["server"],
    &["embed"],
    &["process"],
];

/// These modules keep released paths valid, so they import from any layer, and any from them.
const WITHOUT_LAYER: [&str; 3] = ["lib", "released", "renamed"];

fn layer_of(module: &str) -> Option<usize> {
    LAYERS.iter().position(|layer| layer.contains(&module))
}

/// Finds imports that do not lead downwards. Tests may import anything.
pub(crate) fn layers(source: &Source) -> Vec<Finding> {
    let Some(inside) = source.path.strip_prefix("io-tokio/src/") else { return Vec::new() };
    let path: Vec<&str> = inside.trim_end_matches(".rs").split('/').collect();
    let module = path[0];
    if WITHOUT_LAYER.contains(&module) {
        return Vec::new();
    }
    let Some(own) = layer_of(module) else {
        return vec![finding("layer", source, module, format!("{module} is in no layer"))];
    };
    let to_root = "super::".repeat(path.iter().filter(|part| **part != "mod").count());
    let is_above = |other: &str| other != module && layer_of(other).is_some_and(|it| it >= own);
    imports(source, &to_root)
        .into_iter()
        .filter(|(place, other)| !source.is_test(*place) && is_above(other))
        .map(|(place, other)| {
            let why = format!("{module} imports {other} on line {}", source.line_of(place));
            finding("layer", source, other, why)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn imports_that_do_not_lead_downwards_are_found() {
        for (file, text, expected) in [
            ("disk/mod.rs", "use crate::{bolt::A, disk::B, released::C};", None),
            ("disk/mod.rs", "\nuse crate::{bolt::A, cli};", Some("disk imports cli on line 2")),
            ("disk/mod.rs", "super::srv::a()", Some("disk imports srv on line 1")),
            ("disk/dir.rs", "super::super::cli::a()", Some("disk imports cli on line 1")),
            ("disk/dir.rs", "super::recording::a()", None),
            ("disk/tests.rs", "use crate::cli;", None),
            ("released/cli.rs", "use crate::process;", None),
            ("cache.rs", "", Some("cache is in no layer")),
        ] {
            let found = layers(&Source::new(&format!("io-tokio/src/{file}"), text));
            let reasons: Vec<&str> = found.iter().map(|it| it.why.as_str()).collect();
            assert_eq!(reasons, expected.as_slice(), "{file}: {text}");
        }
    }
}
