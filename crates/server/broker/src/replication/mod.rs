//! Follower replication, and ISR management for locally led partitions.

pub(crate) mod followers;
pub(crate) mod insync;
