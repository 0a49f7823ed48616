//! Copies of what other brokers lead, and the in-sync replicas of what is led here.

pub(crate) mod followers;
pub(crate) mod insync;
