//! Measures the performance page, and writes its tables and the README's.
//!
//! In a page, the line `<!-- compare: NAME -->` precedes each table that is written here.

mod tables;

use std::fs;
use std::path::Path;

use self::tables::{HEADLINES, NO_RECOVERY, Place, RECOVERIES, TABLES, Table};
use crate::cli::{Args, Flavour};
use crate::figure::Metric;
use crate::row::Row;
use crate::rows::Group;
use crate::sizes::Sizes;
use crate::table::{self, Line};
use crate::{Outcome, plot};

const PAGE: &str = "docs/performance.md";
const README: &str = "README.md";
const FIGURES: &str = "docs/benchmarks/figures.csv";
const PICTURE: &str = "ratio-ops_per_s-1.svg";

pub(crate) fn run(mut args: Args) -> Outcome<()> {
    let saved = fs::read_to_string(FIGURES)
        .map_err(|error| format!("{FIGURES}: {error}; run this at the top of a checkout"))?;
    let mut figures = table::from_csv(&saved)?;
    if args.quick || args.sizes().measured < Sizes::FULL.measured {
        return Err("the page needs at least 5 s a row; leave --quick and --seconds out".into());
    }
    let all: Vec<Row> = TABLES.iter().flat_map(|table| table.cases).map(|case| case.0).collect();
    if let Some(other) = args.rows.iter().find(|row| !all.contains(row)) {
        return Err(format!("the page has no row {}", other.label()).into());
    }
    if args.rows.is_empty() {
        args.rows = all;
    }
    (args.members, args.servers) =
        (vec![1, 3], vec![Flavour::Quorate, Flavour::Etcd, Flavour::Floor]);
    if args.wants(Row::Zookeeper) {
        args.servers.push(Flavour::Zookeeper);
    }
    figures.retain(|figure| !args.wants(figure.row));
    figures.extend(crate::compare(&args, is_needed)?);
    let saved = table::to_csv(&figures);
    fs::write(FIGURES, &saved)?;
    // The file has fewer digits, and the pages must follow from it.
    let lines = table::summarize(&table::from_csv(&saved)?);
    plot::draw_all(&lines, &figures, &args.out_dir())?;
    fs::copy(args.out_dir().join(PICTURE), Path::new(FIGURES).with_file_name(PICTURE))?;
    for (path, text) in render(Path::new("."), &lines)? {
        fs::write(path, text)?;
        eprintln!("written to {path}");
    }
    Ok(())
}

fn is_needed(group: &Group, flavour: Flavour, members: u8) -> bool {
    let mut tables = TABLES.iter().filter(|table| table.members == members);
    tables.any(|table| table.group == group.name && table.servers.contains(&flavour))
}

