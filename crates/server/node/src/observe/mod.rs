//! What a node reports about itself: the metrics endpoint and the OTLP exporter.

pub mod metrics;
pub mod otlp;
