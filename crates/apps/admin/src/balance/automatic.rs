//! `balancer.mode`: fills new brokers, replaces the replicas of a lost broker, and relieves full and cordoned disks.
//!
//! It runs as a client beside the active controller. After a failover the next controller finds the unfinished work in
//! the cluster's tags. Its timers start again, so a failover can only delay a move.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_base::{BrokerId, TopicPartition};
use milena_client::{Client, Error};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::execution::Execution;
use super::log_dirs::{self, capacity};
use super::tags::{self, Owner, Tags};
use super::{Event, Failure, Goal, POLL_INTERVAL_MIN, State, Status, name, notes, propose};

/// How often a settled cluster is examined. A shorter `balancer.settle.ms` shortens it.
const CHECK_INTERVAL_MAX: Duration = Duration::from_mins(1);
const CHECK_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// After an operator has cancelled our moves, we start none for this long.
const PAUSE_AFTER_CANCELLATION: Duration = Duration::from_mins(15);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Off,
    OnJoin,
    Continuous,
}

/// The values of the `balancer.*` keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    pub mode: Mode,
    pub settle_time: Duration,
    pub broker_lost_time: Duration,
    pub throttle: u64,
}

/// The node that runs the balancer. No method sends a request.
pub trait Host {
    fn is_active_controller(&self) -> bool;
    fn settings(&self) -> Settings;
    /// The epoch of each registered broker, or `None` if it is fenced or shutting down.
    fn broker_epochs(&self) -> BTreeMap<BrokerId, Option<i64>>;
    /// A client with the node's inter-broker credentials.
    fn client(&self) -> Result<Client, Error>;
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Idle,
    Hold(String),
    /// A lost broker has replicas that cannot be replaced. All others have been.
    Unrepairable(String),
    Run(Goal),
}

/// Decides what to do in a cluster in which no broker has started or stopped for `stable_for`.
pub(super) fn decide(state: &State, settings: &Settings, stable_for: Duration) -> Decision {
    let snapshot = &state.snapshot;
    if state.ongoing.len() > state.our_reassignments().len() {
        return Decision::Hold("another client is reassigning partitions".into());
    }
    let hosts = snapshot
        .partitions()
        .flat_map(|(.., partition)| &partition.replicas);
    let down: BTreeSet<BrokerId> = hosts.copied().filter(|id| !snapshot.is_live(*id)).collect();
    let is_continuous = settings.mode == Mode::Continuous;
    let goal = match down.first() {
        Some(_) if down.len() > 1 => {
            return Decision::Hold(format!("several brokers are offline: {down:?}"));
        }
        Some(id) if is_continuous && stable_for >= settings.broker_lost_time => Goal::Replace(*id),
        Some(id) => return Decision::Hold(format!("broker {id} is offline")),
        None => Goal::Balance,
    };
    let demoted = snapshot.live_brokers().find(|broker| broker.is_demoted());
    if let Some(broker) = demoted.filter(|_| goal == Goal::Balance) {
        return Decision::Hold(format!("broker {} is demoted", broker.id));
    }
    let mut lagging = snapshot
        .partitions()
        .filter(|(.., partition)| partition.isr.len() < partition.replicas.len());
    if goal == Goal::Balance
        && lagging.any(|(topic, index, _)| {
            !state
                .ongoing
                .contains_key(&TopicPartition::new(topic, index))
        })
    {
        return Decision::Hold("some partitions are under-replicated".into());
    }
    let proposal = match propose(state, &goal, None) {
        Ok(proposal) => proposal,
        Err(failure) => return Decision::Hold(failure.to_string()),
    };
    let is_unfinished = !state.tags_in_use().is_empty()
        || !proposal.is_empty()
            && state
                .our_rate()
                .is_some_and(|(owner, _)| owner == Owner::Automatic);
    let is_due = proposal.brokers.iter().any(|change| {
        let before = change.before;
        let after = change.after;
        let capacity = snapshot.brokers.get(&change.id).and_then(capacity);
        let is_full =
            capacity.is_some_and(|capacity| before.bytes > capacity) && after.bytes < before.bytes;
        // A new broker can get a few replicas of new topics before it is noticed, so it need not be empty.
        let is_new = before.replicas * 2 < after.replicas;
        is_new || is_continuous && is_full
    });
    let needs_dir_move =
        || is_continuous && log_dirs::plan(state, &[]).iter().any(|it| it.is_required);
    let has_work = match goal {
        Goal::Balance => is_due || needs_dir_move(),
        _ => !proposal.is_empty(),
    };
    if is_unfinished || has_work {
        Decision::Run(goal)
    } else {
        notes::skipped(&proposal.skipped).map_or(Decision::Idle, Decision::Unrepairable)
    }
}

