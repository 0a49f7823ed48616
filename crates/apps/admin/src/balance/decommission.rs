//! Removes a broker from the cluster: cordons it, drains it, removes it from the quorum, and unregisters it once it
//! has stopped. Each step follows from the cluster's state, so an interrupted decommission continues where it was.

use std::collections::BTreeSet;
use std::time::Duration;

use milena_balancer::PlanError;
use milena_base::{BrokerId, ErrorCode};
use milena_client::{Client, Error};
use tokio::time::Instant;

use super::cancel::{Cancelled, cancel_moves};
use super::tags::{DRAINING, broker_override, is_draining};
use super::{Event, Failure, Goal, OUTAGE_MAX, Proposal, State, execute, propose};
use crate::configs::{Change, Resource, alter_one};
use crate::controller;
use crate::snapshot::{Broker, Quorum, ReplicaState};
use crate::throttles::DIR_RATE;

const CORDON: &str = "cordoned.log.dirs";
/// The level of `metadata.version` 4.3-IV0.
const CORDONS_SINCE: i16 = 30;
/// A voter that has not caught up with the leader for this long does not count towards a majority.
const VOTER_SILENCE_MS_MAX: i64 = 10_000;
/// The controller learns of a cordon with the next heartbeat, and can place a new topic on the broker until then.
const CONFIRMATION_TIME: Duration = Duration::from_secs(3);
/// Replicas of a deleted topic leave the log directories within this time.
const DELETION_TIME_MAX: Duration = Duration::from_secs(20);

/// How far the decommission of a broker has come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecommissionStatus {
    pub is_registered: bool,
    pub is_running: bool,
    /// Only a running broker reports its cordon.
    pub is_cordoned: bool,
    pub replicas: usize,
    pub is_voter: bool,
    /// A topic in the log directories that this principal cannot see, and whose replicas are therefore not counted.
    pub hidden_topic: Option<String>,
    /// The broker is running but did not list its log directories, so its cordon and hidden topics are unknown.
    pub is_unchecked: bool,
}

impl DecommissionStatus {
    pub fn from_state(state: &State, broker: BrokerId) -> Result<DecommissionStatus, Failure> {
        let registered = state.snapshot.brokers.get(&broker);
        let is_adding = |key, replicas: &[BrokerId]| {
            let partition = state.snapshot.partition(key);
            replicas.contains(&broker)
                && partition.is_none_or(|partition| !partition.replicas.contains(&broker))
        };
        // The controller's list of reassignments is newer than the broker's metadata.
        let added = state
            .ongoing
            .iter()
            .filter(|(key, ongoing)| is_adding(*key, &ongoing.replicas))
            .count();
        let is_unlisted = runs_unlisted(state, broker);
        Ok(DecommissionStatus {
            is_registered: registered.is_some(),
            is_running: state.snapshot.is_live(broker) || is_unlisted,
            is_cordoned: registered.is_some_and(is_draining),
            replicas: state.partitions_on(broker).count() + added,
            is_voter: voter(quorum(state)?, broker).is_some(),
            hidden_topic: hidden_topic(state, broker),
            is_unchecked: log_dirs_error(state, broker).is_some() || is_unlisted,
        })
    }

    /// The status as text for the operator.
    pub fn describe(&self, broker: BrokerId) -> String {
        let state = match (self.is_registered, self.is_running, self.is_cordoned) {
            (false, true, _) => "is running, but is not listed on this listener",
            (false, ..) => "is not registered",
            (true, false, _) => "is not running",
            (true, true, false) if self.is_unchecked => "did not list its log directories",
            (true, true, false) => "is running and not cordoned",
            (true, true, true) => "is cordoned",
        };
        let voter = if self.is_voter {
            ", and it is a voter of the metadata quorum"
        } else {
            ""
        };
        let verdict = match &self.hidden_topic {
            Some(topic) => format!(
                " Topic {topic} is not counted, because this principal may not describe it."
            ),
            None if self.is_safe_to_stop() && self.is_running => " It is safe to stop.".into(),
            None => String::new(),
        };
        format!(
            "Broker {broker} {state}. Its replica count is {}{voter}.{verdict}",
            self.replicas
        )
    }

