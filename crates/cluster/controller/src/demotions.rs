//! Demotes a sick broker, and ends the demotion after it has been healthy for a while.
//!
//! A broker with a slow disk or a bad network still sends heartbeats, so it is never fenced, but it delays the writes
//! to all its partitions. Brokers therefore add *reports* about themselves and their peers to their heartbeats. From
//! these, the crate `health` derives a *finding*: which broker is *sick*, and why. A *demotion* moves that broker's
//! leaderships away, and removes it from the in-sync replicas (ISR) wherever enough others remain. It ends after a
//! *probation*, a time for which the broker must be healthy. Only one broker at a time is demoted automatically.
//!
//! For example, a partition has the replicas 1, 2 and 3, `min.insync.replicas` is 2, and the disk of broker 1 is slow:
//!
//! | Event | Leader | ISR |
//! |---|---|---|
//! | | 1 | 1, 2, 3 |
//! | Broker 1 is demoted. It keeps fetching | 2 | 2, 3 |
//! | Broker 3 is about to stop, so broker 1 may rejoin | 2 | 2, 3, 1 |
//! | Broker 3 has stopped | 2 | 2, 1 |
//! | Broker 3 is in sync again | 2 | 2, 3 |
//! | Broker 1 has been healthy for 10 s | 2 | 2, 3, 1 |
//!
//! The demotion is stored in a cluster-wide config. [`Controller::diagnose`] compares that with the reports, and
//! [`Controller::enforce_demotions`] compares the partitions with it, so a new controller continues wherever the last
//! one stopped. An operator can also list brokers in `demoted.brokers`, which only moves their leaderships.
//!
//! A stored demotion is *enforced* if it changes partitions. It is only reported if the [`DemotionMode`] does not act on
//! its evidence, or if load is the suspected cause (`follows_load`). Its *witnesses* are the peers whose reports led to
//! it. Its `directories` are the affected log directories, and an empty list means the whole broker. Except in the mode
//! `act`, a leadership moves only once the broker has released it (`handovers.rs`).

mod handovers;

use std::collections::BTreeMap;
use std::time::Duration;

use milena_base::{BrokerId, Instant, Plant, TopicIdPartition, planted, reached};
use milena_config::{NodeConfig, keys};
use milena_health::{DemotionMode, Diagnosis, Finding};
use milena_metadata::{
    Cause, ConfigResource, DEMOTED_BROKERS, DEMOTION_STATE, Demotion, Demotions, Partition,
};
use milena_protocol::{BrokerHeartbeatRequest, ConfigRecord, MetadataRecord, Str};

use crate::configs::MIN_INSYNC_REPLICAS;
use crate::decision::{Decision, RecordList};
use crate::elections::ELECTIONS_PER_TICK_MAX;
use crate::{Controller, QuorumFacts};
use handovers::Handovers;

/// How long a broker must be healthy after its first demotion. The time doubles with each relapse.
const PROBATION_MIN: Duration = Duration::from_secs(10);
const PROBATION_MAX: Duration = Duration::from_mins(10);
/// A demotion is a relapse if the last one ended within this time.
const RELAPSE_WITHIN: Duration = Duration::from_hours(1);
/// How long a controlled shutdown waits for the demoted broker to rejoin the ISRs that need it.
const SHUTDOWN_DELAY_MAX: Duration = Duration::from_secs(3);
/// The reports are evaluated at most this often, however many heartbeats arrive.
const DIAGNOSIS_INTERVAL: Duration = Duration::from_millis(200);
/// In the mode `act`, a sick leader holds `acks=1` responses for this long, so that its successor can catch up.
const HANDOVER_TIME: Duration = Duration::from_secs(1);
/// If another broker is sick within this time after a demotion, the cause may be load that has followed the leaderships.
const SUCCESSOR_ACCUSED_WITHIN: Duration = Duration::from_mins(1);
/// If load is the suspected cause, demotions are suspended until there has been no finding for this long.
const SUSPENSION: Duration = Duration::from_mins(10);
/// A sick controller that is elected again within this time stays active.
const RESIGNATION_INTERVAL_MIN: Duration = Duration::from_secs(30);

