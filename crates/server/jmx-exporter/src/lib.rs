//! `jmx-exporter` does the work of the Prometheus JMX exporter's Java agent: it reads the agent's option and file, and
//! applies the file's rules to the metrics that have an MBean. It opens no socket, and does not know what a metric means.
//!
//! Start at [`java_agents`] for the option, at [`Exporter`] for a scrape, and at [`Coverage`] for the rules that match
//! nothing.
#![forbid(unsafe_code)]

mod agent;
mod attribute;
mod cache;
mod catalog;
mod config;
mod coverage;
mod exporter;
mod http_server;
mod login;
mod names;
mod page;
mod pattern;
mod rates;
mod rule;
mod rules;
mod section;
mod selection;
mod template;
mod yaml;

pub use agent::{Agent, JavaAgent, java_agents};
pub use catalog::known_attributes;
pub use config::Config;
pub use coverage::{Coverage, Mismatch, UnusedRule};
pub use exporter::Exporter;
pub use http_server::{HttpServer, Tls};
pub use login::Login;
pub use names::Version;
