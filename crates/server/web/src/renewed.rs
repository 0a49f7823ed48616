//! Certificates that change while a listener serves.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use milena_tls::ServerTls;

use crate::CurrentTls;

/// New connections get a new certificate after this time at most.
const AGE_MAX: Duration = Duration::from_secs(60);

/// Makes the TLS configuration now, and again from time to time. Where that fails later, the earlier one stays.
pub fn renewed(
    make: impl Fn() -> Result<ServerTls, String> + Send + Sync + 'static,
) -> Result<CurrentTls, String> {
    let current = Mutex::new((Arc::new(make()?), Instant::now()));
    Ok(Arc::new(move || {
        let mut current = current.lock().unwrap_or_else(PoisonError::into_inner);
        if current.1.elapsed() > AGE_MAX {
            current.1 = Instant::now();
            match make() {
                Ok(made) => current.0 = Arc::new(made),
                Err(why) => tracing::warn!("the earlier certificate stays: {why}"),
            }
        }
        current.0.clone()
    }))
}
