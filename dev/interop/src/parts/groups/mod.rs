//! Compares consumer groups with Kafka's classes, clients and broker.

mod assignors;
mod behavior;
mod client;
mod driver;
mod leaders;
mod node;
pub(super) mod shares;
mod takeover;

use crate::parts::form::Form;

pub fn run(form: Form) -> Result<(), String> {
    assignors::run(form)?;
    leaders::run(form)?;
    behavior::run()?;
    takeover::run()?;
    if form == Form::Long {
        shares::run()?;
    }
    Ok(())
}
