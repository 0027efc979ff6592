//! The rows about etcd's settings: listeners, advertised URLs, certificates and flags.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_io_tokio::address::{Address, Url};
use quorate_io_tokio::cli::Review;
use quorate_io_tokio::cli::settings::Settings;
use quorate_io_tokio::resolver;
use quorate_io_tokio::tls::Keyring;
use quorate_io_tokio::tokens::Tokens;
use quorate_io_tokio::transport::Dialer;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::Row;
use crate::ctl::migrate::process::{self, LocalProcess};
use crate::ctl::migrate::survey::{ANSWER_MAX, Survey, SurveyedMember};

pub(super) fn refusal(why: &str) -> Row {
    let row = Row::same("flags", format!("Quorate would refuse its settings: {why}"));
    row.first("correct that, and restart etcd")
}

pub(super) fn listeners(local: &LocalProcess, settings: &Settings) -> Row {
    let Settings { listen_client, listen_client_http, listen_peer, listen_metrics, .. } = settings;
    let urls =
        [listen_client, listen_client_http, listen_peer, listen_metrics].into_iter().flatten();
    let planned: BTreeSet<String> = urls.filter_map(process::listener).collect();
    let real = process::list(&local.listeners);
    if planned == local.listeners {
        return Row::same("listeners", format!("both listen on {real}"));
    }
    let planned = process::list(&planned);
    let row = Row::same("listeners", format!("etcd listens on {real}, Quorate would on {planned}"));
    row.first("set the --listen-...-urls that you mean, and restart etcd")
}

/// Compares the URLs in the flags with those that the cluster has.
pub(super) fn advertised(member: &SurveyedMember, settings: &Settings) -> Vec<Row> {
    let compare = |flag: &str, listed: &[String], planned: &[Url]| {
        let parsed: BTreeSet<Url> = listed.iter().flat_map(|url| Url::parse(url)).collect();
        if parsed == planned.iter().cloned().collect() {
            return None;
        }
        let planned: Vec<String> = planned.iter().map(Url::to_string).collect();
        let listed = listed.join(",");
        let planned = planned.join(",");
        let finding = format!("the cluster knows it at {listed}, but Quorate would name {planned}");
        Some(Row::same("URLs", finding).then(format!("set --{flag}={listed}")))
    };
    let clients = compare("advertise-client-urls", &member.client_urls, &settings.advertise_client);
    let peers = compare("initial-advertise-peer-urls", &member.peer_urls, &settings.advertise_peer);
    clients.into_iter().chain(peers).collect()
}

/// Reads the keys as Quorate does, and connects with them to all members.
pub(super) async fn certificates(survey: &Survey, settings: &Settings) -> Row {
    let row = |finding: String| Row::same("certificates", finding);
    let keyring = match open_keys(settings) {
        Ok(keyring) => keyring,
        Err(why) => return row(format!("Quorate cannot use a file: {why}")).first("replace it"),
    };
    let urls = survey.members.iter().flat_map(|member| &member.peer_urls);
    let urls: Vec<Url> = urls.flat_map(|url| Url::parse(url)).filter(|url| url.is_secure).collect();
    let Some(keyring) = keyring.filter(|_| !urls.is_empty()) else {
        return row("Quorate reads the files of keys that are set, if any".to_owned());
    };
    let dialer = Dialer::new(Arc::new(keyring));
    for url in &urls {
        let Err(why) = dialer.status(url, "/version").await else { continue };
        if !takes_connections(url).await {
            let row = row(format!("not tried: {url} is not reached from here"));
            return row.then("run this command where etcd runs, while all members are up");
        }
        let row = row(format!("Quorate could not connect to {url}: {why}"));
        return row.first("issue certificates of version 3, with RSA keys of 2048 bits or more");
    }
    row("Quorate reads the files, and connects with them to each member".to_owned())
}

/// Returns the keys for other members, unless they are made at the start.
fn open_keys(settings: &Settings) -> Result<Option<Keyring>, String> {
    Tokens::open(&settings.token_kind)?;
    let client = &settings.client_security;
    let peer = &settings.peer_security;
    // Opening would write the files of --auto-tls.
    if client.can_serve() && client.self_made.is_none() {
        Keyring::open("client", client.clone())?;
    }
    peer.self_made.is_none().then(|| Keyring::open("peer", peer.clone())).transpose()
}

async fn takes_connections(url: &Url) -> bool {
    let Address::Port { host, port } = &url.place else { return false };
    let connect = async { TcpStream::connect(&resolver::resolve(host, *port).await?[..]).await };
    matches!(timeout(ANSWER_MAX, connect).await, Ok(Ok(_)))
}

pub(super) fn flags(member: &SurveyedMember, review: &Review) -> Vec<Row> {
    let row = |finding: String| Row::same("flags", finding);
    let mut rows = Vec::new();
    for flag in &review.refused {
        let row = row(format!("Quorate would refuse the flag --{}", flag.name));
        // Older releases lack the successors.
        rows.push(match member.is_etcd_before(6) {
            true => row.then(&flag.advice),
            false => row.first(format!("{}, and restart etcd", flag.advice)),
        });
    }
    for setting in &review.ignored {
        rows.push(row(format!("Quorate would ignore {}", setting.name)).then(&setting.advice));
    }
    for key in &review.only_ours {
        let row =
            row(format!("etcd ignores {key} at the top of its file, but Quorate would use it"));
        rows.push(row.first("remove it, or move it into the map where etcd reads it"));
    }
    if !review.without_effect.is_empty() {
        let flags = review.without_effect.join(", --");
        rows.push(row(format!("Quorate accepts --{flags} without an effect")));
    }
    if rows.is_empty() {
        rows.push(row("Quorate accepts all settings".to_owned()));
    }
    rows
}
