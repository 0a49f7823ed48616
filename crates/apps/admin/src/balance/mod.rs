//! Balances a cluster and decommissions brokers: takes a snapshot, calls the planner, and carries out its moves.
//!
//! No state is kept outside the cluster. The plan is computed again whenever it is needed, and the throttle configs
//! record which moves are ours (`tags`). So another process can show, resume or cancel the work of one that was killed.
//!
//! Start at [`propose`] and [`execute`].

mod admission;
pub mod automatic;
mod cancel;
pub mod decommission;
mod estimate;
mod execution;
mod log_dirs;
mod lost_throttles;
mod notes;
mod obsolete_moves;
mod proposal;
mod space;
mod status;
mod tags;
#[cfg(test)]
mod tests;

use std::time::Duration;

use milena_balancer::PlanError;
pub use milena_balancer::{BrokerChange, Load, Move};
use milena_base::{BrokerId, ErrorCode, TopicPartition};
use milena_client::{Client, Error};
use tokio::time::{Instant, sleep};

pub use cancel::{Cancelled, cancel};
pub use execution::execute;
pub use log_dirs::DirMove;
pub use proposal::{Goal, Proposal, propose};
pub use status::{Obstacle, Status, Transfer};
pub use tags::{is_draining, is_our_rate};

use crate::Snapshot;
use crate::reassignments::{DirMoveError, Reassignment, Reassignments};

/// The replication throttle of each broker if none is given, in bytes per second.
pub const DEFAULT_THROTTLE: u64 = 50 << 20;
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(15);
/// Work that has begun survives an outage of this length, such as a controller failover.
const OUTAGE_MAX: Duration = Duration::from_mins(5);
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(500);

/// Why a request was refused, or why it ended early.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error(transparent)]
    Request(#[from] Error),
    #[error(transparent)]
    Impossible(#[from] PlanError),
    #[error(transparent)]
    DirMove(#[from] DirMoveError),
    #[error("cannot fetch {description}: {error}")]
    Incomplete { description: String, error: Error },
    #[error(
        "partition {partition} would have {in_sync} in-sync replicas, fewer than min.insync.replicas={minimum}"
    )]
    BelowMinInsyncReplicas {
        partition: String,
        in_sync: usize,
        minimum: usize,
    },
    #[error("the moves cannot be started: {0}")]
    NoProgress(String),
    #[error(
        "the cordoned directory {path} of broker {broker} still has replicas, which fit nowhere else or are being moved by another client"
    )]
    DirNotEmptied { broker: BrokerId, path: String },
    #[error("the operation was cancelled")]
    Cancelled,
    #[error("another client cancelled or changed the move of {0}")]
    Overridden(String),
    #[error(
        "node {0} is a voter of a static quorum (controller.quorum.voters); upgrade to kraft.version=1 first"
    )]
    StaticVoter(BrokerId),
    #[error("node {0} is the last voter of the metadata quorum; add another controller first")]
    LastVoter(BrokerId),
    #[error("without node {0}, no majority of the remaining voters is running")]
    NoMajority(BrokerId),
    #[error("broker {0} is the last running broker")]
    LastBroker(BrokerId),
    #[error(
        "node {0} rejoined the quorum; restart it with controller.quorum.auto.join.enable=false"
    )]
    Rejoined(BrokerId),
    #[error("topic {0} has replicas on disk, but this principal may not describe it")]
    HiddenTopic(String),
    #[error(
        "node {0} is running, but is not listed as a broker on this listener; connect through a listener that it has"
    )]
    NotListed(BrokerId),
    #[error(
        "{value} in {key} is a throttle mark of version {version}; use the newer Milena that wrote it, or remove the leading zeros"
    )]
    LaterTags {
        key: &'static str,
        value: String,
        version: usize,
    },
}

impl Failure {
    /// Whether the same step can succeed later.
    fn is_transient(&self) -> bool {
        match self {
            Failure::Request(error)
            | Failure::Incomplete { error, .. }
            | Failure::DirMove(DirMoveError::Request(error)) => {
                error.is_retriable() || matches!(error, Error::TimedOut { .. })
            }
            _ => false,
        }
    }

    /// Whether the cluster's state rules the request out.
    fn is_refusal(&self) -> bool {
        !matches!(
            self,
            Failure::Request(_)
                | Failure::DirMove(_)
                | Failure::Incomplete { .. }
                | Failure::Cancelled
                | Failure::Overridden(_)
                | Failure::Rejoined(_)
        )
    }

