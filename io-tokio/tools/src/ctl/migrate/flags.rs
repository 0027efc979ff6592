//! Checks that members apply entries by the same flags, and serve the same clients.
//!
//! | Flag | If members differ |
//! |---|---|
//! | `--election-timeout` | short leases end early |
//! | `--max-learners` | some refuse a learner that others accept |
//! | `--quota-backend-bytes` | a lower one raises NOSPACE for the whole cluster |
//! | `--max-request-bytes`, `--max-txn-ops` | a lower one refuses requests that worked |
//! | `--auth-token` | some refuse the tokens of others |
//! | `--client-cert-auth` | some do not take a certificate's name for the user |
//!
//! Quorate shows them on a page. etcd shows only its command line, so what it has from variables or
//! a file is known only on its own machine. But its status has the quota, and the shortest lease
//! that it grants follows from its timeout.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_core::member::Config;
use quorate_io_tokio::cli;
use quorate_io_tokio::http::ClusterFlags;
use quorate_proto::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};
use serde::Deserialize;
use serde_json::Value;

use super::Program;
use super::process::LocalProcess;
use super::survey::{ANSWER_MAX, Survey, SurveyedMember, page};
use crate::client::{Calls as _, Client, Session};
use crate::command_line::Failure;

const TIMEOUT: &str = "election-timeout";
const LEARNERS: &str = "max-learners";
const TOKENS: &str = "auth-token";
const CERTIFICATES: &str = "client-cert-auth";
pub(super) const QUOTA: &str = "quota-backend-bytes";
/// Limits that a new member must not lower.
pub(super) const LIMITS: [&str; 3] = [QUOTA, "max-request-bytes", "max-txn-ops"];
/// Settings that are not compared, but that a new member should have, too.
const ADVISED: [&str; 3] =
    ["heartbeat-interval", "auto-compaction-mode", "auto-compaction-retention"];
/// No flag: the number of members that `--initial-cluster` names.
pub(super) const INITIAL_MEMBERS: &str = "initial-members";

/// The flags that a member shows.
#[derive(Clone, Debug, Default)]
pub(super) struct Flags {
    values: BTreeMap<String, String>,
    /// The whole `--auth-token`, with its paths.
    tokens: Option<String>,
    /// etcd's arguments; empty if a file replaces them.
    words: Vec<String>,
}

/// The part of `/debug/vars` that is needed.
#[derive(Deserialize)]
struct Vars {
    cmdline: Vec<String>,
}

impl Flags {
    /// Asks a member for its flags. Its process has them too, if the pages are at another port.
    pub(super) async fn ask(client: &Client, url: &str, local: Option<&LocalProcess>) -> Self {
        let vars = page(client, url, "/debug/vars").await.unwrap_or_default();
        let words = serde_json::from_str::<Vars>(&vars).ok();
        let words = words.map(|vars| vars.cmdline.into_iter().skip(1).collect());
        let of_etcd = || local.filter(|it| it.database.is_some()).map(|it| it.words.clone());
        let mut flags = Self::parse(words.or_else(of_etcd).unwrap_or_default());
        flags.add_hidden(local.filter(|it| it.database.is_some()));
        let own = page(client, url, ClusterFlags::PATH).await.unwrap_or_default();
        let own: BTreeMap<String, Value> = serde_json::from_str(&own).unwrap_or_default();
        for (flag, value) in own.iter().filter(|(_, value)| !value.is_null()) {
            flags.set(flag, value.as_str().map_or_else(|| value.to_string(), str::to_owned));
        }
        flags
    }

    /// Adds what an etcd on this machine has from its variables, its file and its defaults.
    fn add_hidden(&mut self, etcd: Option<&LocalProcess>) {
        let Some(Ok(cli::Review { flags, .. })) = etcd.map(LocalProcess::review) else { return };
        let all = Self::parse(vec![
            format!("--{TIMEOUT}={}", flags.election_timeout),
            format!("--heartbeat-interval={}", flags.heartbeat_interval),
            format!("--auto-compaction-mode={}", flags.auto_compaction_mode),
            format!("--auto-compaction-retention={}", flags.auto_compaction_retention),
            format!("--max-request-bytes={}", flags.max_request_bytes),
            format!("--max-txn-ops={}", flags.max_txn_ops),
            format!("--{CERTIFICATES}={}", flags.client_cert_auth),
            format!("--{TOKENS}={}", flags.auth_token),
        ]);
        self.values.extend(all.values);
        self.tokens = all.tokens;
    }