/// Why a command's moves keep the balancer from acting, or `None` if they do not. A command that is still running gives
/// up a lost target by itself, so moves that are all stalled by now belong to one that was killed or has no alternative.
pub(super) fn reason_to_yield(
    state: &State,
    settings: &Settings,
    stable_for: Duration,
) -> Option<String> {
    let status = Status::from_state(state);
    let Some(stall) = status.describe_stall() else {
        return Some("a command is moving replicas".into());
    };
    let is_abandoned = status.transfers.iter().all(|it| it.obstacle.is_some())
        && matches!(
            decide(state, settings, stable_for),
            Decision::Run(Goal::Replace(_))
        );
    (!is_abandoned).then(|| {
        format!("a command has stalled {stall}; resume it with --execute, or use --cancel")
    })
}

/// Balances until the node is no longer the active controller, or until the mode is off and our moves have ended.
pub async fn run(host: &dyn Host) {
    let mut balancer = Balancer {
        host,
        client: None,
        epochs: host.broker_epochs(),
        stable_since: Instant::now(),
        next_check: Instant::now(),
        execution: None,
        idle_command: None,
        last_message: String::new(),
    };
    while host.is_active_controller() {
        let settings = host.settings();
        match balancer.tick(&settings).await {
            Ok(true) => return,
            Ok(false) => {}
            Err(failure) => {
                balancer.fail(&failure, &settings);
                if settings.mode == Mode::Off {
                    return;
                }
            }
        }
        sleep(POLL_INTERVAL_MIN).await;
    }
}

struct Balancer<'a> {
    host: &'a dyn Host,
    client: Option<Client>,
    epochs: BTreeMap<BrokerId, Option<i64>>,
    stable_since: Instant,
    next_check: Instant,
    /// With the settings that it was started under.
    execution: Option<(Execution, Settings)>,
    /// The tags of a command that had no move in progress at the last look.
    idle_command: Option<Tags>,
    last_message: String,
}

fn check_interval(settings: &Settings) -> Duration {
    settings
        .settle_time
        .clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX)
}

