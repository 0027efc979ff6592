//! The flags of the audit log.
//!
//! A prefix that matches no key would silently audit nothing. So a prefix that looks like a
//! pattern, or like several prefixes, is refused. A user who really means such a character writes
//! its bytes as `\xNN`.

use super::parse::CliError;
use super::table::Flags;
use crate::logging::{AuditSettings, LogOutput, Rotation, escape, is_invisible};

/// Characters of patterns, of lists in other notations, and of quotes and variables that no shell
/// has removed. The last one replaces bytes that are not UTF-8.
const SYNTAX: &str = "*?^$[]{}<>|;，、\"'`“”‘’\u{fffd}";

/// Validates the flags of the audit log. Returns `None` if there is no audit log.
pub(super) fn audit(
    flags: &Flags,
    log_outputs: &[LogOutput],
) -> Result<Option<AuditSettings>, CliError> {
    let write_prefixes = prefixes(flags, "audit-write-prefix", &flags.audit_write_prefix)?;
    let read_prefixes = prefixes(flags, "audit-read-prefix", &flags.audit_read_prefix)?;
    if flags.audit_log.is_empty() {
        return Ok(None);
    }
    let output = parse_output(&flags.audit_log)?;
    if matches!(output, LogOutput::File(_)) && log_outputs.contains(&output) {
        return Err(CliError::settings("--audit-log is also in --log-outputs; set another file"));
    }
    let rotation = Rotation::parse(&flags.log_rotation_config_json).map_err(CliError::settings)?;
    Ok(Some(AuditSettings { output, rotation, write_prefixes, read_prefixes }))
}

fn parse_output(word: &str) -> Result<LogOutput, CliError> {
    // That is how Kubernetes names standard output for its own audit log.
    if word == "-" {
        return Ok(LogOutput::Stdout);
    }
    let is_stream = |word: &str| !matches!(LogOutput::parse(word.trim()), LogOutput::File(_));
    let is_switch = ["true", "false", "yes", "no", "on", "off"].contains(&word);
    if is_switch || word.starts_with('-') || (word.contains(',') && word.split(',').any(is_stream))
    {
        return Err(CliError::settings(format!(
            "invalid --audit-log {word:?}; set one file, or stdout, or stderr"
        )));
    }
    Ok(LogOutput::parse(word))
}

fn prefixes(flags: &Flags, flag: &str, words: &[String]) -> Result<Vec<Vec<u8>>, CliError> {
    if !words.is_empty() && flags.audit_log.is_empty() {
        return Err(CliError::settings(format!("--{flag} needs --audit-log; set that too")));
    }
    let describe = |word: &str, letter: char| {
        let bytes: Vec<_> = letter.to_string().bytes().map(|it| format!("\\x{it:02x}")).collect();
        CliError::settings(format!(
            "invalid --{flag} \"{}\": a prefix is the plain beginning of keys, and commas separate \
             prefixes; if the keys contain this {letter:?}, write it as {}",
            escape(word.as_bytes()),
            bytes.concat()
        ))
    };
    words.iter().map(|word| parse_prefix(word).map_err(|letter| describe(word, letter))).collect()
}

/// Decodes the escapes in a prefix, and drops trailing `*`. The error is the character that is
/// probably not meant literally.
fn parse_prefix(word: &str) -> Result<Vec<u8>, char> {
    let is_syntax = |it: &char| it.is_whitespace() || is_invisible(*it) || SYNTAX.contains(*it);
    let pattern = word.ends_with("/.*").then_some('.');
    let word = word.trim_end_matches('*');
    let flag = word.starts_with('-').then_some('-');
    let separator = word.contains("/:/").then_some(':');
    if let Some(letter) = word.chars().find(is_syntax).or(pattern).or(flag).or(separator) {
        return Err(letter);
    }
    let mut parts = word.split('\\');
    let mut prefix = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let (digits, rest) =
            part.strip_prefix('x').and_then(|it| it.split_at_checked(2)).ok_or('\\')?;
        let byte = u8::from_str_radix(digits, 16).ok().filter(|_| !digits.starts_with('+'));
        prefix.push(byte.ok_or('\\')?);
        prefix.extend_from_slice(rest.as_bytes());
    }
    Ok(prefix)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::settings::Settings;
    use crate::cli::{Called, Outcome};

    fn read(log: &str, prefixes: &str) -> Result<AuditSettings, String> {
        let words = [format!("--audit-log={log}"), format!("--audit-read-prefix={prefixes}")];
        let outcome = crate::cli::parse(&words, []).map_err(|error| error.text)?;
        let Outcome::Run { flags, .. } = outcome else { panic!("{outcome:?}") };
        let settings = Settings::of(&flags, Called::Quorate).map_err(|error| error.text)?;
        Ok(settings.audit.unwrap())
    }

    #[test]
    fn prefix_that_looks_like_a_pattern_or_a_list_is_refused() {
        for prefixes in [
            "/a/ /b/",
            "/a/\n/b/",
            "/a/;/b/",
            "/a/:/b/",
            "/a/|/b/",
            "[/a/, /b/]",
            "/{a,b}/",
            "/*/secrets/",
            "/a/.*",
            "^/a/",
            "\"/a/\"",
            "“/a/”",
            "$PREFIX",
            "\u{feff}/a/",
            "--console",
            r"\/a\/",
            r"/a\x2",
        ] {
            let error = read("audit.log", prefixes).expect_err(prefixes);
            assert!(error.starts_with("invalid --audit-read-prefix"), "{error}");
        }
        assert!(read("audit.log", "/my app/").unwrap_err().ends_with(r"' ', write it as \x20"));
    }

    #[test]
    fn plain_and_escaped_prefixes_are_read() {
        let found = read("audit.log", r"/a/, /b/*,*,app:é-1,/my\x20app\x2c\xff").unwrap();
        let expected: [&[u8]; 5] = [b"/a/", b"/b/", b"", "app:é-1".as_bytes(), b"/my app,\xff"];
        assert_eq!(found.read_prefixes, expected);
    }

    #[test]
    fn audit_log_is_one_file_or_stream() {
        for (word, expected) in [
            ("stdout", LogOutput::Stdout),
            ("/dev/stdout", LogOutput::Stdout),
            ("-", LogOutput::Stdout),
            ("stderr", LogOutput::Stderr),
            ("./stdout", LogOutput::File("./stdout".into())),
        ] {
            assert_eq!(read(word, "*").unwrap().output, expected);
        }
        for word in ["stdout,audit.log", "--console", "false"] {
            assert!(read(word, "*").unwrap_err().starts_with("invalid --audit-log"));
        }
    }
}
