//! How the bytes of a record are displayed: as text, as JSON or in hex. A search matches what is displayed.

use milena_schemas::text::unescaped;
use serde_core::de::IgnoredAny;

/// A list of records truncates longer values.
pub const TEXT_BYTES_MAX: usize = 8 * 1024;
/// Without a limit, the indentation of nested arrays would grow with the square of their size.
const INDENTED_LEVELS_MAX: usize = 32;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    /// Detected from the content.
    #[default]
    Auto,
    Text,
    Json,
    Hex,
}

impl Format {
    pub fn from_name(name: &str) -> Format {
        match name {
            "text" => Format::Text,
            "json" => Format::Json,
            "hex" => Format::Hex,
            _ => Format::Auto,
        }
    }
}

/// Unescapes text that starts like JSON, which may be truncated. The format `text` shows it as it is stored.
pub fn readable(text: &str, format: Format) -> String {
    if format != Format::Text && text.trim_start().starts_with(['{', '[', '"']) {
        unescaped(text)
    } else {
        text.to_owned()
    }
}

/// The bytes as a search accepts them: `00 1f`.
pub fn hex(content: &[u8]) -> String {
    Vec::from_iter(content.iter().map(|byte| format!("{byte:02x}"))).join(" ")
}

pub fn is_hex(content: &[u8], format: Format) -> bool {
    let prefix = &content[..content.len().min(TEXT_BYTES_MAX)];
    format == Format::Hex
        || format == Format::Auto && !is_text(prefix, content.len() > prefix.len())
}

/// Whether it is UTF-8 without control characters. Truncation may have split the last character.
fn is_text(content: &[u8], is_truncated: bool) -> bool {
    let valid = match std::str::from_utf8(content) {
        Ok(text) => text,
        Err(error) if is_truncated && error.error_len().is_none() => {
            std::str::from_utf8(&content[..error.valid_up_to()]).unwrap_or_default()
        }
        Err(_) => return false,
    };
    !valid.contains(|c: char| c.is_control() && !"\n\r\t".contains(c))
}

/// Whether it is a JSON object or array.
pub fn is_json(content: &[u8]) -> bool {
    matches!(content.trim_ascii_start().first(), Some(b'{' | b'['))
        && serde_json::from_slice::<IgnoredAny>(content).is_ok()
}

/// Pretty-prints a JSON object or array that has at most this size, and at most 128 levels.
pub fn pretty_json_within(content: &[u8], bytes_max: usize) -> Option<String> {
    if content.len() > bytes_max || !is_json(content) {
        return None;
    }
    serde_json::from_slice::<serde_json::Value>(content).ok()?;
    Some(indented(str::from_utf8(content).ok()?))
}

/// Indents JSON, which may be truncated. Only whitespace changes, so numbers keep their precision.
pub fn indented(json: &str) -> String {
    let mut text = String::new();
    let mut depth = 0_usize;
    let mut is_quoted = false;
    let mut is_escaped = false;
    let start_new_line = |text: &mut String, depth: usize| {
        text.push('\n');
        text.extend(std::iter::repeat_n("  ", depth.min(INDENTED_LEVELS_MAX)));
    };
    let mut characters = json.chars().peekable();
    while let Some(character) = characters.next() {
        if is_quoted {
            text.push(character);
            is_quoted = is_escaped || character != '"';
            is_escaped = !is_escaped && character == '\\';
            continue;
        }
        match character {
            '{' | '[' => {
                text.push(character);
                while characters.next_if(|next| next.is_whitespace()).is_some() {}
                if characters.peek().is_some_and(|next| !"}]".contains(*next)) {
                    depth += 1;
                    start_new_line(&mut text, depth);
                } else {
                    text.extend(characters.next());
                }
            }
            '}' | ']' => {
                depth = depth.saturating_sub(1);
                start_new_line(&mut text, depth);
                text.push(character);
            }
            ',' => {
                text.push(character);
                start_new_line(&mut text, depth);
            }
            ':' => text += ": ",
            space if space.is_whitespace() => {}
            other => {
                is_quoted = other == '"';
                text.push(other);
            }
        }
    }
    text
}