    /// Takes what is compared from a program's arguments.
    pub(super) fn parse(words: Vec<String>) -> Self {
        let mut flags = Self::default();
        // With a file, etcd ignores all other flags.
        if argument(&words, "config-file").is_some() {
            return flags;
        }
        for flag in carried() {
            if let Some(value) = argument(&words, flag) {
                flags.set(flag, value);
            }
        }
        if let Some(options) = argument(&words, TOKENS) {
            flags.tokens = Some(options.to_owned());
            // Paths of keys may differ between hosts.
            let is_kept = |part: &&str| !part.contains('=') || part.starts_with("sign-method=");
            flags.set(TOKENS, options.split(',').filter(is_kept).collect::<Vec<_>>().join(","));
        }
        if let Some(list) = argument(&words, "initial-cluster") {
            let names: BTreeSet<_> = list.split(',').map(|one| one.split('=').next()).collect();
            flags.set(INITIAL_MEMBERS, names.len());
        }
        Self { words, ..flags }
    }

    pub(super) fn set(&mut self, flag: &str, value: impl ToString) {
        self.values.insert(flag.to_owned(), value.to_string());
    }

    fn text(&self, flag: &str) -> Option<&str> {
        self.values.get(flag).map(String::as_str)
    }

    /// The value of a number. A negative quota is no limit.
    pub(super) fn number(&self, flag: &str) -> Option<u64> {
        let number: i128 = self.text(flag)?.parse().ok()?;
        Some(u64::try_from(number).unwrap_or(u64::MAX))
    }

    /// The value of any flag in the command line.
    pub(super) fn argument(&self, flag: &str) -> Option<&str> {
        argument(&self.words, flag)
    }

    /// Checks that Quorate can be started with this command line.
    pub(super) fn check_accepted(&self) -> Result<(), String> {
        cli::parse(&self.words, []).map(drop).map_err(|error| error.text)
    }

    /// The flags that a new member needs.
    pub(super) fn to_arguments(&self) -> String {
        let shown = carried().filter_map(|flag| Some(format!("--{flag}={}", self.text(flag)?)));
        let tokens = self.tokens.as_ref().map(|options| format!("--{TOKENS}={options}"));
        shown.chain(tokens).collect::<Vec<_>>().join(" ")
    }
}

/// The flags whose values a new member takes over as they are.
fn carried() -> impl Iterator<Item = &'static str> {
    [TIMEOUT, LEARNERS, CERTIFICATES].into_iter().chain(LIMITS).chain(ADVISED)
}

/// Reads a command line as Go does: one or two dashes, and the last value counts.
fn argument<'a>(words: &'a [String], flag: &str) -> Option<&'a str> {
    words.iter().enumerate().rev().find_map(|(at, word)| {
        match word.strip_prefix('-')?.trim_start_matches('-').strip_prefix(flag)? {
            // A boolean takes a value only after `=`.
            "" if flag == CERTIFICATES => Some("true"),
            "" => words.get(at + 1).map(String::as_str),
            rest => rest.strip_prefix('='),
        }
    })
}

/// Compares the flags that members show.
pub(super) fn check_shown(survey: &Survey, to: Program) -> Result<(), String> {
    let shown = |flag: &'static str| {
        survey.members.iter().filter_map(move |member| Some((member, member.flags.number(flag)?)))
    };
    for flag in [TIMEOUT, LEARNERS] {
        if let Some(found) = difference(shown(flag)) {
            return Err(format!("--{flag} is {found}; restart one of them with the other's value"));
        }
    }
    // If the limit that is not shown is the higher one, members of Quorate stop by themselves
    // before it matters. They cannot notice a lower one.
    let is_hidden =
        |it: &&SurveyedMember| it.status.is_some() && it.flags.number(LEARNERS).is_none();
    let raised = shown(LEARNERS).find(|(_, limit)| *limit > 1);
    if let Some(((member, limit), hidden)) = raised.zip(survey.members.iter().find(is_hidden)) {
        return Err(format!(
            "--max-learners is {limit} on {}, and {} does not show its own; restart both with the \
             same value in their command lines",
            member.name, hidden.name
        ));
    }
    let (new, old): (Vec<&SurveyedMember>, Vec<&SurveyedMember>) =
        survey.members.iter().partition(|it| it.runs(to));
    new.iter().try_for_each(|new| old.iter().try_for_each(|old| check_successor(new, old)))
}

