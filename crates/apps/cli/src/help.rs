//! Wraps help texts to the width of the terminal.

use rustix::termios::tcgetwinsize;

const WIDTH_MIN: usize = 40;
/// Also the width without a terminal.
const WIDTH_MAX: usize = 120;
/// A table's second column moves to the left if it would be narrower.
const DESCRIPTION_WIDTH_MIN: usize = 32;

fn terminal_width() -> usize {
    let size = tcgetwinsize(std::io::stdout()).or_else(|_| tcgetwinsize(std::io::stderr()));
    match size.map_or(0, |size| usize::from(size.ws_col)) {
        0 => WIDTH_MAX,
        columns => columns.clamp(WIDTH_MIN, WIDTH_MAX),
    }
}

/// Wraps each line. Two spaces within a line begin the second column of a table.
pub fn wrap(text: &str) -> String {
    let width = terminal_width();
    text.lines().map(|line| wrap_line(line, width)).collect()
}

/// One row of a table whose descriptions begin at `column`.
pub fn row(head: &str, column: usize, description: &str) -> String {
    wrap_row(head, column, description, terminal_width())
}

fn wrap_line(line: &str, width: usize) -> String {
    let content = line.trim_start();
    let description = content
        .split_once("  ")
        .map_or(content, |(_, rest)| rest.trim_start());
    let head = &line[..line.len() - description.len()];
    wrap_row(head.trim_end(), length(head), description, width)
}

fn wrap_row(head: &str, column: usize, description: &str, width: usize) -> String {
    let column = column.min(width - DESCRIPTION_WIDTH_MIN);
    let mut text = String::new();
    let mut head = head;
    if !head.is_empty() && length(head) >= column {
        text = wrap_line(std::mem::take(&mut head), width);
    }
    for line in description
        .split('\n')
        .flat_map(|it| break_lines(it, width - column))
    {
        text += format!("{:<column$}{line}", std::mem::take(&mut head)).trim_end();
        text.push('\n');
    }
    text
}

fn break_lines(paragraph: &str, width: usize) -> Vec<String> {
    let mut lines = Vec::new();
    let mut line = String::new();
    for word in paragraph.split(' ') {
        if !line.is_empty() && length(&line) + 1 + length(word) > width {
            lines.push(std::mem::take(&mut line));
        }
        if !line.is_empty() {
            line.push(' ');
        }
        line.push_str(word);
    }
    lines.push(line);
    lines
}

fn length(text: &str) -> usize {
    text.chars().count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_description_keeps_its_column_while_there_is_room() {
        let line = "  --port 0  selects free loopback ports for all listeners";
        assert_eq!(wrap_line(line, 120), format!("{line}\n"));
        assert_eq!(
            wrap_line(line, 50),
            "  --port 0  selects free loopback ports for all\n            listeners\n"
        );
        assert_eq!(
            wrap_line(line, 40),
            "  --port 0\n        selects free loopback ports for\n        all listeners\n"
        );
        assert_eq!(wrap_line("", 40), "\n");
    }
}
