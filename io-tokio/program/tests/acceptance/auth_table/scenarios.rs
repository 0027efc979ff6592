//! Scenarios of authentication and authorization, run on a real etcd and on Quorate. All answers
//! must be equal, word for word.
//!
//! A scenario is a text in `auth_table/` with one call per line. Both servers start empty.
//!
//! ```text
//! alice> put a/1 v prev        by alice's token: OK PutResponse { prev_kv: .. } @5
//! ```

use std::path::Path;
use std::time::Duration;

use quorate_test_harness::ignore;

use super::{Side, answer_both, pause_in};
use crate::support::{self, Stopwatch, pairs, reference_etcd};

/// Minimum number of rows in all scenarios.
const ROWS_MIN: usize = 439;
/// The lifetime of tokens in the scenarios of their expiry.
const SHORT_TTL: Duration = Duration::from_secs(6);

const SCENARIOS: [(&str, &str); 11] = [
    ("users", include_str!("users.txt")),
    ("passwords", include_str!("passwords.txt")),
    ("enable", include_str!("enable.txt")),
    ("keys", include_str!("keys.txt")),
    ("txn", include_str!("txn.txt")),
    ("leases", include_str!("leases.txt")),
    ("admin", include_str!("admin.txt")),
    ("watches", include_str!("watches.txt")),
    ("tokens", include_str!("tokens.txt")),
    ("locks_and_elections", include_str!("locks_and_elections.txt")),
    ("gateway", include_str!("gateway.txt")),
];

fn rows(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
}

/// Runs a scenario on two new servers with this flag. Returns every row whose answers differ.
fn differences(etcd_program: &Path, name: &str, flag: &str, text: &str) -> Vec<String> {
    let flags = ["--bcrypt-cost=4", flag].map(str::to_owned);
    let both = reference_etcd::start_both(etcd_program, &flags);
    let mut sides = both.each_ref().map(|cluster| Side::new(cluster.members[0].client));
    let mut found = Vec::new();
    let mut last_call = Stopwatch::start();
    let mut paused = Duration::ZERO;
    for (number, row) in rows(text).enumerate() {
        let called = Stopwatch::start();
        let [etcd, ours] = answer_both(&mut sides, row);
        if std::env::var_os("QUORATE_AUTH_TABLE_TELL").is_some() {
            eprintln!("{name}: {row}\n    {etcd}");
        }
        if etcd != ours {
            if name == "expiry" && paused < SHORT_TTL && last_call.has_reached(SHORT_TTL) {
                ignore("this machine is so slow that a token expired between two calls");
            }
            found.push(format!("{name}, row {number}: {row}\n  etcd: {etcd}\n  ours: {ours}"));
        }
        (last_call, paused) = pause_in(row).map_or((called, Duration::ZERO), |it| (last_call, it));
        if row == "setup" {
            let [etcd, ours] = sides.each_ref().map(|side| side.tokens["alice"].clone());
            sides[0].tokens.insert("others".to_owned(), ours);
            sides[1].tokens.insert("others".to_owned(), etcd);
        }
    }
    found
}

#[test]
fn auth_scenarios_match_etcd() {
    let etcd_program = reference_etcd::find();
    let count: usize = SCENARIOS.iter().map(|(_, text)| rows(text).count()).sum();
    assert!(count >= ROWS_MIN, "{count} rows");
    let only = std::env::var("QUORATE_AUTH_TABLE_ONLY").ok();
    let chosen = |name: &str| only.as_deref().is_none_or(|only| only == name);
    let all: Vec<String> = SCENARIOS
        .iter()
        .filter(|(name, _)| chosen(name))
        .flat_map(|(name, text)| differences(&etcd_program, name, "--auth-token-ttl=3600", text))
        .collect();
    assert!(all.is_empty(), "{} of {count} rows:\n{}", all.len(), all.join("\n"));
}

#[test]
#[release_tier(covered_by = "sim-tests/src/oracle/auth/token_times.rs")]
fn tokens_expire_as_in_etcd() {
    let etcd_program = reference_etcd::find();
    let dir = tempfile::TempDir::new().expect("a directory");
    pairs::write_all(dir.path());
    let key = dir.path().join("p256");
    let ttl = SHORT_TTL.as_secs();
    let signed =
        format!("--auth-token=jwt,sign-method=ES256,priv-key={},ttl={ttl}s", key.display());
    for (flag, text) in [
        (format!("--auth-token-ttl={ttl}"), include_str!("expiry.txt")),
        (signed, "setup\nalice> put a/1 v\npause 8\nalice> put a/1 v\nalice> watch a/1"),
    ] {
        assert_eq!(differences(&etcd_program, "expiry", &flag, text).join("\n"), "", "{flag}");
    }
}

/// A scenario for two servers that sign tokens with the same keys. `others` is a token signed by
/// the other server. A token from before the last permission change is only used for keys, because
/// etcd still accepts it for everything else (`docs/differences.md`).
const SIGNED: &str = "\
-> auth status
-> login alice no
alice> put a/1 v
alice> get a/1
alice> get other
wrong> get a/1
others> put a/1 v
others> get a/1
others> user get alice
root> user add carol cpw
alice> put a/1 v
alice> get a/1
alice> get a/1 serial
alice> txn then get a/1
alice> watch a/1
root> put a/1 v
root> get a/1
-> login alice apw
alice> lease grant 7 60
alice> user get alice
-> login root rpw
root> user list
root> role permit app READ other
-> login alice apw
alice> get other
-> login root rpw
root> user passwd alice npw
alice> get other
-> login alice npw
alice> get other
-> login root rpw
root> user delete alice
alice> get other
-> login root rpw
root> auth disable
alice> get other
wrong> get other
-> login alice npw";

/// Runs the script on both servers, with tokens as the flag says. Returns the differences.
fn compare_signed(etcd_program: &Path, tokens: &str, script: &str) -> Vec<String> {
    differences(etcd_program, tokens, &format!("--auth-token={tokens}"), script)
}

#[test]
fn signed_tokens_are_valid_on_both_servers() {
    let etcd_program = reference_etcd::find();
    let dir = tempfile::TempDir::new().expect("a directory");
    pairs::write_all(dir.path());
    let file = |name: &str| dir.path().join(name).display().to_string();
    let methods = [
        "RS256", "ES512", "EdDSA", "PS384", "HS256", "RS384", "RS512", "PS256", "PS512", "ES256",
        "ES384", "HS384", "HS512",
    ];
    let count = if support::is_quick() { 1 } else { methods.len() };
    let mut all = Vec::new();
    for method in &methods[..count] {
        let name = pairs::file_of(method);
        let public = match name {
            "secret" => String::new(),
            name => format!(",pub-key={}", file(&format!("{name}.pub"))),
        };
        let flag = format!("jwt,sign-method={method},priv-key={}{public},ttl=10m", file(name));
        all.extend(compare_signed(&etcd_program, &flag, &format!("setup\n{SIGNED}")));
    }
    // Tokens that can only be verified; and none.
    let verified = format!("jwt,sign-method=ES256,pub-key={}", file("p256.pub"));
    let script = "-> user add root rpw\n-> user grant root root\n-> auth enable\n\
                  -> login root no\n-> login root rpw\nwrong> put a/1 v";
    all.extend(compare_signed(&etcd_program, &verified, script));
    all.extend(compare_signed(&etcd_program, "", script));
    assert!(all.is_empty(), "{} rows:\n{}", all.len(), all.join("\n"));
}
