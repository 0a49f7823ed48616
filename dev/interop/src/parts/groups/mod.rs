//! Compares consumer groups with Kafka's classes, clients and broker.

mod assignors;
mod behavior;
mod client;
mod driver;
mod leaders;
mod node;
pub(super) mod shares;
mod takeover;

pub fn run() -> Result<(), String> {
    assignors::run()?;
    leaders::run()?;
    behavior::run()?;
    takeover::run()?;
    shares::run()
}
