//! The beginning of the commands that this program suggests, so that they work as printed.

use super::planted;

/// The program as the user started it, with the planted bug that is on.
pub(super) fn program() -> String {
    let is_run_by_cargo =
        std::env::var_os("CARGO_PKG_NAME").is_some_and(|name| name == env!("CARGO_PKG_NAME"));
    let program = match std::env::args_os().next() {
        _ if is_run_by_cargo => String::from("cargo sim"),
        Some(path) => quote(&path.to_string_lossy()),
        None => String::from("quorate-sim"),
    };
    match planted::enabled() {
        Some(bug) => format!("{program} --planted {}", bug.name),
        None => program,
    }
}

/// Quotes a path for the shell, if it needs that.
pub(super) fn quote(path: &str) -> String {
    let is_plain = path.chars().all(|char| char.is_alphanumeric() || "/._-".contains(char));
    if is_plain { path.to_owned() } else { format!("'{}'", path.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    use super::quote;

    #[test]
    fn paths_are_quoted_only_if_the_shell_would_change_them() {
        assert_eq!(quote("target/ci/seed_0.schedule"), "target/ci/seed_0.schedule");
        assert_eq!(quote("it's $HOME"), r"'it'\''s $HOME'");
    }
}