    fn incomplete(description: impl Into<String>, error: &Error) -> Failure {
        Failure::Incomplete {
            description: description.into(),
            error: error.clone(),
        }
    }
}

/// What happens while a request is carried out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    Progress(Progress),
    /// A move cannot finish at present. It stays in place, and continues if the obstacle goes away.
    Stalled(TopicPartition, Obstacle),
    /// These partitions must move too, but another client is reassigning them.
    WaitingFor(Vec<TopicPartition>),
    Cordoned(BrokerId),
    Drained(BrokerId),
    RemovedFromQuorum(BrokerId),
    SafeToStop(BrokerId),
    Unregistered(BrokerId),
    /// A sentence for the operator.
    Note(String),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    pub moves_done: usize,
    pub moves: usize,
    pub bytes_done: u64,
    pub bytes: u64,
}

/// A snapshot with all parts that are needed to tell our moves from those of other clients.
#[derive(Clone, Debug)]
pub struct State {
    pub snapshot: Snapshot,
    ongoing: Reassignments,
    /// How long the snapshot took.
    fetch_time: Duration,
}

impl State {
    pub fn new(mut snapshot: Snapshot) -> Result<State, Failure> {
        let was_deleted = |error: &Error| error.code() == Some(ErrorCode::UnknownTopicOrPartition);
        snapshot
            .topics
            .retain(|_, topic| !topic.configs.as_ref().is_err_and(was_deleted));
        let ongoing = snapshot.reassignments.clone();
        let ongoing = ongoing.map_err(|error| Failure::incomplete("the reassignments", &error))?;
        if let Err(error) = &snapshot.default_configs {
            return Err(Failure::incomplete("the brokers' default configs", error));
        }
        for (name, topic) in &snapshot.topics {
            if let Some(error) = topic.error.as_ref().or(topic.configs.as_ref().err()) {
                return Err(Failure::incomplete(format!("topic {name}"), error));
            }
        }
        let state = State {
            snapshot,
            ongoing,
            fetch_time: Duration::ZERO,
        };
        state.check_tag_versions()?;
        Ok(state)
    }

    /// Fetches the state, and retries for `default.api.timeout.ms`.
    pub async fn fetch(client: &mut Client) -> Result<State, Failure> {
        State::fetch_within(client, client.config().api_timeout).await
    }

    async fn fetch_within(client: &mut Client, timeout: Duration) -> Result<State, Failure> {
        let deadline = Instant::now() + timeout;
        loop {
            let started_at = Instant::now();
            let snapshot = Snapshot::take(client, SNAPSHOT_TIMEOUT.min(timeout)).await;
            match snapshot.map_err(Failure::from).and_then(State::new) {
                Ok(state) => {
                    return Ok(State {
                        fetch_time: started_at.elapsed(),
                        ..state
                    });
                }
                Err(failure) if failure.is_transient() && Instant::now() < deadline => {
                    sleep(POLL_INTERVAL_MIN).await
                }
                Err(failure) => return Err(failure),
            }
        }
    }

    /// The pause between two snapshots grows with the cluster, so that polling does not load it.
    fn poll_interval(&self) -> Duration {
        (self.fetch_time * 2).max(POLL_INTERVAL_MIN)
    }

    /// Waits and fetches the state again.
    async fn next(&self, client: &mut Client) -> Result<State, Failure> {
        sleep(self.poll_interval()).await;
        State::fetch_within(client, OUTAGE_MAX).await
    }

    fn is_internal(&self, topic: &str) -> bool {
        let topic = self.snapshot.topics.get(topic);
        topic.is_some_and(|topic| topic.is_internal)
    }

    /// The partitions that have a replica on a broker, including replicas that are being added or removed.
    fn partitions_on(&self, broker: BrokerId) -> impl Iterator<Item = TopicPartition> {
        let partitions = self.snapshot.partitions();
        partitions
            .filter(move |(.., partition)| partition.replicas.contains(&broker))
            .map(|(topic, index, _)| TopicPartition::new(topic, index))
    }
}

/// A partition as Kafka prints it.
pub fn name(partition: &TopicPartition) -> String {
    partition.to_string()
}

fn key(planned_move: &Move) -> TopicPartition {
    TopicPartition::new(planned_move.topic.clone(), planned_move.partition)
}

/// The reassignment as the controller will list it.
fn reassignment(planned_move: &Move) -> Reassignment {
    let mut removing = planned_move.from.clone();
    removing.retain(|id| !planned_move.to.contains(id));
    Reassignment {
        replicas: [&planned_move.to[..], &removing].concat(),
        adding: planned_move.added().collect(),
        removing,
    }
}
