//! The configuration of a node, a controller and a client.

mod configs;
mod names;
mod start;
mod topic;
