//! What a node reports about itself: the metrics endpoint and the OTLP exporter.

pub mod app_metrics;
pub mod metrics;
pub mod otlp;
