//! The errors of loading and replacing TLS stores.

/// Why the TLS settings of a listener cannot be applied.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum TlsConfigError {
    /// A config provider failed. Only its message is kept, because snapshots are cloned and compared.
    #[error("{0}")]
    UnresolvedReference(String),
    /// The settings accept something that one of Java's options rejects.
    #[error("{0}")]
    JavaOption(String),
    #[error(transparent)]
    Invalid(#[from] milena_tls::Error),
}

/// Why a listener's stores cannot be loaded at startup.
#[derive(Debug, thiserror::Error)]
#[error("listener {listener}: {source}")]
pub struct ListenerTlsError {
    pub listener: String,
    pub source: Box<TlsConfigError>,
}
