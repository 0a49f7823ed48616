//! The TLS certificates that this node presents.

use std::sync::Mutex;

/// A certificate and the listener that is configured with it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerCertificate {
    pub listener: String,
    pub subject: String,
    /// The last second of validity, in seconds since the Unix epoch.
    pub expires_at: i64,
}

#[derive(Debug, Default)]
pub struct CertificateCounts(Mutex<Vec<ListenerCertificate>>);

impl CertificateCounts {
    pub fn set(&self, all: Vec<ListenerCertificate>) {
        *self.0.lock().expect("no panic while held") = all;
    }

    pub(crate) fn all(&self) -> Vec<ListenerCertificate> {
        self.0.lock().expect("no panic while held").clone()
    }
}
