//! Narrows a listing, so that its cost does not depend on the other objects in a directory.

use super::ObjectInfo;

/// The entries that a listing returns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Selection<'a> {
    /// The start of all keys. It need not end with a slash.
    pub prefix: &'a str,
    /// Only greater keys are listed.
    pub after: Option<&'a str>,
    /// Whether a subdirectory is listed instead of its objects. Its entry ends with a slash, and may be repeated.
    pub is_shallow: bool,
}

impl<'a> Selection<'a> {
    /// All objects whose keys start with `prefix`.
    pub fn all(prefix: &'a str) -> Selection<'a> {
        Selection {
            prefix,
            ..Selection::default()
        }
    }

    /// The directory that has all entries. It is empty or ends with a slash.
    pub fn directory(self) -> &'a str {
        &self.prefix[..self.prefix.rfind('/').map_or(0, |at| at + 1)]
    }

    /// The entry for an object or a subdirectory, if it is selected.
    pub fn entry(self, key: &str, size: u64) -> Option<ObjectInfo> {
        let name = key
            .strip_prefix(self.prefix)
            .filter(|_| Some(key) > self.after)?;
        Some(match name.split_once('/').filter(|_| self.is_shallow) {
            Some((directory, _)) => ObjectInfo {
                key: format!("{}{directory}/", self.prefix),
                size: 0,
            },
            None => ObjectInfo {
                key: key.to_owned(),
                size,
            },
        })
    }
}
