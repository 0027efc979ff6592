//! Checks that members apply entries by the same flags.
//!
//! | Flag | If members differ |
//! |---|---|
//! | `--election-timeout` | short leases end early |
//! | `--max-learners` | some refuse a learner that others accept |
//!
//! Quorate shows both on a page. etcd shows only its command line, which lacks what it has from
//! variables or a file. But the shortest lease that it grants follows from its timeout.

use std::time::Duration;

use quorate_core::Config;
use quorate_io_tokio::http::ClusterFlags;
use quorate_proto::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};
use serde::Deserialize;

use super::Program;
use super::survey::{ANSWER_MAX, Seen, Survey, page};
use crate::command_line::Failure;
use crate::ctl::Session;
use crate::ctl::client::{Client, Connection, Repeat};

/// The part of `/debug/vars` that is needed.
#[derive(Deserialize)]
struct Vars {
    cmdline: Vec<String>,
}

/// Asks a member for its flags.
pub(super) async fn ask(client: &Client, url: &str) -> ClusterFlags {
    let own = page(client, url, ClusterFlags::PATH).await;
    if let Some(flags) = own.and_then(|page| serde_json::from_str(&page).ok()) {
        return flags;
    }
    let vars = page(client, url, "/debug/vars").await;
    let vars = vars.and_then(|page| serde_json::from_str::<Vars>(&page).ok());
    vars.map(|vars| parse(&vars.cmdline)).unwrap_or_default()
}

/// Reads a command line as Go does: one or two dashes, and the last value counts.
fn parse(words: &[String]) -> ClusterFlags {
    let value = |flag: &str| {
        words.iter().enumerate().rev().find_map(|(at, word)| {
            let rest = word.strip_prefix('-')?.trim_start_matches('-').strip_prefix(flag)?;
            if rest.is_empty() {
                words.get(at + 1).map(String::as_str)
            } else {
                rest.strip_prefix('=')
            }
        })
    };
    // With a file, etcd ignores all other flags.
    let number = |flag| value(flag).filter(|_| value("config-file").is_none())?.parse().ok();
    ClusterFlags {
        election_timeout: number("election-timeout"),
        max_learners: number("max-learners"),
    }
}

/// Compares the flags that members show.
pub(super) fn check_shown(survey: &Survey) -> Result<(), String> {
    let shown = |flag: fn(ClusterFlags) -> Option<u64>| {
        survey.members.iter().filter_map(move |member| Some((member, flag(member.flags()?)?)))
    };
    let timeouts = difference(shown(|flags| flags.election_timeout));
    let learners = difference(shown(|flags| flags.max_learners));
    for (flag, found) in [("--election-timeout", timeouts), ("--max-learners", learners)] {
        if let Some(found) = found {
            return Err(format!("{flag} is {found}; restart one of them with the other's value"));
        }
    }
    // If the limit that is not shown is the higher one, members of Quorate stop by themselves
    // before it matters. They cannot notice a lower one.
    let is_hidden = |member: &&Seen| member.flags().is_some_and(|it| it.max_learners.is_none());
    let raised = shown(|flags| flags.max_learners).find(|(_, limit)| *limit > 1);
    match raised.zip(survey.members.iter().find(is_hidden)) {
        Some(((member, limit), hidden)) => Err(format!(
            "--max-learners is {limit} on {}, and {} does not show its own; restart both with the \
             same value in their command lines",
            member.name, hidden.name
        )),
        None => Ok(()),
    }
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
        } else if let Some(timeout) = member.flags().and_then(|flags| flags.election_timeout) {
            // Learners grant no leases.
            let election_timeout = Duration::from_millis(timeout);
            let ttl = Config { election_timeout, ..Config::default() }.lease_ttl_min();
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
    let request = LeaseGrantRequest { ttl: 1, id: 0 };
    let granting = async |line: Connection| line.lease().lease_grant(request).await;
    let granted = member.call(Some(ANSWER_MAX), Repeat::IfLost, granting).await?;
    let request = LeaseRevokeRequest { id: granted.id };
    let revoking = async |line: Connection| line.lease().lease_revoke(request).await;
    // If this fails, the lease ends by itself.
    let _ = member.call(Some(ANSWER_MAX), Repeat::Never, revoking).await;
    Ok(granted.ttl.unsigned_abs())
}

/// Names two members with different values, if there are any.
fn difference<'a>(mut values: impl Iterator<Item = (&'a Seen, u64)>) -> Option<String> {
    let (first, expected) = values.next()?;
    let (other, found) = values.find(|(_, value)| *value != expected)?;
    Some(format!("{expected} on {} and {found} on {}", first.name, other.name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_lines_are_read_as_etcd_reads_them() {
        for (line, election_timeout, max_learners) in [
            ("etcd --name a", None, None),
            ("etcd --election-timeout=5000 -max-learners 2", Some(5_000), Some(2)),
            ("etcd --election-timeout 1 --election-timeout=2", Some(2), None),
            ("etcd --election-timeouts=1 --name max-learners --max-learners", None, None),
            ("etcd --election-timeout=5000 --config-file=etcd.yml", None, None),
        ] {
            let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
            assert_eq!(parse(&words), ClusterFlags { election_timeout, max_learners }, "{line}");
        }
    }
}
