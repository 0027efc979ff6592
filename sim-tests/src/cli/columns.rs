//! Prints a trace with one column per member; lines about the whole cluster span all columns.

use quorate_io_sim::world::trace::Line;

/// Width of a column in characters.
const WIDTH: usize = 44;

/// Returns a heading and the text of each trace line.
pub(super) fn draw(lines: &[Line], nodes: usize) -> Vec<String> {
    let mut drawn = Vec::with_capacity(lines.len() + 1);
    if !lines.is_empty() {
        let titles: String = (1..=nodes).map(|n| format!("{:<WIDTH$}", format!("m{n}"))).collect();
        drawn.push(format!("{:>14} {}", "seconds", titles.trim_end()));
    }
    drawn.extend(lines.iter().map(draw_line));
    drawn
}

fn draw_line(line: &Line) -> String {
    let time = format!("{:>4}.{:09}", line.at / 1_000_000_000, line.at % 1_000_000_000);
    match line.node {
        None => format!("{time} {}", line.text),
        Some(node) => {
            // The end of a line has indexes and digests, so a long line goes on in its column.
            let chars: Vec<char> = line.text.chars().collect();
            let parts: Vec<String> = chars.chunks(WIDTH - 2).map(String::from_iter).collect();
            let indent = " ".repeat(node * WIDTH);
            let text = parts.join(&format!("\n{:time$} {indent}", "", time = time.len()));
            format!("{time} {indent}{text}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_member_has_its_column_and_the_world_the_whole_width() {
        let line = |node, text: &str| Line { at: 1_500_000_000, node, text: text.to_string() };
        let lines =
            [line(Some(0), "<persisted 1"), line(Some(1), &"x".repeat(45)), line(None, "!")];
        let drawn = draw(&lines, 2);
        assert_eq!(drawn[0], format!("       seconds m1{}m2", " ".repeat(42)));
        assert_eq!(drawn[1], "   1.500000000 <persisted 1");
        let column = format!("   1.500000000 {:44}{}\n{:59}xxx", "", "x".repeat(42), "");
        assert_eq!(drawn[2], column);
        assert_eq!(drawn[3], "   1.500000000 !");
    }
}
