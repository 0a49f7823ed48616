//! The registry's state and rules.
//!
//! [`State`] changes only through [`State::replay`]. A method that stands for a change, such as [`State::register`],
//! takes `&self` and returns a [`Decision`]. Schemas are parsed only when a request needs them.
//!
//! Every subject that is passed in must be in the form that [`subject::canonical`] returns. The scope of a setting is a
//! subject, a context such as `:.name:`, or the empty string for the default context.

mod contract;
mod definition;
mod delete;
mod error;
mod memory;
mod query;
mod record;
mod references;
mod register;
mod reserved;
mod search;
mod settings;
mod state;
pub mod subject;
mod values;

pub use definition::{Definition, Guid, Reference};
pub use error::{Error, Result};
pub use memory::memory_to_parse;
pub use query::{Filter, VersionSelector};
pub use record::{Decision, Record, Skipped};
pub use register::Proposal;
pub use state::{Options, State, Stored, Version};
pub use values::{Config, Level, Mode};
