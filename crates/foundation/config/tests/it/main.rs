//! The configuration of a node, a controller and a client.

mod configs;
mod java_results;
mod start;
mod topic;
mod typed_keys;
