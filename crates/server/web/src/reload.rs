//! Reloads certificates while a listener is running.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use milena_tls::ServerTls;

use crate::CurrentTls;

/// The maximum delay before new connections use a renewed certificate.
const AGE_MAX: Duration = Duration::from_secs(3);

struct LoadedTls {
    tls: Arc<ServerTls>,
    checked_at: Instant,
    /// Why the last reload failed. The same reason is logged only once.
    failure: Option<String>,
}

/// Builds the TLS configuration now and reloads it periodically. If a reload fails, the previous one is kept.
pub fn reloading_tls(
    build: impl Fn() -> Result<ServerTls, String> + Send + Sync + 'static,
) -> Result<CurrentTls, String> {
    let current = Mutex::new(LoadedTls {
        tls: Arc::new(build()?),
        checked_at: Instant::now(),
        failure: None,
    });
    Ok(Arc::new(move || {
        let mut current = current.lock().unwrap_or_else(PoisonError::into_inner);
        if current.checked_at.elapsed() > AGE_MAX {
            current.checked_at = Instant::now();
            let failure = build().map(|tls| current.tls = Arc::new(tls)).err();
            if let Some(reason) = failure.as_ref().filter(|_| failure != current.failure) {
                tracing::warn!("the previous certificate stays in use: {reason}");
            }
            current.failure = failure;
        }
        current.tls.clone()
    }))
}
