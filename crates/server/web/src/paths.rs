//! Percent-encodes path segments, so that names can contain slashes.

use milena_base::percent;
use percent_encoding::percent_decode_str;

/// The address of a page on the same listener: `path(&["topics", "a/b"])` is `/topics/a%2Fb`.
pub fn path(parts: &[&str]) -> String {
    let encoded = parts
        .iter()
        .map(|part| format!("/{}", percent::encode(part)));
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
    fn names_round_trip() {
        let names = ["topics", "a/b <c>?d=1&e#f+%41 é", "x.y-z_0"];
        let path = path(&names);
        assert!(path.starts_with("/topics/a%2Fb%20%3Cc%3E") && path.ends_with("/x.y-z_0"));
        assert_eq!(parts(&path), names);
        assert_eq!(parts("/"), Vec::<String>::new());
    }
}
