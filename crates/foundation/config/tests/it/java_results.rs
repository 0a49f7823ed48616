//! Compares durations and properties with the results of Java 25, which `java_results.txt` lists.

use milena_config::{Properties, iso_duration_ms};

/// The table shows white space as these symbols.
const SYMBOLS: [(&str, &str); 5] = [
    (" ", "·"),
    ("\n", "↓"),
    ("\r", "←"),
    ("\t", "→"),
    ("\u{c}", "↡"),
];

fn rewrite_properties(input: &str) -> Option<String> {
    let text = SYMBOLS
        .iter()
        .fold(input.to_owned(), |text, (space, symbol)| {
            text.replace(symbol, space)
        });
    let latin_1 = Vec::from_iter(text.chars().map(|c| u8::try_from(c).unwrap()));
    let text = Properties::parse(&latin_1).ok()?.to_text();
    let shown = SYMBOLS
        .iter()
        .fold(text, |text, (space, symbol)| text.replace(space, symbol));
    Some(format!("[{shown}]"))
}

#[test]
fn durations_and_properties_are_read_as_in_java() {
    let rows = include_str!("java_results.txt").lines();
    let mut differences = Vec::new();
    for row in rows.filter(|row| !row.is_empty() && !row.starts_with('#')) {
        let cells = Vec::from_iter(row.split_whitespace());
        let result = match cells[0] {
            "duration" => iso_duration_ms(cells[1]).map(|ms| ms.to_string()),
            _ => rewrite_properties(cells[1]),
        };
        if result.as_deref().unwrap_or("invalid") != cells[cells.len() - 1] {
            differences.push(format!("{row}: {result:?}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