/// The longest timeout for slow or silent brokers that a configuration sets. No broker is demoted sooner.
///
/// Only values that the operator has set count, because they state how much delay is acceptable.
pub fn demotion_delay(config: &NodeConfig) -> Duration {
    let lag = keys::REPLICA_LAG_TIME_MAX_MS;
    let session = keys::BROKER_SESSION_TIMEOUT_MS;
    let lag = config.is_set(lag).then(|| config.millis(lag));
    let session = config.is_set(session).then(|| config.millis(session));
    lag.max(session).unwrap_or_default()
}

/// What an active controller knows about demotions.
#[derive(Clone, Debug, Default)]
pub(crate) struct DemotionState {
    /// The parsed configs.
    pub stored: Demotions,
    /// The cluster's mode at the last diagnosis.
    mode: DemotionMode,
    handovers: Handovers,
    /// The sick broker, and since when it has been.
    suspect: Option<(BrokerId, Instant)>,
    recovery: Recovery,
    /// The count of each broker's last demotion, and when it ended.
    history: BTreeMap<BrokerId, (u32, Instant)>,
    /// The brokers whose shutdown needs the demoted one, and until when it is delayed.
    stopping: BTreeMap<BrokerId, Instant>,
    /// The last broker that was demoted, and when.
    last_enforced: Option<(BrokerId, Instant)>,
    /// Until then, findings other than a full disk are only reported; see [`SUSPENSION`].
    suspended_until: Instant,
    /// No partition changes before this time.
    handover_until: Instant,
    next_diagnosis: Instant,
    /// When the last review has to be continued.
    pub next_review: Instant,
}

/// How long the demoted broker has been healthy since it was last sick or fenced. Doubtful reports only pause this time,
/// because they would not have demoted it, and a busy machine causes them every few seconds.
#[derive(Clone, Debug, Default)]
struct Recovery {
    healthy_for: Duration,
    /// The time of the last review, if the broker was healthy then.
    healthy_at: Option<Instant>,
}

impl Recovery {
    fn record(&mut self, is_healthy: bool, now: Instant) {
        let previous = std::mem::replace(&mut self.healthy_at, is_healthy.then_some(now));
        if let Some(previous) = previous.filter(|_| is_healthy) {
            self.healthy_for += now.since(previous);
        }
    }

    fn has_lasted(&self, time: Duration) -> bool {
        self.healthy_at.is_some() && self.healthy_for >= time
    }
}

impl Controller {
    /// Restores the state after an election. The times are not stored, so they begin again.
    pub(crate) fn start_demotions(&mut self, now: Instant) {
        let stored = Demotions::read(&self.state.image.configs);
        let is_suspended = stored.automatic.as_ref().is_some_and(|it| it.follows_load);
        self.demotions = DemotionState {
            last_enforced: stored.enforced().map(|it| (it.broker, now)),
            suspended_until: if is_suspended {
                now + SUSPENSION
            } else {
                Instant::ZERO
            },
            stored,
            ..DemotionState::default()
        };
    }

    /// Removes a broker from `demoted.brokers`, so that the next one with its id is not demoted.
    pub(crate) fn end_manual_demotion(&self, broker: BrokerId, records: &mut RecordList) {
        let manual = &self.demotions.stored.manual;
        if manual.contains(&broker) {
            let others = manual.iter().filter(|id| **id != broker);
            let others: Vec<String> = others.map(BrokerId::to_string).collect();
            let value = (!others.is_empty()).then(|| others.join(","));
            records.push(config_record(DEMOTED_BROKERS, value), 0);
        }
    }

    pub(crate) fn has_demotions(&self) -> bool {
        self.demotions.stored != Demotions::default()
    }

