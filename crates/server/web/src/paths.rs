//! Names within an address: a slash in a name is no slash between names.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// The address of a page on the same listener: `path(&["topics", "a/b"])` is `/topics/a%2Fb`.
pub fn path(parts: &[&str]) -> String {
    let encoded = parts
        .iter()
        .map(|part| format!("/{}", utf8_percent_encode(part, ENCODED)));
    encoded.collect()
}

pub(crate) fn parts(path: &str) -> Vec<String> {
    let parts = path.split('/').filter(|part| !part.is_empty());
    let decoded = parts.map(|part| percent_decode_str(part).decode_utf8_lossy().into_owned());
    decoded.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_come_back_as_they_were() {
        let names = ["topics", "a/b <c>?d=1&e#f+%41 é", "x.y-z_0"];
        let path = path(&names);
        assert!(path.starts_with("/topics/a%2Fb%20%3Cc%3E") && path.ends_with("/x.y-z_0"));
        assert_eq!(parts(&path), names);
        assert_eq!(parts("/"), Vec::<String>::new());
    }
}