    pub fn is_safe_to_stop(&self) -> bool {
        self.replicas == 0 && !self.is_voter && self.hidden_topic.is_none() && !self.is_unchecked
    }
}

/// A broker lists only the brokers that have the client's listener. But every running node fetches the metadata log.
fn runs_unlisted(state: &State, node: BrokerId) -> bool {
    let Ok(quorum) = &state.snapshot.quorum else {
        return false;
    };
    let now = leader_time(quorum);
    let is_fetching = |replica: &ReplicaState| {
        replica.replica_id == node.0 && now - replica.last_fetch_timestamp <= VOTER_SILENCE_MS_MAX
    };
    let mut replicas = quorum.voters.iter().chain(&quorum.observers);
    !state.snapshot.brokers.contains_key(&node) && replicas.any(is_fetching)
}

/// The timestamps are all from the leader's clock, and its own entry has the current time.
fn leader_time(quorum: &Quorum) -> i64 {
    let times = quorum.voters.iter().map(|voter| voter.last_fetch_timestamp);
    times.max().unwrap_or(0)
}

/// Why the log directories of a running broker could not be fetched.
fn log_dirs_error(state: &State, broker: BrokerId) -> Option<&Error> {
    let broker = state.snapshot.brokers.get(&broker)?;
    broker.log_dirs.as_ref().err().filter(|_| !broker.is_fenced)
}

/// If the broker cannot list its replicas, any hidden topic on another broker could have one there too.
fn hidden_topic(state: &State, broker: BrokerId) -> Option<String> {
    let snapshot = &state.snapshot;
    let is_listed = snapshot
        .brokers
        .get(&broker)
        .is_some_and(|broker| broker.log_dirs.is_ok());
    let stored = snapshot
        .stored_replicas()
        .filter(|(id, ..)| *id == broker || !is_listed);
    let mut topics = stored.map(|(.., replica)| &replica.partition.topic);
    topics
        .find(|topic| !snapshot.topics.contains_key(*topic))
        .cloned()
}

fn quorum(state: &State) -> Result<&Quorum, Failure> {
    let quorum = state.snapshot.quorum.as_ref();
    quorum.map_err(|error| Failure::incomplete("the metadata quorum", error))
}

fn voter(quorum: &Quorum, node: BrokerId) -> Option<&ReplicaState> {
    quorum
        .voters
        .iter()
        .find(|voter| voter.replica_id == node.0)
}

fn check_quorum(state: &State, node: BrokerId) -> Result<(), Failure> {
    let quorum = quorum(state)?;
    if voter(quorum, node).is_none() {
        return Ok(());
    }
    if quorum.voters.len() == 1 {
        return Err(Failure::LastVoter(node));
    }
    if state.snapshot.feature("kraft.version") == 0 {
        return Err(Failure::StaticVoter(node));
    }
    let now = leader_time(quorum);
    let is_running = |voter: &&ReplicaState| {
        // A node that has just died is not fenced yet, and its last fetch is still recent.
        let is_down = state
            .snapshot
            .brokers
            .get(&BrokerId(voter.replica_id))
            .is_some_and(|broker| broker.is_fenced || broker.connectivity.is_err());
        voter.replica_id == quorum.leader.0
            || !is_down && now - voter.last_caught_up_timestamp <= VOTER_SILENCE_MS_MAX
    };
    let remaining = quorum
        .voters
        .iter()
        .filter(|voter| voter.replica_id != node.0);
    if remaining.filter(is_running).count() * 2 < quorum.voters.len() {
        return Err(Failure::NoMajority(node));
    }
    Ok(())
}

