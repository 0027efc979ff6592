//! Output formats, tables and sizes.

use super::Failure;

/// An output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Text for people.
    Simple,
    /// `"Name" : value`, one per line.
    Fields,
    /// One line of JSON.
    Json,
    /// A table with borders.
    Table,
    /// The encoded message.
    Protobuf,
}

impl Format {
    /// Parses the name of a format.
    pub fn parse(word: &str) -> Result<Self, Failure> {
        Ok(match word {
            "simple" => Self::Simple,
            "fields" => Self::Fields,
            "json" => Self::Json,
            "table" => Self::Table,
            "protobuf" => Self::Protobuf,
            _ => return Err(Failure::feature("unsupported output format")),
        })
    }

    /// The error for an answer that cannot be printed in this format.
    pub fn unsupported(self) -> Failure {
        let name = match self {
            Self::Simple => "simple",
            Self::Fields => "fields",
            Self::Json => "json",
            Self::Table => "table",
            Self::Protobuf => "protobuf",
        };
        Failure::feature(format!("{name} not supported as output format"))
    }
}

/// A table: headers are centred, cells aligned to the right.
pub struct Table {
    /// Names of the columns.
    pub header: Vec<&'static str>,
    /// Rows, each with a cell for every column.
    pub rows: Vec<Vec<String>>,
}

impl Table {
    /// Draws it with borders.
    pub fn draw(&self) -> String {
        let names: Vec<String> =
            self.header.iter().map(|name| name.to_uppercase().replace('_', " ")).collect();
        let widths: Vec<usize> = (0..names.len())
            .map(|column| {
                let cells = self.rows.iter().map(|row| width(&row[column]));
                cells.chain([width(&names[column])]).max().unwrap_or(0)
            })
            .collect();
        let rule = |left: &str, middle: &str, right: &str| {
            let parts: Vec<String> = widths.iter().map(|width| "─".repeat(width + 2)).collect();
            format!("{left}{}{right}\n", parts.join(middle))
        };
        let row = |cells: Vec<String>| format!("│ {} │\n", cells.join(" │ "));
        let header = names.iter().zip(&widths).map(|(name, width)| format!("{name:^width$}"));
        let mut drawn = rule("┌", "┬", "┐") + &row(header.collect());
        if !self.rows.is_empty() {
            drawn += &rule("├", "┼", "┤");
        }
        for cells in &self.rows {
            let cells = cells.iter().zip(&widths).map(|(cell, width)| format!("{cell:>width$}"));
            drawn += &row(cells.collect());
        }
        drawn + &rule("└", "┴", "┘")
    }

    /// Writes its rows as lines, without the header.
    pub fn lines(&self) -> String {
        self.rows.iter().map(|row| row.join(", ") + "\n").collect()
    }
}

fn width(text: &str) -> usize {
    text.chars().count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_are_as_wide_as_their_widest_cells() {
        let rows = vec![
            vec!["12345".to_owned(), "x".to_owned()],
            vec!["7".to_owned(), "änderung".to_owned()],
        ];
        assert_eq!(
            Table { header: vec!["a", "long_name"], rows }.draw(),
            "┌───────┬───────────┐\n\
             │   A   │ LONG NAME │\n\
             ├───────┼───────────┤\n\
             │ 12345 │         x │\n\
             │     7 │  änderung │\n\
             └───────┴───────────┘\n"
        );
    }
}
