//! The text of a record as a person reads and searches it: without JSON's `\u` escapes for non-ASCII characters.

/// Whether the bytes contain the text, ignoring case and JSON's escapes for non-ASCII characters.
pub fn contains_text(bytes: &[u8], text: &str) -> bool {
    if !text.is_ascii() {
        let content = String::from_utf8_lossy(bytes);
        let text = text.to_lowercase();
        return unescaped(&content).to_lowercase().contains(&text);
    }
    let text = text.as_bytes();
    text.is_empty()
        || bytes
            .windows(text.len())
            .any(|part| part.eq_ignore_ascii_case(text))
}

/// Removes the whitespace around JSON's punctuation, and reduces other whitespace to one space. Quotation marks are not
/// considered, because the text of a search can begin inside a string.
pub fn without_layout(bytes: &[u8]) -> Vec<u8> {
    let is_punctuation = |byte: u8| matches!(byte, b'{' | b'}' | b'[' | b']' | b',' | b':');
    let mut compact: Vec<u8> = Vec::with_capacity(bytes.len());
    for word in bytes.split(u8::is_ascii_whitespace) {
        if let Some((last, next)) = compact.last().zip(word.first())
            && !is_punctuation(*last)
            && !is_punctuation(*next)
        {
            compact.push(b' ');
        }
        compact.extend_from_slice(word);
    }
    compact
}

/// ASCII and characters that are invisible or reorder text stay escaped, so the result is equivalent JSON.
pub fn unescaped(json: &str) -> String {
    let mut text = String::with_capacity(json.len());
    let mut rest = json;
    while let Some(position) = rest.find('\\') {
        text += &rest[..position];
        rest = &rest[position..];
        let length = match escaped_character(rest).filter(|(it, _)| is_visible(*it)) {
            Some((character, length)) => {
                text.push(character);
                length
            }
            None => {
                let length = if rest.starts_with("\\\\") { 2 } else { 1 };
                text += &rest[..length];
                length
            }
        };
        rest = &rest[length..];
    }
    text + rest
}

/// The character at the start of the text, and the length of its one or two escapes.
fn escaped_character(text: &str) -> Option<(char, usize)> {
    const ESCAPE_LENGTH: usize = 6;
    let code_unit = |index: usize| {
        let digits = text
            .get(index * ESCAPE_LENGTH..(index + 1) * ESCAPE_LENGTH)?
            .strip_prefix("\\u")?;
        u16::from_str_radix(digits, 16).ok()
    };
    let character = char::decode_utf16([code_unit(0)?].into_iter().chain(code_unit(1)))
        .next()?
        .ok()?;
    Some((character, character.len_utf16() * ESCAPE_LENGTH))
}

fn is_visible(character: char) -> bool {
    let is_format_control = matches!(character, '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}');
    !(character.is_ascii() || character.is_control() || is_format_control)
}
