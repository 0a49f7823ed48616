//! Reloads certificates while a listener is running.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use milena_tls::ServerTls;

use crate::CurrentTls;

/// The maximum delay before new connections use a renewed certificate.
const AGE_MAX: Duration = Duration::from_secs(3);

/// Builds the TLS configuration now and reloads it periodically. If a reload fails, the previous one is kept.
pub fn reloading_tls(
    build: impl Fn() -> Result<ServerTls, String> + Send + Sync + 'static,
) -> Result<CurrentTls, String> {
    let current = Mutex::new((Arc::new(build()?), Instant::now(), None));
    Ok(Arc::new(move || {
        let mut current = current.lock().unwrap_or_else(PoisonError::into_inner);
        if current.1.elapsed() > AGE_MAX {
            current.1 = Instant::now();
            let failure = build().map(|tls| current.0 = Arc::new(tls)).err();
            if let Some(reason) = failure.as_ref().filter(|_| failure != current.2) {
                tracing::warn!("the previous certificate stays in use: {reason}");
            }
            current.2 = failure;
        }
        current.0.clone()
    }))
}
