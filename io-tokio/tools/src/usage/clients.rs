//! The heaviest clients as a table, and who has the most of each figure.

use quorate_io_tokio::units::show_bytes;
use quorate_proto::usage::{Client, ClientsResponse, Load};

use super::text::{self, cut, word};

const NAMES: [&str; 3] = ["ADDRESS", "USER", "AGENT"];
const FIGURES: [&str; 8] =
    ["CALLS", "CALLS/S", "BYTES/S", "READ", "WRITTEN", "REFUSED", "WATCHES", "LEASES"];
/// Most characters of a user or a user agent in the table.
const NAME_WIDTH: usize = 16;
/// The prefixes get the rest of a line of this width, but no less than their minimum.
const LINE_WIDTH: usize = 120;
const PREFIXES_WIDTH_MIN: usize = 16;

/// The lines of a table with so many clients, and the total if there are more.
pub(crate) fn table(answer: &ClientsResponse, rows_max: usize) -> Vec<String> {
    let mut rows = vec![NAMES.into_iter().chain(FIGURES).map(String::from).collect()];
    let mut prefixes = vec!["PREFIXES".to_owned()];
    for client in answer.clients.iter().take(rows_max) {
        let names = [address(client), short_name(&client.user), short_name(product(client))];
        rows.push(cells(names, &client.load.unwrap_or_default()));
        let used: Vec<_> = client.prefixes.iter().map(|it| text::prefix(&it.prefix)).collect();
        prefixes.push(used.join(" "));
    }
    if answer.clients.len() > rows_max {
        rows.push(cells(["(all)", "", ""].map(String::from), &answer.total.unwrap_or_default()));
        prefixes.push(String::new());
    }
    let join = |(line, prefixes): (String, String)| {
        let width = LINE_WIDTH.saturating_sub(line.chars().count() + 2).max(PREFIXES_WIDTH_MIN);
        format!("{line}  {}", cut(&prefixes, width)).trim_end().to_owned()
    };
    let lines = text::columns(&rows, NAMES.len()..NAMES.len() + FIGURES.len());
    lines.into_iter().zip(prefixes).map(join).collect()
}

fn cells(names: [String; 3], load: &Load) -> Vec<String> {
    let figures = [
        load.calls.to_string(),
        load.calls_per_second.to_string(),
        show_bytes(load.bytes_per_second),
        show_bytes(load.read_bytes),
        show_bytes(load.written_bytes),
        load.refusals.to_string(),
        load.open_watches.to_string(),
        load.live_leases.to_string(),
    ];
    names.into_iter().chain(figures).collect()
}

fn address(client: &Client) -> String {
    if client.address.is_empty() { "(socket)".to_owned() } else { word(&client.address) }
}

fn short_name(name: &str) -> String {
    if name.is_empty() { "-".to_owned() } else { cut(&word(name), NAME_WIDTH) }
}

/// The first word of the user agent. The others name its libraries.
fn product(client: &Client) -> &str {
    client.user_agent.split(' ').next().unwrap_or_default()
}

/// Lines that name the client with the most of each figure, unless that is zero.
pub(crate) fn heaviest(answer: &ClientsResponse) -> Vec<String> {
    let total = answer.total.unwrap_or_default();
    let mut rows = Vec::new();
    let mut add = |name: &str, figure: fn(&Load) -> u64, show: fn(u64) -> String| {
        let of = |client: &Client| client.load.as_ref().map_or(0, figure);
        // The first client in the table wins a tie.
        let client = answer.clients.iter().rev().filter(|it| of(it) > 0).max_by_key(|it| of(it))?;
        let share = format!("({} %)", text::percent(of(client), figure(&total)));
        let who = describe(client, ["calls", "reads", "writes"].contains(&name));
        rows.push(vec![format!("Most {name}:"), show(of(client)), share, who]);
        Some(client)
    };
    let count = |count: u64| count.to_string();
    add("calls", |it| it.calls, count);
    add("reads", |it| it.read_bytes, show_bytes);
    add("writes", |it| it.written_bytes, show_bytes);
    add("watches", |it| it.open_watches, count);
    add("leases", |it| it.live_leases, count);
    // This names who leaked leases that have expired since.
    if total.granted_leases > total.live_leases {
        add("lease grants", |it| it.granted_leases, count);
    }
    add("failed logins", |it| it.failed_logins, count);
    let refused = add("refusals", |it| it.refusals, count);
    let mut lines = text::columns(&rows, 1..3);
    lines.extend(refused.map(|it| format!("  its last refusal: {}", word(&it.last_refusal))));
    lines
}

/// Its prefixes are those of its calls, and may have nothing to do with its leases or logins.
fn describe(client: &Client, has_prefix: bool) -> String {
    let mut parts = vec![address(client)];
    for (label, name) in [("user", client.user.as_str()), ("agent", product(client))] {
        if !name.is_empty() {
            parts.push(format!("{label} {}", word(name)));
        }
    }
    let prefix = client.prefixes.first().filter(|_| has_prefix);
    parts.extend(prefix.map(|it| format!("uses {}", text::prefix(&it.prefix))));
    parts.join(", ")
}
