//! The channel to the active controller, the broker lifecycle, and the publishing of committed metadata.

pub(crate) mod controller_registration;
pub(crate) mod health;
pub(crate) mod lifecycle;
pub(crate) mod progress;
pub(crate) mod publisher;
pub(crate) mod to_controller;
pub(crate) mod waiting;
