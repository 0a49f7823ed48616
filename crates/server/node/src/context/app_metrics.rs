//! The metrics of applications that run in this process, such as the schema registry.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use milena_metrics::Sink;

type MetricsSource = Arc<dyn Fn(&mut dyn Sink) + Send + Sync>;

/// Exports the metrics of applications together with the node's own.
#[derive(Clone, Default)]
pub struct AppMetrics(Arc<Mutex<Vec<MetricsSource>>>);

impl fmt::Debug for AppMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AppMetrics")
    }
}

impl AppMetrics {
    pub fn add(&self, source: impl Fn(&mut dyn Sink) + Send + Sync + 'static) {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push(Arc::new(source));
    }

    pub(crate) fn export(&self, sink: &mut dyn Sink) {
        let sources = self
            .0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        sources.iter().for_each(|source| source(sink));
    }
}
