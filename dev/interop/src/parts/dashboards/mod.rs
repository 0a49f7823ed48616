//! Compares the metrics of three Milena nodes under load with what common dashboards query and exporters report.

pub mod exporters;
mod nodes;
pub mod page;
pub mod panels;
