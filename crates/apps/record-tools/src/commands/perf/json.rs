//! The lines of JSON that the verifiable clients print.

use std::fmt::Write as _;

use milena_protocol::{Json, Str};

/// Quotes and escapes a JSON string.
pub fn text(value: &str) -> String {
    Json::Text(Str::copy(value)).to_string()
}

pub fn text_or_null(value: Option<&str>) -> String {
    value.map_or("null".to_owned(), text)
}

/// A line with time, name and further members.
pub fn line(timestamp_ms: i64, name: &str, members: &[(&str, String)]) -> String {
    let mut out = format!("{{\"timestamp\":{timestamp_ms},\"name\":{}", text(name));
    for (key, value) in members {
        let _ = write!(out, ",\"{key}\":{value}");
    }
    out + "}\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_json() {
        let members = [
            ("value", text("a\"\\\n\u{1}é")),
            ("key", text_or_null(None)),
        ];
        assert_eq!(
            line(7, "x", &members),
            "{\"timestamp\":7,\"name\":\"x\",\"value\":\"a\\\"\\\\\\n\\u0001é\",\"key\":null}\n"
        );
    }
}
