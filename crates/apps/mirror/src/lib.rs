//! Copies topics from any Kafka cluster (the source) into a Milena cluster (the target), at the same offsets.
//!
//! Equal offsets let consumers move without translating their positions. The mirror is a client of both clusters, and
//! never writes to the source. It keeps all its state in the target, so it can be killed at any moment: it continues at
//! the end of the target's log, and the target appends only if its log ends where the mirror expects.
//!
//! All modules use these terms:
//!
//! - The **mark** is the topic configs `mirror.source`, `mirror.started` and `mirror.promoted` in the target. It names
//!   the source's topic, and makes the brokers reject producers.
//! - A **promotion** ends the copying of a topic permanently, and admits producers.
//! - A **standby** is a target that keeps the records which the source deletes early.
//! - A **cut** is a snapshot of the groups' offsets, together with the source's end offsets just afterwards. It is
//!   committed in the target once all records up to those ends are copied.
//! - A **gap** is a range of offsets that the source deleted before they were copied.
//! - The **ledger** is the state that a running mirror stores in the target every few seconds, such as its heartbeats.
//! - The **notes** are facts that must not expire, such as which ACLs were copied.
//!
//! [`replicator`] decides what to fetch and append, without I/O, and `driver` sends its requests. The other modules
//! copy what surrounds the records: topics, configs, group offsets, ACLs and schemas. The crate prints nothing.
//!
//! Start at [`run`], [`promote`] and [`status`].
#![forbid(unsafe_code)]

mod acls;
mod catalog;
mod closing;
mod configs;
mod driver;
mod empty_topic;
mod forced;
mod gaps;
mod groups;
mod inspect;
mod leaders;
mod ledger;
mod marks;
mod notes;
mod offsets;
mod plan;
mod promotion;
mod recheck;
mod refresh;
mod replicas;
mod report;
mod returns;
mod schemas;
mod session;
mod settings;
mod shared;
mod source_marks;
mod source_records;
mod stored;
mod target_losses;
mod tombstones;
mod topics;
mod translation;

use std::pin::Pin;
use std::time::Duration;

use milena_base::Prng;
use milena_client::{Client, ClientConfig};

pub use empty_topic::EmptyTopic;
pub use forced::{ForcedPromotion, force_promote};
pub use gaps::Gap;
pub use inspect::{status, verify};
pub use milena_replicator as replicator;
pub use plan::dry_run;
pub use promotion::{AcceptedLosses, Promoted, promote, promote_after};
pub use report::{Event, Report};
pub use returns::{Expiry, is_returned_config, update_configs};
pub use schemas::Registry;
pub use session::run;
pub use settings::Pattern;
pub use stored::UndoSummary;
pub use tombstones::describe_late;

use replicator::{Limits, Side};

/// A future whose code is compiled in this crate. The body of an `async fn` is compiled in the crate that awaits it, and
/// `cargo run --release` does not optimize `tools`.
pub type Compiled<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// What to copy, and between which clusters. The settings that the target has stored apply in addition.
pub struct Config {
    /// For [`force_promote`], it may have no bootstrap address.
    pub source: ClientConfig,
    pub target: ClientConfig,
    /// Internal topics are never copied, even if they match.
    pub topics: Option<Pattern>,
    pub exclude: Option<Pattern>,
    pub groups: Option<Pattern>,
    /// Whether the target keeps records that the source deletes early.
    pub is_standby: bool,
    pub copies_acls: bool,
    /// Whether these settings replace the stored ones, even if they are weaker.
    pub reconfigures: bool,
    /// The source's and the target's.
    pub registries: Option<[Registry; 2]>,
    /// For new topics. The default is the larger of the source's and the target's default.
    pub replication_factor: Option<i16>,
    /// How often topics, configs, log start offsets, group offsets and ACLs are copied. Large clusters get a multiple.
    pub sync_interval: Duration,
    /// What `milena undo` stores with the topic before it is copied, as the member `undo` of `mirror.configs`.
    pub undo: Option<UndoSummary>,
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

    /// The interval of a task whose requests grow with `count`, so that an idle cluster causes a constant traffic.
    fn paced(&self, count: usize, count_per_interval: usize, factor_max: u32) -> Duration {
        let factor = count
            .div_ceil(count_per_interval)
            .clamp(1, factor_max as usize);
        self.sync_interval * factor as u32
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
