//! Integration tests of deliveries and of the share coordinator.

mod delays;
mod deliveries;
mod store;
mod values;
mod world;
