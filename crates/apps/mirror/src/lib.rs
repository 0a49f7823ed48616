//! `mirror` copies topics from any Kafka cluster into a Milena cluster, at the same offsets. It is a client of both,
//! and never writes to the source. It stores no position: the end of the target's log is the position, and the target
//! appends only if its log ends where the mirror expects.
//!
//! [`replicator`] decides what to fetch and append, without I/O, and `driver` sends its requests. The other modules
//! copy what surrounds the records: topics, configs, group offsets, ACLs and schemas. The crate prints nothing.
//!
//! Start at [`run`], [`promote`] and [`status`].
#![forbid(unsafe_code)]

mod acls;
mod catalog;
mod configs;
mod driver;
mod inspect;
mod leaders;
mod marks;
mod offsets;
mod promotion;
mod recheck;
mod report;
mod schemas;
mod session;
mod source_marks;
mod topics;

use std::time::Duration;

use milena_base::Prng;
use milena_client::{Client, ClientConfig};

pub use inspect::{dry_run, status, verify};
pub use milena_replicator as replicator;
pub use promotion::{Promoted, force_promote, promote};
pub use report::{Event, Report};
pub use schemas::Registry;
pub use session::run;

use replicator::{Limits, Side};

/// Selects topics or groups by name.
pub type Filter = Box<dyn Fn(&str) -> bool>;

/// What to copy, and between which clusters.
pub struct Config {
    /// For [`force_promote`], it may have no bootstrap address.
    pub source: ClientConfig,
    pub target: ClientConfig,
    /// Internal topics are never copied, even if they match.
    pub topics: Filter,
    pub groups: Filter,
    /// Whether the target keeps records that the source deletes early.
    pub is_standby: bool,
    pub copies_acls: bool,
    /// The source's and the target's.
    pub registries: Option<[Registry; 2]>,
    /// For new topics. −1 is the target's default.
    pub replication_factor: i16,
    /// How often topics, configs, log start offsets, group offsets and ACLs are copied.
    pub sync_interval: Duration,
    pub limits: Limits,
    pub seed: u64,
    pub listener: Box<dyn Fn(Event)>,
}

impl Config {
    fn client_config(&self, side: Side) -> &ClientConfig {
        match side {
            Side::Source => &self.source,
            Side::Target => &self.target,
        }
    }

    fn client(&self, side: Side) -> Client {
        Client::new(self.client_config(side).clone(), Prng::new(self.seed))
    }
}

/// Why a command, or one round of copying, failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    #[error("a request to the {0} failed: {1}")]
    Request(Side, milena_client::Error),
    /// The clusters are not in a state that allows the operation.
    #[error("{0}")]
    Refused(String),
    #[error("{0}")]
    Registry(String),
}

impl Error {
    fn in_source(error: milena_client::Error) -> Error {
        Error::request(Side::Source, error)
    }

    fn in_target(error: milena_client::Error) -> Error {
        Error::request(Side::Target, error)
    }

    /// The message of a timeout does not name its cause, so the last error replaces it.
    fn request(side: Side, error: milena_client::Error) -> Error {
        match error {
            milena_client::Error::TimedOut {
                last: Some(last), ..
            } => Error::Request(side, *last),
            error => Error::Request(side, error),
        }
    }

    /// Whether the same request may succeed later.
    fn is_retriable(&self) -> bool {
        match self {
            Error::Request(_, milena_client::Error::TimedOut { .. }) => true,
            Error::Request(_, error) => error.is_retriable(),
            Error::Refused(_) | Error::Registry(_) => false,
        }
    }
}
