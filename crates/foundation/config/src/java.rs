//! Parts of Java's text functions that change configuration values.

/// `String.trim`: removes all characters up to U+0020 at both ends. Kafka trims every configuration value like this,
/// including passwords.
pub fn trim(text: &str) -> &str {
    text.trim_matches(|c: char| c <= ' ')
}

/// Whether the character is white space in Java's regular expressions (`\s`).
fn is_space(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\n' | '\u{b}' | '\u{c}' | '\r')
}

/// Splits trimmed text at commas, as Kafka splits a list. An empty text is an empty list.
pub(crate) fn split_list(text: &str) -> Vec<String> {
    let text = trim(text);
    if text.is_empty() {
        return Vec::new();
    }
    text.split(',')
        .map(|part| part.trim_matches(is_space).to_owned())
        .collect()
}

/// The entries of a map such as `a:1,b:2`. As in Kafka, it may end with a comma.
pub(crate) fn split_map(text: &str) -> Vec<String> {
    split_list(text.trim_end_matches(|c| c == ',' || is_space(c)))
}

/// `String.split(",")`: does not trim, and removes empty parts at the end.
pub(crate) fn split_plain(text: &str) -> Vec<&str> {
    if text.is_empty() {
        return vec![""];
    }
    let mut parts: Vec<&str> = text.split(',').collect();
    while parts.last().is_some_and(|part| part.is_empty()) {
        parts.pop();
    }
    parts
}

/// `Double.parseDouble`, except for hexadecimal numbers.
pub(crate) fn parse_double(text: &str) -> Option<f64> {
    let text = trim(text);
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let negative = text.starts_with('-');
    let magnitude = match unsigned {
        "NaN" => f64::NAN,
        "Infinity" => f64::INFINITY,
        _ => {
            let digits = unsigned
                .strip_suffix(['d', 'D', 'f', 'F'])
                .unwrap_or(unsigned);
            if !digits.starts_with(|c: char| c.is_ascii_digit() || c == '.') {
                return None;
            }
            digits.parse().ok()?
        }
    };
    Some(if negative { -magnitude } else { magnitude })
}

/// A list as Java prints it.
pub(crate) fn list_text<T: AsRef<str>>(items: &[T]) -> String {
    let items: Vec<&str> = items.iter().map(AsRef::as_ref).collect();
    format!("[{}]", items.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_parse_as_java_parses_them() {
        for (text, value) in [
            ("1", 1.0),
            ("1e3", 1e3),
            (".5", 0.5),
            ("5.", 5.0),
            ("-2d", -2.0),
        ] {
            assert_eq!(parse_double(text), Some(value), "{text}");
        }
        assert_eq!(parse_double("Infinity"), Some(f64::INFINITY));
        for text in ["", "inf", "nan", "infinity", "1x", "--1", "1 2", "d"] {
            assert_eq!(parse_double(text), None, "{text}");
        }
    }

    #[test]
    fn lists_split_as_kafka_splits_them() {
        assert_eq!(split_list(" a , b,, c\t"), ["a", "b", "", "c"]);
        assert_eq!(split_list(" \n"), Vec::<String>::new());
        assert_eq!(split_list("a,"), ["a", ""]);
        assert_eq!(split_plain("a,b,,"), ["a", "b"]);
        assert_eq!(split_plain(""), [""]);
        assert_eq!(split_plain(","), Vec::<&str>::new());
    }
}