    /// Updates the demotions after a record was replayed, and schedules a review if the record may affect them.
    pub(crate) fn replay_for_demotions(&mut self, record: &MetadataRecord) {
        use MetadataRecord as R;
        let demotions = &mut self.demotions;
        match record {
            R::Config(r) if r.resource_type == ConfigResource::BROKER => {
                let stored = Demotions::read(&self.state.image.configs);
                if stored.automatic.is_none() {
                    demotions.recovery = Recovery::default();
                    demotions.stopping.clear();
                }
                let demoted = |all: &Demotions| all.enforced().map(|it| it.broker);
                if demoted(&stored) != demoted(&demotions.stored) {
                    demotions.handovers = Handovers::default();
                }
                demotions.stored = stored;
            }
            R::RegisterBroker(r) => self.reports.remove(BrokerId(r.broker_id)),
            R::UnregisterBroker(r) => self.reports.remove(BrokerId(r.broker_id)),
            R::Config(_) | R::Partition(_) | R::PartitionChange(_) => {}
            R::BrokerRegistrationChange(_) => {}
            _ => return,
        }

        if self.has_demotions() {
            self.timers.review_demotions_at(Instant::ZERO);
        }
    }

    pub(crate) fn record_health(&mut self, request: &BrokerHeartbeatRequest, now: Instant) {
        self.reports.on_heartbeat(request, now);
        let demotions = &self.demotions;
        if self.reports.is_suspicious(BrokerId(request.broker_id))
            || demotions.suspect.is_some()
            || demotions.stored.automatic.is_some()
        {
            self.timers.review_demotions_at(demotions.next_diagnosis);
        }
    }

    /// Whether a broker has to wait with its controlled shutdown, because the demoted broker must replace it in an ISR
    /// first.
    pub(crate) fn delays_shutdown(&mut self, broker: BrokerId, now: Instant) -> bool {
        let Some(demotion) = self.demotions.stored.enforced() else {
            return false;
        };
        if !self.state.is_active(broker) || !self.state.is_active(demotion.broker) {
            return false;
        }

        // `excludes` is true if the ISR is large enough without the demoted broker and the stopping ones. This copy
        // shows whether that would still hold if `broker` stopped too.
        let mut without = demotion.clone();
        without.stopping.push(broker);
        let needs_demoted = |key: TopicIdPartition| {
            self.state.partition(key).is_some_and(|partition| {
                without.applies_to(partition)
                    && !partition.isr.contains(&without.broker)
                    && !without.excludes(partition, &partition.isr, self.isr_floor(key))
            })
        };
        let partitions = self.state.index.in_isr(broker);
        if !partitions.into_iter().any(needs_demoted) {
            return false;
        }

        reached("a controlled shutdown waits for a demoted broker");
        let until = self.demotions.stopping.entry(broker);
        now < *until.or_insert(now + SHUTDOWN_DELAY_MAX)
    }

    /// Whether an ISR that a leader proposes adds the demoted broker without need.
    pub(crate) fn adds_demoted(
        &self,
        key: TopicIdPartition,
        partition: &Partition,
        isr: &[BrokerId],
    ) -> bool {
        self.demotions.stored.enforced().is_some_and(|demotion| {
            isr.contains(&demotion.broker)
                && !partition.isr.contains(&demotion.broker)
                && (demotion.excludes(partition, isr, self.isr_floor(key))
                    || planted(Plant::DemotedNeverRejoins))
        })
    }

    /// `min.insync.replicas` as the partition's leader applies it. Unless eligible leader replicas (ELR) are enabled,
    /// each broker may have its own default, so the largest one is assumed.
    pub(crate) fn isr_floor(&self, key: TopicIdPartition) -> usize {
        let Some(topic) = self.state.topic(key.topic_id) else {
            return usize::MAX;
        };
        let configs = &self.state.image.configs;
        let own = configs.value(&ConfigResource::topic(&topic.name), MIN_INSYNC_REPLICAS);
        let own = own.and_then(|value| value.trim().parse().ok());
        own.unwrap_or_else(|| {
            self.effective_min_isr(topic, key.partition)
                .max(self.reports.min_isr())
        })
    }

    /// Updates the stored demotion if necessary, and otherwise enforces it. Returns `true` if there may be more to do.
    pub(crate) fn review_demotions(
        &mut self,
        quorum: QuorumFacts,
        now: Instant,
    ) -> (Decision, bool) {
        self.demotions.next_review = self.demotions.next_diagnosis;
        if now >= self.demotions.next_diagnosis {
            self.demotions.next_diagnosis = now + DIAGNOSIS_INTERVAL;
            self.demotions.next_review = Instant::NEVER;
            if let Some(decision) = self.diagnose(quorum, now) {
                return (decision, true);
            }
        }

        let demotions = &mut self.demotions;
        if now < demotions.handover_until {
            demotions.next_review = demotions.next_review.min(demotions.handover_until);
            return (Decision::default(), false);
        }
        let (records, more) = self.enforce_demotions();
        (Decision::records(records), more)
    }

