//! Draws samples on the terminal.

use ratatui::Frame;
use ratatui::layout::{Constraint, Layout};
use ratatui::style::{Color, Style, Stylize as _};
use ratatui::text::{Line, Text};
use ratatui::widgets::{Block, Borders, Cell, Paragraph, Row, Sparkline, Table};

use super::sample::Sample;
use super::table;
use crate::command_line::Failure;

/// Write rates in the chart: as many as a wide terminal has columns.
const HISTORY_MAX: usize = 240;
/// Columns of the role and of the write rate in a row.
const ROLE: usize = 2;
const WRITES: usize = 7;

/// The last two samples, and the history of the write rate.
pub(super) struct Screen {
    before: Sample,
    now: Sample,
    /// Writes per second, newest first.
    history: Vec<u64>,
    /// Why the last sample failed.
    last_error: Option<String>,
}

impl Screen {
    pub(super) fn new(first: Sample) -> Self {
        Self { before: first.clone(), now: first, history: Vec::new(), last_error: None }
    }

    /// Adds the next sample, or the error in its place.
    pub(super) fn take(&mut self, sample: Result<Sample, Failure>) {
        match sample {
            Ok(sample) => {
                self.before = std::mem::replace(&mut self.now, sample);
                self.last_error = None;
                let rows = table::table(&self.before, &self.now).rows;
                let rates = rows.iter().filter_map(|row| row[WRITES].parse::<f64>().ok());
                // Every member applies every write, so the rates are not added up.
                self.history.insert(0, rates.fold(0.0, f64::max) as u64);
                self.history.truncate(HISTORY_MAX);
            }
            Err(failure) => self.last_error = Some(failure.text),
        }
    }

    pub(super) fn draw(&self, frame: &mut Frame<'_>) {
        let shown = table::table(&self.before, &self.now);
        let alarms = table::alarms(&self.now);
        let (title, heaviest) = table::clients(&self.now);
        let height = |lines: usize| u16::try_from(lines).unwrap_or(u16::MAX);
        let [summary, banner, members, rest, footer] = Layout::vertical([
            Constraint::Length(2),
            Constraint::Length(height(alarms.len())),
            Constraint::Length(height(shown.rows.len() + 1)),
            Constraint::Fill(1),
            Constraint::Length(1),
        ])
        .areas(frame.area());
        frame.render_widget(Text::from(table::summary(&self.now)).bold(), summary);
        if !alarms.is_empty() {
            frame.render_widget(Text::from_iter(alarms).white().on_red().bold(), banner);
        }
        // On a small terminal the chart gives way first, then the clients.
        let heights = [Constraint::Length(height(heaviest.len() + 1)), Constraint::Fill(1)];
        let [clients, writes] = Layout::vertical(heights).areas(rest);
        let block = Block::new().borders(Borders::TOP).title(format!(" {title} "));
        frame.render_widget(Paragraph::new(Text::from_iter(heaviest)).block(block), clients);
        let widths: Vec<Constraint> = (0..shown.header.len())
            .map(|column| {
                let cells = shown.rows.iter().map(|row| row[column].chars().count());
                let width = cells.chain([shown.header[column].len()]).max().unwrap_or(0);
                Constraint::Length(u16::try_from(width).unwrap_or(u16::MAX))
            })
            .collect();
        let header = shown.header.iter().map(|name| Cell::from(name.to_uppercase()));
        let rows = shown.rows.iter().map(|row| Row::new(row.clone()).style(style(&row[ROLE])));
        let table = Table::new(rows, widths)
            .column_spacing(2)
            .header(Row::new(header).style(Style::new().reversed()));
        frame.render_widget(table, members);
        let newest = self.history.first().copied().unwrap_or(0);
        let block = Block::new().borders(Borders::TOP).title(format!(" {newest} writes/s "));
        frame.render_widget(Sparkline::default().data(&self.history).block(block), writes);
        let text = match &self.last_error {
            Some(error) => Line::from(error.clone()).red(),
            None => Line::from("q: quit").dim(),
        };
        frame.render_widget(text, footer);
    }
}

fn style(role: &str) -> Style {
    match role {
        "leader" => Style::new().fg(Color::Green),
        "follower" => Style::new(),
        "learner" => Style::new().fg(Color::Cyan),
        _ => Style::new().fg(Color::Red),
    }
}