impl Balancer<'_> {
    /// Returns whether the mode is off and nothing is left to clean up.
    async fn tick(&mut self, settings: &Settings) -> Result<bool, Failure> {
        let epochs = self.host.broker_epochs();
        if epochs != self.epochs {
            self.epochs = epochs;
            self.stable_since = Instant::now();
            if self.execution.take().is_some() {
                info!(
                    "a broker started or stopped; no more moves start until the cluster has settled"
                );
            }
        }
        self.execution
            .take_if(|(_, started_under)| started_under != settings);
        let is_off = settings.mode == Mode::Off;
        if !is_off && self.stable_since.elapsed() < settings.settle_time
            || Instant::now() < self.next_check
        {
            return Ok(false);
        }
        // A new client picks up renewed certificates and changed credentials.
        let mut client = self.client.take().map_or_else(|| self.host.client(), Ok)?;
        let state = State::fetch(&mut client).await?;
        let owner = state.our_rate().map(|(owner, _)| owner);
        self.next_check = Instant::now() + check_interval(settings);
        if is_off {
            if owner == Some(Owner::Automatic) {
                tags::release(&mut client, &state).await?;
            }
            return Ok(owner != Some(Owner::Automatic) || state.tags_in_use().is_empty());
        }
        if owner == Some(Owner::Command)
            || owner == Some(Owner::Cancellation) && self.execution.is_none()
        {
            if let Some(reason) = reason_to_yield(&state, settings, self.stable_since.elapsed()) {
                self.log_hold(&reason);
                self.yield_to_command(&mut client, &state).await?;
                return Ok(false);
            }
            warn!("the moves of a command are stalled; automatic balancing takes them over");
            tags::set_rates(
                &mut client,
                &state,
                Some((Owner::Automatic, settings.throttle)),
            )
            .await?;
        }
        self.idle_command = None;
        if self.execution.is_none() {
            self.begin(&mut client, &state, settings).await?;
        }
        if let Some((execution, _)) = &mut self.execution {
            if execution.step(&mut client, &state, &mut log).await? {
                info!("automatic balancing has finished");
                self.execution = None;
            } else {
                self.client = Some(client);
                self.next_check = Instant::now() + state.fetch_time * 2;
            }
        }
        Ok(false)
    }

    async fn begin(
        &mut self,
        client: &mut Client,
        state: &State,
        settings: &Settings,
    ) -> Result<(), Error> {
        match decide(state, settings, self.stable_since.elapsed()) {
            Decision::Idle => {
                self.last_message.clear();
                tags::release(client, state).await
            }
            Decision::Hold(reason) => {
                self.log_hold(&reason);
                // The rates stay, as the sign that there is work to resume.
                tags::update(client, state, &Tags::new(), &state.tags_in_use()).await
            }
            Decision::Unrepairable(message) => {
                if self.is_new_message(&message) {
                    warn!("{message}");
                }
                tags::release(client, state).await
            }
            Decision::Run(goal) => {
                match goal.drained_broker() {
                    Some(broker) => {
                        warn!("broker {broker} is lost; its replicas are being replaced")
                    }
                    None => info!("automatic balancing has started"),
                }
                self.execution = Some((
                    Execution::new(goal, Owner::Automatic, settings.throttle),
                    *settings,
                ));
                Ok(())
            }
        }
    }

    /// A command takes precedence. If it has not changed anything between two looks, it was killed, and its throttles
    /// are removed.
    async fn yield_to_command(&mut self, client: &mut Client, state: &State) -> Result<(), Error> {
        self.execution = None;
        let idle =
            (state.ongoing.is_empty() && state.tags_in_use().is_empty()).then(|| state.tags());
        if idle.is_some() && idle == self.idle_command {
            tags::release(client, state).await?;
        }
        self.idle_command = idle;
        Ok(())
    }

    fn fail(&mut self, failure: &Failure, settings: &Settings) {
        let was_cancelled = matches!(failure, Failure::Cancelled | Failure::Overridden(_));
        let pause = if was_cancelled {
            PAUSE_AFTER_CANCELLATION
        } else {
            check_interval(settings)
        };
        self.execution = None;
        self.next_check = Instant::now() + pause;
        if self.is_new_message(&failure.to_string()) {
            warn!(
                "automatic balancing pauses for {} s: {failure}",
                pause.as_secs()
            );
        }
    }

    fn log_hold(&mut self, reason: &str) {
        if self.is_new_message(reason) {
            info!("automatic balancing is on hold: {reason}");
        }
    }

    fn is_new_message(&mut self, message: &str) -> bool {
        std::mem::replace(&mut self.last_message, message.to_owned()) != message
    }
}

fn log(event: Event) {
    match event {
        Event::Stalled(partition, obstacle) => {
            warn!("the move of {} is stalled: {obstacle}", name(&partition))
        }
        Event::Note(note) => warn!("{note}"),
        _ => {}
    }
}