    fn diagnosis(&self, now: Instant) -> Diagnosis<'_> {
        Diagnosis::new(
            &self.reports,
            &self.state.image,
            self.session_timeout(),
            now,
        )
    }

    /// Compares the stored demotion with the reports. Returns `None` if it stays as it is.
    fn diagnose(&mut self, quorum: QuorumFacts, now: Instant) -> Option<Decision> {
        let own = DemotionMode::named(self.layers.current().get(keys::BROKER_DEMOTION_MODE));
        let mode = own.min(self.diagnosis(now).lowest_mode().unwrap_or(own));
        self.demotions.mode = mode;
        if mode == DemotionMode::Off {
            self.demotions.suspect = None;
            return self.store_demotion(None, now);
        }

        let finding = self.lasting_finding(now);
        if let Some(finding) = finding
            .as_ref()
            .filter(|it| mode.acts_on(it.witnesses.len()))
        {
            self.suspend_if_successor(finding, now);
            // The fault of this node's broker may also delay its controller, so another voter should take over.
            let is_own_broker = finding.broker == self.node_id && !self.may_be_load(finding, now);
            if is_own_broker && quorum.has_successors && self.may_resign(now) {
                reached("a sick active controller resigns");
                self.resigned_at = Some(now);
                return Some(Decision {
                    resigns: true,
                    ..Decision::default()
                });
            }
        }

        let next = self.next_demotion(finding, now);
        self.store_demotion(next, now)
    }

    /// Returns the decision that stores `next`, or `None` if it is stored already. If the broker is newly demoted, its
    /// leaderships move only after the rest of [`HANDOVER_TIME`].
    fn store_demotion(&mut self, next: Option<Demotion>, now: Instant) -> Option<Decision> {
        let stored = &self.demotions.stored;
        if next == stored.automatic {
            return None;
        }

        let demoted = next
            .as_ref()
            .filter(|it| it.is_enforced)
            .map(|it| it.broker);
        if let Some(broker) = demoted.filter(|_| demoted != stored.enforced().map(|it| it.broker)) {
            // The broker may have begun to hold its responses already. If it cannot hold them, waiting is useless.
            let held_for = self.diagnosis(now).acks_held_for(broker);
            let held_for = held_for.filter(|_| self.demotions.mode == DemotionMode::Act);
            let wait = held_for.map_or(Duration::ZERO, |time| HANDOVER_TIME.saturating_sub(time));
            self.demotions.handover_until = now + wait;
            self.demotions.last_enforced = Some((broker, now));
        }

        let mut records = RecordList::default();
        let value = next.map(|it| it.to_string());
        records.push(config_record(DEMOTION_STATE, value), 0);
        Some(Decision::records(records))
    }

    /// The demotion that should be stored now.
    fn next_demotion(&mut self, finding: Option<Finding>, now: Instant) -> Option<Demotion> {
        let mode = self.demotions.mode;
        let acts_on_finding = finding
            .as_ref()
            .is_some_and(|it| mode.acts_on(it.witnesses.len()));
        let current = self.demotions.stored.automatic.clone();
        let current = current.filter(|it| !self.is_over(it, finding.is_some(), now));
        // A report about links must not keep a broker with a bad disk from being demoted, nor end such a demotion.
        let current = current.filter(|it| mode.acts_on(it.witnesses.len()) || !acts_on_finding);
        let mut next = match (current, finding) {
            (Some(current), _) if current.is_enforced && !acts_on_finding => current,
            (Some(current), Some(finding)) if current.broker == finding.broker => {
                widened(current, finding)
            }
            (Some(current), _) => current,
            (None, finding) => self.new_demotion(finding?, now)?,
        };

        let state = &self.state;
        self.demotions.stopping.retain(|id, _| state.is_active(*id));
        next.stopping = self.demotions.stopping.keys().copied().collect();
        // A new controller does not know the brokers' modes yet, so only a finding can turn a report into a demotion.
        let is_justified = next.is_enforced || acts_on_finding;
        next.is_enforced = is_justified && mode.acts_on(next.witnesses.len()) && !next.follows_load;
        Some(next)
    }

    fn demotion_delay(&self) -> Duration {
        demotion_delay(self.layers.fixed()).max(self.reports.demotion_delay())
    }

    /// The sick broker, once it has been sick for as long as the operator's timeouts allow.
    fn lasting_finding(&mut self, now: Instant) -> Option<Finding> {
        let previous = self.demotions.suspect.take();
        let finding = self.diagnosis(now).sick_broker()?;
        let previous = previous.filter(|(id, _)| *id == finding.broker);
        let since = previous.map_or(now, |(_, since)| since);
        self.demotions.suspect = Some((finding.broker, since));
        (now.since(since) >= self.demotion_delay()).then_some(finding)
    }

    /// Suspends demotions if another broker looks sick soon after the last one was demoted.
    ///
    /// The cause is then probably load, which moves with the leaderships. Demoting one broker after another would not
    /// help, and each leader change can lose records with `acks=1`. This does not apply if the first broker has failed
    /// meanwhile, because then it was really sick.
    fn suspend_if_successor(&mut self, finding: &Finding, now: Instant) {
        let is_successor = self.demotions.last_enforced.is_some_and(|(first, at)| {
            first != finding.broker
                && self.state.is_active(first)
                && now.since(at) < SUCCESSOR_ACCUSED_WITHIN + self.demotion_delay()
        });
        if finding.cause != Cause::FullDisk
            && (is_successor || now < self.demotions.suspended_until)
        {
            self.demotions.suspended_until = now + SUSPENSION;
        }
    }

    /// Whether the finding falls into a suspension. A full disk is exempt, because it does not move with the
    /// leaderships.
    fn may_be_load(&self, finding: &Finding, now: Instant) -> bool {
        finding.cause != Cause::FullDisk && now < self.demotions.suspended_until
    }

    fn may_resign(&self, now: Instant) -> bool {
        self.resigned_at
            .is_none_or(|at| now.since(at) >= RESIGNATION_INTERVAL_MIN)
    }

    /// Updates the demoted broker's healthy time, and returns whether its demotion ends.
    ///
    /// It normally ends after the probation. The shortest probation is enough if the broker has restarted, or if
    /// another broker is sick and waits to be demoted. In the latter case, the demotion of a fenced broker ends at
    /// once.
    fn is_over(&mut self, demotion: &Demotion, has_finding: bool, now: Instant) -> bool {
        let is_sick = self
            .demotions
            .suspect
            .is_some_and(|it| it.0 == demotion.broker);
        if is_sick || !self.state.is_active(demotion.broker) {
            self.demotions.recovery = Recovery::default();
        } else {
            let was_self_reported = demotion.witnesses.is_empty();
            let diagnosis = self.diagnosis(now);
            let is_healthy = diagnosis.is_healthy(demotion.broker, was_self_reported);
            self.demotions.recovery.record(is_healthy, now);
        }

        let demotions = &mut self.demotions;
        let is_over = self.state.broker(demotion.broker).is_none_or(|broker| {
            // A broker gets a new epoch at each restart.
            let is_shortened = has_finding || broker.epoch != demotion.broker_epoch;
            let required = probation(if is_shortened { 1 } else { demotion.count });
            broker.fenced && has_finding || demotions.recovery.has_lasted(required)
        });

        if is_over {
            reached("a demotion ends");
            demotions.recovery = Recovery::default();
            demotions
                .history
                .insert(demotion.broker, (demotion.count, now));
        }
        is_over
    }

    fn new_demotion(&self, finding: Finding, now: Instant) -> Option<Demotion> {
        reached("a sick broker is demoted");
        let last = self.demotions.history.get(&finding.broker);
        let last = last.filter(|(_, ended_at)| now.since(*ended_at) < RELAPSE_WITHIN);
        Some(Demotion {
            broker: finding.broker,
            broker_epoch: self.state.broker(finding.broker)?.epoch,
            is_enforced: false,
            follows_load: self.may_be_load(&finding, now),
            cause: finding.cause,
            witnesses: finding.witnesses,
            directories: finding.directories,
            count: last.map_or(1, |(count, _)| count.saturating_add(1)),
            stopping: Vec::new(),
        })
    }

    /// Moves the leaderships of demoted brokers, and removes the sick one from the ISRs that can spare it.
    fn enforce_demotions(&self) -> (RecordList, bool) {
        let mut records = RecordList::default();
        let stored = &self.demotions.stored;
        let index = &self.state.index;
        let sick = stored.enforced().map(|it| index.in_isr(it.broker));
        let mut keys = sick.unwrap_or_default();
        keys.extend(stored.manual.iter().flat_map(|id| index.with_leader(*id)));
        keys.sort_unstable();
        keys.dedup();

        for key in keys {
            if records.len() >= ELECTIONS_PER_TICK_MAX {
                return (records, true);
            }
            let Some(partition) = self.state.partition(key).filter(|it| it.isr.len() > 1) else {
                continue;
            };
            let removed = self.removable(key, partition);
            if removed.is_none() && !stored.brokers().any(|id| id == partition.leader) {
                continue;
            }
            let change = self.change(key, partition, |it| {
                it.isr.retain(|id| Some(*id) != removed)
            });
            if let Some((record, version)) = change {
                records.push(record, version);
            }
        }
        (records, false)
    }

    /// The sick broker, if enough other in-sync replicas could lead the partition.
    fn removable(&self, key: TopicIdPartition, partition: &Partition) -> Option<BrokerId> {
        let demotion = self.demotions.stored.enforced()?;
        if self.awaits_handover(key, partition) {
            return None;
        }
        let mut isr = partition.isr.clone();
        isr.retain(|id| self.state.is_active(*id) && self.state.has_online_replica(partition, *id));
        // Until a broker's first heartbeat, a new controller does not know its `min.insync.replicas`.
        isr.retain(|id| self.reports.has_heartbeat(*id));
        let is_removable = demotion.excludes(partition, &isr, self.isr_floor(key))
            || planted(Plant::DemotionBelowMinIsr);
        (is_removable && partition.isr.contains(&demotion.broker)).then_some(demotion.broker)
    }
}

