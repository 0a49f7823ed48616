//! The certificates that this node shows to others.

use std::sync::Mutex;

/// One of them, at the listener whose keys name it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShownCertificate {
    pub listener: String,
    pub subject: String,
    /// The last second at which it counts, since 1970.
    pub ends: i64,
}

#[derive(Debug, Default)]
pub struct CertificateCounts(Mutex<Vec<ShownCertificate>>);

impl CertificateCounts {
    pub fn set(&self, all: Vec<ShownCertificate>) {
        *self.0.lock().expect("no panic while held") = all;
    }

    pub(crate) fn all(&self) -> Vec<ShownCertificate> {
        self.0.lock().expect("no panic while held").clone()
    }
}
