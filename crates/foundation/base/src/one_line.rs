//! Text from a peer or a file, as part of a log line.

/// Escapes what could end or disguise the line. Unlike `escape_debug`, it keeps quotes and backslashes, so that users can
/// search for a message or a certificate's subject.
pub fn one_line(text: &str) -> String {
    let mut line = String::new();
    for character in text.chars() {
        match character {
            '\'' | '"' | '\\' => line.push(character),
            _ => line.extend(character.escape_debug()),
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unprintable_characters_are_escaped() {
        let printable = r#"the peer's name is "CN=ä\,b""#;
        assert_eq!(one_line(printable), printable);
        assert_eq!(one_line("a\n\u{1b}\u{202e}"), r"a\n\u{1b}\u{202e}");
    }
}
