//! The errors that end a node. Each message is complete: it includes the message of its source.

use std::io;

use milena_auth::SaslConfigError;
use milena_broker::start::StartError;
use milena_object_store::OpenError;

use crate::tls::error::ListenerTlsError;

/// Why a node failed to start or stopped abnormally.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    #[error("{0}")]
    InvalidConfig(String),
    #[error(transparent)]
    Tls(#[from] ListenerTlsError),
    #[error(transparent)]
    Sasl(#[from] SaslConfigError),
    #[error(transparent)]
    RemoteStorage(#[from] OpenError),
    #[error("listener {listener} cannot bind to {host}:{port}: {source}{remedy}")]
    Bind {
        listener: String,
        host: String,
        port: u16,
        source: io::Error,
        /// Empty, or advice that begins with a period.
        remedy: String,
    },
    #[error(transparent)]
    Start(#[from] StartError),
    #[error("cannot generate random bytes: {0}")]
    Random(#[source] io::Error),
    #[error("cannot start threads: {0}")]
    Threads(#[source] io::Error),
    #[error("failed to install signal handlers: {0}")]
    Signals(#[source] io::Error),
    /// The cause has already been logged.
    #[error("the node stopped because of a fatal error")]
    Halted,
}

impl ServerError {
    pub fn is_port_in_use(&self) -> bool {
        matches!(self, ServerError::Bind { source, .. } if source.kind() == io::ErrorKind::AddrInUse)
    }

    pub fn is_dir_in_use(&self) -> bool {
        matches!(self, ServerError::Start(StartError::DirInUse(_)))
    }
}