/// Checks that a new member serves the clients that an old one serves.
fn check_successor(new: &SurveyedMember, old: &SurveyedMember) -> Result<(), String> {
    let has_plain_url =
        |member: &SurveyedMember| member.client_urls.iter().any(|it| it.starts_with("http:"));
    if has_plain_url(new) && !old.client_urls.is_empty() && !has_plain_url(old) {
        let new = &new.name;
        let old = &old.name;
        return Err(format!(
            "{new} serves clients without TLS, and {old} does not; restart {new} with https URLs"
        ));
    }
    for flag in LIMITS.into_iter().chain([TOKENS, CERTIFICATES]) {
        let Some((has, wanted)) = new.flags.text(flag).zip(old.flags.text(flag)) else { continue };
        let is_wrong = match flag {
            TOKENS => has != wanted,
            CERTIFICATES => has == "false" && wanted == "true",
            _ => new.flags.number(flag) < old.flags.number(flag),
        };
        if is_wrong {
            let new = &new.name;
            let old = &old.name;
            return Err(format!(
                "--{flag} is {has} on {new} and {wanted} on {old}; restart {new} with the value of \
                 {old}"
            ));
        }
    }
    Ok(())
}

/// Compares the shortest leases of all members. This writes: each voter grants and revokes one.
pub(super) async fn check_leases(survey: &Survey, session: &Session) -> Result<(), Failure> {
    if !survey.members.iter().any(|member| member.runs(Program::Etcd)) {
        return Ok(());
    }
    let client = session.client().await?;
    let mut shortest = Vec::new();
    for member in &survey.members {
        if !member.is_learner {
            shortest.push((member, shortest_lease(&client.at(&member.url)).await?));
        } else if let Some(timeout) = member.flags.number(TIMEOUT) {
            // Learners grant no leases.
            let election_timeout = Duration::from_millis(timeout);
            let mut config = Config::default();
            config.election_timeout = election_timeout;
            let ttl = config.lease_ttl_min();
            shortest.push((member, ttl.unsigned_abs()));
        }
    }
    difference(shortest.into_iter()).map_or(Ok(()), |found| {
        Err(super::refused(format!(
            "the shortest lease, in seconds, is {found}; restart one of them with the other's \
             --election-timeout"
        )))
    })
}

async fn shortest_lease(member: &Client) -> Result<u64, Failure> {
    let granted = member.send(Some(ANSWER_MAX), &LeaseGrantRequest { ttl: 1, id: 0 }).await?;
    let request = LeaseRevokeRequest { id: granted.id };
    // If this fails, the lease ends by itself.
    let _ = member.send_once(Some(ANSWER_MAX), &request).await;
    Ok(granted.ttl.unsigned_abs())
}

/// Names two members with different values, if there are any.
fn difference<'a>(mut values: impl Iterator<Item = (&'a SurveyedMember, u64)>) -> Option<String> {
    let (first, expected) = values.next()?;
    let (other, found) = values.find(|(_, value)| *value != expected)?;
    Some(format!("{expected} on {} and {found} on {}", first.name, other.name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_lines_are_read_as_etcd_reads_them() {
        for (line, expected) in [
            ("--name a", ""),
            ("--election-timeout=5000 -max-learners 2", "election-timeout=5000 max-learners=2"),
            ("--election-timeout 1 --election-timeout=2", "election-timeout=2"),
            ("--election-timeouts=1 --name max-learners --max-learners", ""),
            ("--election-timeout=5000 --config-file=etcd.yml", ""),
            ("--client-cert-auth --max-txn-ops 9", "client-cert-auth=true max-txn-ops=9"),
            ("--auth-token=jwt,pub-key=a,sign-method=ES256", "auth-token=jwt,sign-method=ES256"),
            ("--initial-cluster-state=new --initial-cluster a=1,a=2,b=3", "initial-members=2"),
        ] {
            let flags = Flags::parse(line.split(' ').map(str::to_owned).collect());
            let found = flags.values.iter().map(|(flag, value)| format!("{flag}={value}"));
            assert_eq!(found.collect::<Vec<_>>().join(" "), expected, "{line}");
        }
    }
}