/// Plans the drain, or names what makes the decommission impossible. It changes nothing.
pub fn check(state: &State, broker: BrokerId, throttle: Option<u64>) -> Result<Proposal, Failure> {
    let status = DecommissionStatus::from_state(state, broker)?;
    if runs_unlisted(state, broker) {
        return Err(Failure::NotListed(broker));
    }
    if !status.is_registered && status.replicas == 0 && state.snapshot.lists_fenced_brokers {
        return Err(PlanError::UnknownBroker(broker).into());
    }
    check_quorum(state, broker)?;
    if state.snapshot.live_brokers().all(|live| live.id == broker) {
        return Err(Failure::LastBroker(broker));
    }
    let mut proposal = propose(state, &Goal::Drain(broker), throttle)?;
    if !proposal.estimated_time.is_zero() && status.is_running {
        proposal.estimated_time += CONFIRMATION_TIME;
    }
    let cordon = state
        .snapshot
        .brokers
        .get(&broker)
        .and_then(|broker| broker_override(broker, CORDON));
    if state.snapshot.feature("metadata.version") < CORDONS_SINCE {
        let note = "This metadata.version has no cordons. New topics can use the broker until it has stopped, and are moved away again.";
        proposal.notes.push(note.into());
    } else if let Some(dirs) = cordon.filter(|dirs| !dirs.is_empty() && !status.is_cordoned) {
        proposal.notes.push(format!(
            "{CORDON}={dirs} is replaced by *. Set it again if you cancel the decommission."
        ));
    }
    Ok(proposal)
}

/// Decommissions a broker. If it is running and `waits_for_stop` is false, this returns when it is safe to stop it.
pub async fn run(
    client: &mut Client,
    broker: BrokerId,
    throttle: Option<u64>,
    waits_for_stop: bool,
    report: &mut dyn FnMut(Event),
) -> Result<(), Failure> {
    let mut state = State::fetch(client).await?;
    let started_at = Instant::now();
    while let Some(topic) = hidden_topic(&state, broker) {
        if started_at.elapsed() >= DELETION_TIME_MAX {
            return Err(Failure::HiddenTopic(topic));
        }
        state = state.next(client).await?;
    }
    // If fenced brokers are not listed, one that has just stopped looks like a running one without our listener.
    let silence = Duration::from_millis(VOTER_SILENCE_MS_MAX as u64);
    while !state.snapshot.lists_fenced_brokers
        && runs_unlisted(&state, broker)
        && started_at.elapsed() < 2 * silence
    {
        state = state.next(client).await?;
    }
    check(&state, broker, throttle)?;
    let mut removal = Removal {
        broker,
        throttle,
        waits_for_stop,
        done: BTreeSet::new(),
        undo: None,
        changed_at: Instant::now(),
    };
    let mut last_success = Instant::now();
    loop {
        match removal.step(client, &state, report).await {
            Ok(true) => return Ok(()),
            Ok(false) => last_success = Instant::now(),
            Err(failure) if failure.is_transient() && last_success.elapsed() < OUTAGE_MAX => {}
            Err(failure) => {
                if failure.is_refusal() {
                    removal.roll_back(client, &state, report).await;
                }
                return Err(failure);
            }
        }
        state = state.next(client).await?;
    }
}

/// The sentence for a broker whose decommission was refused and whose cordon remains.
pub fn cordon_remains(broker: BrokerId) -> String {
    format!(
        "Broker {broker} stays cordoned. `milena decommission --broker {broker} --cancel` lifts the cordon."
    )
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    SetCordon,
    ObserveCordon,
    Drain,
    LeaveQuorum,
    Announce,
    Unregister,
}

struct Removal {
    broker: BrokerId,
    throttle: Option<u64>,
    waits_for_stop: bool,
    done: BTreeSet<Step>,
    /// The change that reverts the cordon, if this run has set it.
    undo: Option<(&'static str, Change)>,
    /// When the last step that changed the cluster ended.
    changed_at: Instant,
}

impl Removal {
    fn complete(&mut self, step: Step) -> Result<bool, Failure> {
        self.done.insert(step);
        self.changed_at = Instant::now();
        Ok(false)
    }