/// Returns both pages of that checkout, with tables of these figures.
fn render(root: &Path, lines: &[Line]) -> Outcome<[(&'static str, String); 2]> {
    let mut page = fs::read_to_string(root.join(PAGE))?;
    for table in TABLES {
        page = replace(&page, table.name, &table_rows(table, lines)?)?;
    }
    let readme =
        replace(&fs::read_to_string(root.join(README))?, "headlines", &headlines(&page, lines)?)?;
    Ok([(PAGE, page), (README, readme)])
}

/// Replaces the table after the marker of that name. The first row has the titles.
fn replace(page: &str, name: &str, rows: &[Vec<String>]) -> Outcome<String> {
    let marker = format!("<!-- compare: {name} -->\n");
    let (before, rest) = page.split_once(&marker).ok_or(format!("a page lacks {marker}"))?;
    let after: String = rest.split_inclusive('\n').skip_while(|it| it.starts_with('|')).collect();
    let line = |cells: &Vec<String>| format!("| {} |\n", cells.join(" | ")).replace("  ", " ");
    let mut lines: Vec<String> = rows.iter().map(line).collect();
    lines.insert(1, format!("|{}\n", "---|".repeat(rows[0].len())));
    Ok([before, &marker, &lines.concat(), &after].concat())
}

fn find(lines: &[Line], wanted: Place) -> Option<&Line> {
    lines.iter().find(|it| (it.members, it.row, it.case.as_str(), it.metric) == wanted)
}

fn table_rows(table: &Table, lines: &[Line]) -> Outcome<Vec<Vec<String>>> {
    let titles = [table.subject, "Server"].into_iter().chain(table.columns.iter().map(|it| it.1));
    let mut rows = vec![titles.map(str::to_owned).collect()];
    for &(row, case, title) in table.cases {
        for &server in table.servers {
            let cell = |&(metric, _): &(Metric, &str)| {
                let is_lag = (row, metric) == (Row::WatchFanOut, Metric::P99);
                let line = find(
                    lines,
                    (table.members, row, case, if is_lag { Metric::Lag99 } else { metric }),
                )?;
                let ratio =
                    line.ratio_to(row.rival()).filter(|it| server == Flavour::Quorate && *it > 0.0);
                Some(
                    show(line, server)?
                        + &ratio.map(|it| format!(" ({}x)", round(it))).unwrap_or_default(),
                )
            };
            cell(&table.columns[0]).ok_or(format!("{} has no figure of {case}", server.name()))?;
            let head = match server {
                Flavour::Quorate => [title, "Quorate"],
                Flavour::Zookeeper => ["", "ZooKeeper"],
                _ => ["", server.name()],
            };
            let cells = table.columns.iter().map(|column| cell(column).unwrap_or_default());
            rows.push(head.map(str::to_owned).into_iter().chain(cells).collect());
        }
    }
    Ok(rows)
}

fn headlines(page: &str, lines: &[Line]) -> Outcome<Vec<Vec<String>>> {
    let mut rows = vec![["Measurement", "Quorate", "etcd"].map(str::to_owned).to_vec()];
    for &(title, unit, wanted) in HEADLINES {
        let cell = |server: Flavour| {
            let figure = find(lines, wanted).and_then(|line| show(line, server));
            figure.map(|figure| figure + unit).ok_or(format!("no figure of {title}"))
        };
        rows.push(vec![title.to_owned(), cell(Flavour::Quorate)?, cell(Flavour::Etcd)?]);
    }
    for &(title, fault, columns) in RECOVERIES {
        let [Some(quorate), Some(etcd)] = columns.map(|column| recovery(page, fault, column))
        else {
            return Err(format!("{PAGE} has no row for a member that {fault}").into());
        };
        rows.push(vec![title.to_owned(), quorate, etcd]);
    }
    Ok(rows)
}

/// The time in a cell of the page's table of applications, in words that need no explanation.
fn recovery(page: &str, fault: &str, column: usize) -> Option<String> {
    let cells = page.lines().find_map(|line| line.strip_prefix(&format!("| {fault} | ")))?;
    // The count of failed calls follows the comma.
    let time = cells.split(" | ").nth(column)?.split(',').next()?;
    Some(if time == "never" { NO_RECOVERY.to_owned() } else { format!("in {time}") })
}

/// Pages have processor time in microseconds, and latencies in milliseconds.
fn show(line: &Line, server: Flavour) -> Option<String> {
    let scale = match line.metric {
        Metric::Cpu => 1e3,
        Metric::P50 | Metric::P99 | Metric::Lag99 => 1e-3,
        _ => 1.0,
    };
    Some(round(line.median(server)? * scale))
}

/// Rounds to two significant digits, and separates thousands.
fn round(value: f64) -> String {
    let value: f64 = format!("{value:.1e}").parse().unwrap_or(value);
    let decimals = if value > 0.0 { (1.0 - value.log10().floor()) as usize } else { 0 };
    let mut text = format!("{value:.decimals$}");
    if decimals == 0 {
        (1..text.len().saturating_sub(2)).rev().step_by(3).for_each(|at| text.insert(at, ','));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_have_two_digits() {
        let shown = [0.0, 0.0214, 1.0, 9.96, 466.0, 999.0, 1_274_000.0].map(round);
        assert_eq!(shown, ["0", "0.021", "1.0", "10", "470", "1,000", "1,300,000"]);
    }

    #[test]
    fn pages_show_the_saved_figures() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let read = |path| fs::read_to_string(root.join(path)).unwrap();
        let lines = table::summarize(&table::from_csv(&read(FIGURES)).unwrap());
        for (path, text) in render(&root, &lines).unwrap() {
            assert!(read(path) == text, "{path} differs from {FIGURES}: run `compare page`");
        }
        assert!(render(&root, &[]).is_err());
    }
}