/// Whether a partition is better off with another leader than the sick broker.
pub(crate) fn should_not_lead(demotion: &Demotion, partition: &Partition, min_isr: usize) -> bool {
    if demotion.cause.affects_only_followers() {
        // Otherwise it would have to follow, and no write would be committed.
        return demotion.excludes(partition, &partition.isr, min_isr);
    }
    // No successor could commit a write either, and the records with `acks=1` that it lacks would be lost.
    let is_below_min_isr = partition.isr.len() < min_isr.min(partition.replicas.len());
    let stays = partition.leader == demotion.broker
        && is_below_min_isr
        && demotion.cause != Cause::FullDisk;
    demotion.applies_to(partition) && !stays
}

fn config_record(name: &'static str, value: Option<String>) -> ConfigRecord {
    ConfigRecord {
        resource_type: ConfigResource::BROKER,
        resource_name: Str::EMPTY,
        name: Str::from_static(name),
        value: value.map(Str::from),
    }
}

fn probation(count: u32) -> Duration {
    let factor = 2u32.saturating_pow(count.saturating_sub(1));
    PROBATION_MIN.saturating_mul(factor).min(PROBATION_MAX)
}

/// Extends a demotion to the log directories of a new finding, or to the broker's role as a leader. It never shrinks, so it
/// cannot flap.
fn widened(mut demotion: Demotion, finding: Finding) -> Demotion {
    if demotion.directories.is_empty() {
        if demotion.cause.affects_only_followers() && !finding.cause.affects_only_followers() {
            demotion.cause = finding.cause;
            demotion.witnesses = finding.witnesses;
        }
        return demotion;
    }

    if finding.directories.is_empty() {
        demotion.cause = finding.cause;
        demotion.witnesses = finding.witnesses;
        demotion.directories.clear();
    }
    demotion.directories.extend(finding.directories);
    demotion.directories.sort_unstable();
    demotion.directories.dedup();
    demotion
}
