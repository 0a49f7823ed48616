//! Passwords and keys. They are never printed, and are compared in constant time.

use subtle::ConstantTimeEq;

/// A string that must not be displayed or logged.
#[derive(Clone)]
pub struct Secret(Box<str>);

impl Secret {
    /// The secret itself, for the code that uses it.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl From<String> for Secret {
    fn from(text: String) -> Secret {
        Secret(text.into())
    }
}

/// Compares two secrets. The time that this takes depends only on their lengths.
pub fn constant_time_eq(left: &[u8], right: &[u8]) -> bool {
    left.ct_eq(right).into()
}