    /// Takes the next step, and returns whether the decommission has ended.
    async fn step(
        &mut self,
        client: &mut Client,
        state: &State,
        report: &mut dyn FnMut(Event),
    ) -> Result<bool, Failure> {
        let id = self.broker;
        let status = DecommissionStatus::from_state(state, self.broker)?;
        let reachable = state
            .snapshot
            .brokers
            .get(&id)
            .filter(|broker| broker.log_dirs.is_ok() && broker.configs.is_ok());
        if status.is_cordoned {
            self.done.insert(Step::ObserveCordon);
        } else if let Some(broker) = reachable {
            if self.done.contains(&Step::ObserveCordon) {
                return Err(Failure::Cancelled);
            }
            if !self.done.contains(&Step::SetCordon) {
                self.cordon(client, state, broker, report).await?;
                return self.complete(Step::SetCordon);
            }
        }
        if status.replicas > 0 || !self.done.contains(&Step::Drain) {
            if self.done.remove(&Step::Announce) {
                report(Event::Note(format!(
                    "Broker {id} has received new replicas. Do not stop it yet."
                )));
            }
            execute(client, &Goal::Drain(id), self.throttle, report).await?;
            report(Event::Drained(id));
            return self.complete(Step::Drain);
        }
        if let Some(voter) = voter(quorum(state)?, id) {
            if self.done.contains(&Step::LeaveQuorum) {
                // The leader can still list the voter until the removal is committed.
                return if self.changed_at.elapsed() < CONFIRMATION_TIME {
                    Ok(false)
                } else {
                    Err(Failure::Rejoined(id))
                };
            }
            check_quorum(state, id)?;
            remove_voter(client, state, voter).await?;
            report(Event::RemovedFromQuorum(id));
            return self.complete(Step::LeaveQuorum);
        }
        if let Some(topic) = status
            .hidden_topic
            .filter(|_| !self.done.contains(&Step::Announce))
        {
            return if self.changed_at.elapsed() < DELETION_TIME_MAX {
                Ok(false)
            } else {
                Err(Failure::HiddenTopic(topic))
            };
        }
        // A broker that has just died causes a transient failure until it is fenced.
        if let Some(error) = log_dirs_error(state, id)
            && !self.done.contains(&Step::Announce)
        {
            let description = format!("the log directories of broker {id}");
            return Err(Failure::incomplete(description, error));
        }
        self.finish(client, status.is_running, report).await
    }

    /// The steps for a broker that has no replica and no vote.
    async fn finish(
        &mut self,
        client: &mut Client,
        is_running: bool,
        report: &mut dyn FnMut(Event),
    ) -> Result<bool, Failure> {
        let id = self.broker;
        if self.done.contains(&Step::Unregister) {
            return Ok(true);
        }
        if !is_running {
            unregister(client, id).await?;
            report(Event::Unregistered(id));
            // One more snapshot shows whether a topic was placed on the broker at the last moment.
            return self.complete(Step::Unregister);
        }
        if self.changed_at.elapsed() >= CONFIRMATION_TIME && self.done.insert(Step::Announce) {
            report(Event::SafeToStop(id));
            return Ok(!self.waits_for_stop);
        }
        Ok(false)
    }

    /// Without cordons, a tag at least keeps our own balancing away from the broker.
    async fn cordon(
        &mut self,
        client: &mut Client,
        state: &State,
        broker: &Broker,
        report: &mut dyn FnMut(Event),
    ) -> Result<(), Error> {
        let (key, value) = if state.snapshot.feature("metadata.version") >= CORDONS_SINCE {
            (CORDON, "*")
        } else if broker_override(broker, DIR_RATE).is_none() {
            (DIR_RATE, DRAINING)
        } else {
            return Ok(());
        };
        // A request that fails may still take effect, so this is recorded first.
        let previous =
            broker_override(broker, key).map_or(Change::Delete, |it| Change::Set(it.into()));
        self.undo.get_or_insert((key, previous));
        alter_one(
            client,
            Resource::Broker(broker.id),
            key,
            Change::Set(value.into()),
        )
        .await?;
        if key == CORDON {
            report(Event::Cordoned(broker.id));
        }
        Ok(())
    }

