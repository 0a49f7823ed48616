//! Splits CSV text into rows and values. A line ends with LF, CRLF or CR, and a quoted value can span several lines.

/// A row that has at least one value that is not blank.
pub(super) struct Row<'a> {
    /// The row as it was written, without its line end.
    pub text: &'a str,
    /// The number of bytes before the row.
    pub position: usize,
    /// The values without their quotes. Blank values at the end are omitted.
    pub values: Vec<String>,
    pub has_trailing_separator: bool,
}

pub(super) fn split(text: &str, separator: char) -> Vec<Row<'_>> {
    let mut rows = Vec::new();
    let mut position = 0;
    while position < text.len() {
        let (mut values, rest) = read_row(&text[position..], separator);
        let end = text.len() - rest.len();

        if let Some(last) = values.iter().rposition(|value| !value.trim().is_empty()) {
            let has_trailing_separator = last + 1 < values.len();
            values.truncate(last + 1);
            rows.push(Row {
                text: &text[position..end],
                position,
                values,
                has_trailing_separator,
            });
        }

        // CRLF is read as two line ends, with a blank row between them.
        position = end + 1;
    }
    rows
}

/// Returns the values of the first row, and the text from its line end on.
fn read_row(mut text: &str, separator: char) -> (Vec<String>, &str) {
    let value_ends = [separator, '\r', '\n'];
    let mut values = Vec::new();
    loop {
        let quoted =
            read_quoted(text).filter(|(_, rest)| rest.is_empty() || rest.starts_with(value_ends));
        let (value, rest) = match quoted {
            Some(quoted) => quoted,
            // A quote that is not closed makes the rest of the line one value, so the row is invalid.
            None if text.starts_with('"') => read_until(text, &['\r', '\n']),
            None => read_until(text, &value_ends),
        };
        values.push(value);

        match rest.strip_prefix(separator) {
            Some(next) => text = next,
            None => return (values, rest),
        }
    }
}

/// If the text begins with a value in quotes, returns that and the rest. Spaces outside the quotes are ignored.
fn read_quoted(text: &str) -> Option<(String, &str)> {
    let mut rest = text.trim_start_matches(' ').strip_prefix('"')?;
    let mut value = String::new();
    loop {
        let (part, after_quote) = rest.split_once('"')?;
        value.push_str(part);

        // Two quotes stand for one.
        let Some(next) = after_quote.strip_prefix('"') else {
            return Some((value, after_quote.trim_start_matches(' ')));
        };
        value.push('"');
        rest = next;
    }
}

fn read_until<'a>(text: &'a str, ends: &[char]) -> (String, &'a str) {
    let (value, rest) = text.split_at(text.find(ends).unwrap_or(text.len()));
    (value.to_owned(), rest)
}
