//! The metrics of three Milena nodes under work, beside what people's dashboards ask for and what exporters show.

pub mod exporters;
mod nodes;
pub mod page;
pub mod panels;