    /// After a refusal, restores the cordon that this run has found, unless replicas are still leaving the broker.
    async fn roll_back(
        &mut self,
        client: &mut Client,
        state: &State,
        report: &mut dyn FnMut(Event),
    ) {
        let id = self.broker;
        let is_leaving = |state: State| state.ongoing.values().any(|it| it.removing.contains(&id));
        if let Some((key, change)) = self.undo.take()
            && !state.next(client).await.map_or(true, is_leaving)
            && alter_one(client, Resource::Broker(id), key, change)
                .await
                .is_ok()
        {
            report(Event::Note(format!(
                "The cordon of broker {id} is as it was before."
            )));
        } else if self.done.contains(&Step::SetCordon) || self.done.contains(&Step::ObserveCordon) {
            report(Event::Note(cordon_remains(id)));
        }
    }
}

async fn remove_voter(
    client: &mut Client,
    state: &State,
    voter: &ReplicaState,
) -> Result<(), Error> {
    let id = BrokerId(voter.replica_id);
    let directory = voter.replica_directory_id;
    let cluster_id: &str = &state.snapshot.cluster_id;
    let result = crate::quorum::remove_voter(client, Some(cluster_id), id, directory);
    ignoring(ErrorCode::VoterNotFound, result.await)
}

/// A node that was also a controller has a second registration, which only newer clusters can remove.
async fn unregister(client: &mut Client, id: BrokerId) -> Result<(), Error> {
    let result = controller::unregister_controller(client, id).await;
    if !matches!(result, Err(Error::Unsupported { .. })) {
        ignoring(
            ErrorCode::UnsupportedVersion,
            ignoring(ErrorCode::ControllerIdNotRegistered, result),
        )?;
    }
    let result = controller::unregister_broker(client, id);
    ignoring(ErrorCode::BrokerIdNotRegistered, result.await)
}

fn ignoring(code: ErrorCode, result: Result<(), Error>) -> Result<(), Error> {
    result.or_else(|error| {
        if error.code() == Some(code) {
            Ok(())
        } else {
            Err(error)
        }
    })
}

/// Lifts the cordon and cancels our moves away from the broker. Replicas that have left it do not return.
pub async fn cancel(client: &mut Client, id: BrokerId) -> Result<Cancelled, Failure> {
    let state = State::fetch(client).await?;
    let broker = state.snapshot.brokers.get(&id);
    if broker.is_none()
        && state.partitions_on(id).next().is_none()
        && state.snapshot.lists_fenced_brokers
    {
        return Err(PlanError::UnknownBroker(id).into());
    }
    let mut notes = Vec::new();
    if let Some(broker) = broker.filter(|broker| broker.configs.is_ok()) {
        let our_configs = [(CORDON, "*"), (DIR_RATE, DRAINING)].into_iter();
        for (key, _) in
            our_configs.filter(|(key, value)| broker_override(broker, key) == Some(*value))
        {
            alter_one(client, Resource::Broker(id), key, Change::Delete).await?;
            notes.push(format!("Broker {id} accepts replicas again."));
        }
        if notes.is_empty() && broker.is_cordoned() {
            notes.push(format!(
                "Broker {id} stays cordoned, because a decommission did not set its {CORDON}."
            ));
        }
    } else {
        notes.push(format!("Broker {id} is not reachable, so a cordon cannot be lifted. Cancel again when it is running."));
    }
    let mut cancelled = cancel_moves(client, Some(id)).await?;
    let observers = state
        .snapshot
        .quorum
        .iter()
        .flat_map(|quorum| &quorum.observers);
    let roles = broker.and_then(|broker| broker.configs.as_ref().ok()?.value("process.roles"));
    if roles.is_some_and(|roles| roles.contains("controller"))
        && observers.into_iter().any(|node| node.replica_id == id.0)
    {
        notes.push(format!(
            "Node {id} is not a voter. Use add-controller if it should be one."
        ));
    }
    cancelled.notes.extend(notes);
    Ok(cancelled)
}
