//! Splits bytes at the separators that the producing tools accept.

/// Splits a text at a separator. An empty separator does not split it.
pub fn split<'a>(mut text: &'a [u8], separator: &str) -> Vec<&'a [u8]> {
    let mut pieces = Vec::new();
    while let Some((piece, rest)) = split_once(text, separator).filter(|_| !separator.is_empty()) {
        pieces.push(piece);
        text = rest;
    }
    pieces.push(text);
    pieces
}

/// The text before and after a separator. As in Java, an empty separator is found at the beginning.
pub fn split_once<'a>(text: &'a [u8], separator: &str) -> Option<(&'a [u8], &'a [u8])> {
    let separator = separator.as_bytes();
    let matches_at = |at: &usize| text[*at..].starts_with(separator);
    let at = (0..=text.len()).find(matches_at)?;
    Some((&text[..at], &text[at + separator.len()..]))
}
