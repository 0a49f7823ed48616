//! The mailbox that maintains the ISR of locally led partitions. A follower is added when it catches up and removed
//! when it lags, through an AlterPartition request that the active controller commits (KIP-497).
//!
//! One request is in flight at a time, and later changes are batched into the next.

mod stalls;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use milena_base::{BrokerId, Epoch, ErrorCode, Instant, Now, Plant, TopicIdPartition, planted};
use milena_controller::ControllerResponse;
use milena_protocol::alter_partition_request::{BrokerState, PartitionData, TopicData};
use milena_protocol::alter_partition_response::PartitionData as PartitionResult;
use milena_protocol::{AlterPartitionRequest, AlterPartitionResponse};
use milena_replica::{IsrProposal, IsrResult};
use tracing::{info, warn};

use crate::broker::Broker;
use crate::counters::activity::DiskUse;
use crate::events::controller_call::ControllerCallback;
use crate::events::mailbox::Mailbox;
use crate::events::replication::InSyncEvent;
use crate::events::reply::Outbox;
use crate::partitions::dir_calls::{DirCall, DirCaller, LateResult};
use crate::partitions::dirs::is_in_offline_dir;
use crate::partitions::hosted::Hosted;
use crate::view::View;

/// The retry backoff after no response or a top-level error (50 ms, as in Kafka).
const RETRY_BACKOFF: Duration = Duration::from_millis(50);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the results of overdue calls are checked.
const LATE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Routes the response to this mailbox, with the number of its request.
#[derive(Debug)]
struct AlterPartitionCallback(u64);

impl ControllerCallback for AlterPartitionCallback {
    fn on_response(self: Arc<Self>, response: ControllerResponse, out: &mut Outbox) {
        if let ControllerResponse::AlterPartition(body) = response {
            out.post(InSyncEvent::Response(self.0, Box::new(body)));
        }
    }
}

type Proposals = BTreeMap<TopicIdPartition, IsrProposal>;

/// What follows from a call on a partition.
#[derive(Default)]
struct Outcome {
    /// The proposal to send.
    proposal: Option<IsrProposal>,
    /// Until when the high watermark waits for a follower.
    waits_until: Option<Instant>,
}

pub struct InSync {
    broker: Broker,
    queued: Proposals,
    /// Partitions whose high watermark is waiting for a nearly caught-up follower, ordered by deadline.
    follower_waits: BTreeSet<(Instant, TopicIdPartition)>,
    /// The in-flight AlterPartition request and its deadline.
    in_flight: Option<(Proposals, Instant)>,
    /// The number of the latest request.
    request_number: u64,
    send_not_before: Instant,
    next_full_check_at: Instant,
    /// The calls that still wait for the lock of a partition, which an append holds while its directory hangs.
    overdue: Vec<(TopicIdPartition, LateResult<Outcome>)>,
    check_overdue_at: Instant,
    stalls: stalls::Stalls,
    stopped: bool,
}

impl InSync {
    pub fn new(broker: Broker, now: Now) -> InSync {
        let next_full_check_at = now.mono + broker.view.settings.replica_lag_time_max / 2;
        InSync {
            broker,
            queued: BTreeMap::new(),
            follower_waits: BTreeSet::new(),
            in_flight: None,
            request_number: 0,
            send_not_before: Instant::ZERO,
            next_full_check_at,
            overdue: Vec::new(),
            check_overdue_at: Instant::ZERO,
            stalls: stalls::Stalls::default(),
            stopped: false,
        }
    }

    /// Runs work that locks a partition. Returns `None` if it was refused. Overdue work has an empty outcome for now.
    fn call(
        &mut self,
        hosted: Arc<Hosted>,
        out: &mut Outbox,
        work: impl FnOnce(&Broker, &Hosted, &mut Outbox) -> Outcome + Send + 'static,
    ) -> Option<Outcome> {
        let partitions = &self.broker.partitions;
        let broker = self.broker.clone();
        if partitions.is_slow(&hosted) {
            return None;
        }
        let id = hosted.partition.id;
        let dir = hosted.dir();
        let work = move |out: &mut Outbox| work(&broker, &hosted, out);
        match partitions.call_in_dirs(DirCaller::InSync, &[dir], out, work) {
            DirCall::Done(outcome) => Some(outcome),
            DirCall::Refused => None,
            DirCall::Overdue(late) => {
                self.overdue.push((id, late));
                Some(Outcome::default())
            }
        }
    }

    fn check_overdue(&mut self, now: Now, out: &mut Outbox) {
        self.check_overdue_at = now.mono + LATE_CHECK_INTERVAL;
        for (id, late) in std::mem::take(&mut self.overdue) {
            match late.take() {
                Some(outcome) => self.on_outcome(id, outcome, now, out),
                None => self.overdue.push((id, late)),
            }
        }
    }

    /// If the directory does not respond, the next full check or fetch repeats this.
    fn check_isr(&mut self, id: TopicIdPartition, now: Now, out: &mut Outbox) {
        let work = move |broker: &Broker, hosted: &Hosted, out: &mut Outbox| {
            check_partition(broker, hosted, now, out)
        };
        let Some(hosted) = self.broker.partitions.hosted_if_open(id) else {
            return;
        };
        hosted.begin_isr_check();
        if let Some(outcome) = self.call(hosted, out, work) {
            self.on_outcome(id, outcome, now, out);
        }
    }

    fn on_outcome(&mut self, id: TopicIdPartition, outcome: Outcome, now: Now, out: &mut Outbox) {
        if let Some(proposal) = outcome.proposal {
            if proposal.isr.len() > proposal.isr_size_before {
                self.wake_out_of_sync_followers(id, now, out);
            }
            let epochs = |it: &IsrProposal| (it.leader_epoch, it.partition_epoch);
            let queued = self.queued.get(&id);
            if queued.is_none_or(|queued| epochs(queued) <= epochs(&proposal)) {
                self.queued.insert(id, proposal);
            }
        }
        if let Some(until) = outcome.waits_until
            && self.follower_waits.insert((until, id))
        {
            self.wake_out_of_sync_followers(id, now, out);
        }
    }

    /// The high watermark starts to wait for a follower that is about to move the partition from its catch-up fetch to
    /// its in-sync fetch, which may be parked.
    fn wake_out_of_sync_followers(&self, id: TopicIdPartition, now: Now, out: &mut Outbox) {
        let image = self.broker.view.image();
        let Some(assigned) = image.topics.partition(id.topic_id, id.partition) else {
            return;
        };
        for replica in &assigned.replicas {
            if !assigned.isr.contains(replica) {
                self.broker.waiting.wake_follower(*replica, now, out);
            }
        }
    }

    fn wake_all_followers(&self, now: Now, out: &mut Outbox) {
        for id in self.broker.view.image().cluster.brokers.keys() {
            self.broker.waiting.wake_follower(*id, now, out);
        }
    }

    /// Rechecks the partitions whose high watermark has waited long enough.
    fn expire_follower_waits(&mut self, now: Now, out: &mut Outbox) {
        while let Some(&(until, id)) = self.follower_waits.first()
            && until <= now.mono
        {
            self.follower_waits.pop_first();
            self.check_isr(id, now, out);
        }
    }

    /// Checks all locally led partitions for lagging replicas.
    fn check_all_partitions(&mut self, now: Now, out: &mut Outbox) {
        self.next_full_check_at = now.mono + self.broker.view.settings.replica_lag_time_max / 2;
        let may_change = |hosted: &Hosted| hosted.partition.role().isr_may_change;
        for (id, _) in self.broker.partitions.open_partitions_where(may_change) {
            self.check_isr(id, now, out);
        }
    }

    fn send_proposals(&mut self, now: Now, out: &mut Outbox) {
        if self.in_flight.is_some() || self.queued.is_empty() || now.mono < self.send_not_before {
            return;
        }
        let broker = &self.broker;
        let is_still_leader = |id: &TopicIdPartition, proposal: &IsrProposal| {
            let hosted = broker.partitions.hosted_if_open(*id);
            let role = hosted.and_then(|h| h.partition.leader_view().ok());
            role.is_some_and(|role| role.leader_epoch == proposal.leader_epoch)
        };
        let mut proposals = std::mem::take(&mut self.queued);
        proposals.retain(|id, proposal| is_still_leader(id, proposal));
        if proposals.is_empty() {
            return;
        }
        let request = alter_partition_request(&broker.view, &proposals);
        self.in_flight = Some((proposals, now.mono + REQUEST_TIMEOUT));
        self.request_number += 1;
        let callback = Arc::new(AlterPartitionCallback(self.request_number));
        self.broker
            .view
            .call_controller(request, Some(callback), out);
    }

    fn on_response(&mut self, response: &AlterPartitionResponse, now: Now, out: &mut Outbox) {
        let Some((proposals, _)) = self.in_flight.take() else {
            return; // the request has already timed out
        };
        if response.error_code != 0 {
            warn!(
                "AlterPartition was refused: {}",
                error_name(response.error_code)
            );
            return self.retry(proposals, now);
        }
        let mut results = BTreeMap::new();
        for topic in &response.topics {
            for data in &topic.partitions {
                let id = TopicIdPartition::new(topic.topic_id, data.partition_index);
                results.insert(id, data);
            }
        }
        for (id, proposal) in proposals {
            let Some(hosted) = self.broker.partitions.hosted_if_open(id) else {
                continue;
            };
            match results.get(&id) {
                Some(data) => self.on_result(hosted, proposal, (*data).clone(), now, out),
                None => self.retry(BTreeMap::from([(id, proposal)]), now),
            }
        }
    }

    fn on_result(
        &mut self,
        hosted: Arc<Hosted>,
        proposal: IsrProposal,
        data: PartitionResult,
        now: Now,
        out: &mut Outbox,
    ) {
        let id = hosted.partition.id;
        let sent = proposal.clone();
        let is_committed = data.error_code == 0;
        let work = move |broker: &Broker, hosted: &Hosted, out: &mut Outbox| Outcome {
            proposal: apply_result(broker, hosted, &sent, &data, out).then_some(sent),
            waits_until: None,
        };
        let outcome = self.call(hosted, out, work);
        if outcome.is_none_or(|outcome| outcome.proposal.is_some()) {
            self.retry(BTreeMap::from([(id, proposal)]), now);
        } else if is_committed {
            self.check_isr(id, now, out);
        }
    }

    fn retry(&mut self, proposals: Proposals, now: Now) {
        self.send_not_before = now.mono + RETRY_BACKOFF;
        for (id, proposal) in proposals {
            // An already queued proposal is based on newer metadata, so it wins. Without any, the leader would wait
            // forever.
            self.queued.entry(id).or_insert(proposal);
        }
    }

    fn on_timeout(&mut self, now: Now) {
        if let Some((proposals, _)) = self.in_flight.take() {
            self.retry(proposals, now);
        }
    }
}

fn error_name(code: i16) -> &'static str {
    ErrorCode::from_code(code).map_or("an unknown error", ErrorCode::name)
}

fn check_partition(broker: &Broker, hosted: &Hosted, now: Now, out: &mut Outbox) -> Outcome {
    let image = broker.view.image();
    let partition = &hosted.partition;
    let min_isr = hosted.rules().min_isr;
    let assigned = image
        .topics
        .partition(partition.id.topic_id, partition.id.partition);
    let is_offline = |follower| assigned.is_some_and(|it| is_in_offline_dir(&image, it, follower));
    let is_eligible = |follower: BrokerId, epoch: i64| {
        if is_offline(follower) {
            return false;
        }
        let registration = image.cluster.broker(follower);
        registration.is_some_and(|b| {
            let is_live = !b.fenced && !b.in_controlled_shutdown;
            (is_live || planted(Plant::Kip841)) && (epoch == -1 || epoch == b.epoch)
        }) && !broker
            .view
            .is_kept_out_of_isr(follower, partition.id, min_isr)
    };
    let lag_max = broker.view.settings.replica_lag_time_max;
    let removal = partition.propose_removal(is_offline);
    let mut outcome = Outcome {
        proposal: removal.or_else(|| partition.propose_isr(lag_max, is_eligible, now)),
        waits_until: None,
    };
    if outcome.proposal.is_none() {
        let waits = partition.wait_for_followers(lag_max, is_eligible, now);
        outcome.waits_until = waits.until;
        if waits.high_watermark_moved {
            broker
                .waiting
                .on_high_watermark_moved(partition.id, hosted, out);
        }
    }
    outcome
}

/// Returns whether the proposal has to be sent again.
fn apply_result(
    broker: &Broker,
    hosted: &Hosted,
    proposal: &IsrProposal,
    data: &PartitionResult,
    out: &mut Outbox,
) -> bool {
    let id = hosted.partition.id;
    let code = ErrorCode::from_code(data.error_code).unwrap_or(ErrorCode::UnknownServerError);
    let partition = &hosted.partition.name;
    let counts = &broker.view.counts.isr;
    match code {
        ErrorCode::None if data.isr.len() > proposal.isr_size_before => counts.expands.increment(),
        ErrorCode::None if data.isr.len() < proposal.isr_size_before => counts.shrinks.increment(),
        ErrorCode::None => {}
        _ => counts.failed.increment(),
    }
    let result = match code {
        ErrorCode::None => {
            info!(%partition, isr = ?data.isr, partition_epoch = data.partition_epoch, "in-sync replicas");
            IsrResult::Committed {
                leader_epoch: Epoch(data.leader_epoch),
                partition_epoch: data.partition_epoch,
                isr: BrokerId::from_wire(&data.isr),
            }
        }
        code => {
            info!(%partition, "a change of the in-sync replicas was refused: {}", code.name());
            IsrResult::Failed(code)
        }
    };
    let (high_watermark_moved, should_retry) = hosted.partition.on_isr_result(proposal, &result);
    // Wake waiters even if the high watermark did not move, because a produce may have been waiting for removed
    // replicas.
    if high_watermark_moved {
        broker.waiting.on_high_watermark_moved(id, hosted, out);
    } else {
        broker.waiting.wake(id, out);
    }
    should_retry
}

fn alter_partition_request(view: &View, proposals: &Proposals) -> AlterPartitionRequest {
    let node_id = view.node();
    let local_epoch = view.broker_epoch();
    let member = |(id, epoch): &(BrokerId, i64)| BrokerState {
        broker_id: id.0,
        broker_epoch: if *id == node_id { local_epoch } else { *epoch },
    };
    let mut topics: Vec<TopicData> = Vec::new();
    for (id, proposal) in proposals {
        let data = PartitionData {
            partition_index: id.partition,
            leader_epoch: proposal.leader_epoch.0,
            new_isr_with_epochs: proposal.isr.iter().map(member).collect(),
            leader_recovery_state: 0,
            partition_epoch: proposal.partition_epoch,
            ..PartitionData::default()
        };
        match topics.last_mut().filter(|t| t.topic_id == id.topic_id) {
            Some(topic) => topic.partitions.push(data),
            None => topics.push(TopicData {
                topic_id: id.topic_id,
                partitions: vec![data],
            }),
        }
    }
    AlterPartitionRequest {
        broker_id: node_id.0,
        broker_epoch: local_epoch,
        topics,
    }
}

impl Mailbox for InSync {
    type Event = InSyncEvent;

    fn step(&mut self, event: InSyncEvent, now: Now, out: &mut Outbox) {
        match event {
            InSyncEvent::CheckIsr(id) => self.check_isr(id, now, out),
            InSyncEvent::DirectoryResponsive => self.wake_all_followers(now, out),
            InSyncEvent::DemotionsChanged => self.check_all_partitions(now, out),
            InSyncEvent::FindStalls => self.stalls.scan(&self.broker.partitions, now.mono, out),
            // A late response to an earlier request would end a proposal that the controller can still commit.
            InSyncEvent::Response(number, _) if number != self.request_number => {}
            InSyncEvent::Response(_, response) => self.on_response(&response, now, out),
            InSyncEvent::Stop => self.stopped = true,
        }
        self.send_proposals(now, out);
    }

    fn tick(&mut self, now: Now, out: &mut Outbox) {
        if now.mono >= self.next_full_check_at {
            self.check_all_partitions(now, out);
        }
        self.expire_follower_waits(now, out);
        self.check_overdue(now, out);
        if self
            .in_flight
            .as_ref()
            .is_some_and(|(_, until)| now.mono >= *until)
        {
            self.on_timeout(now);
        }
        self.send_proposals(now, out);
    }

    fn deadline(&self) -> Instant {
        let due = match &self.in_flight {
            Some((_, until)) => *until,
            None if self.queued.is_empty() => Instant::NEVER,
            None => self.send_not_before,
        };
        let follower_waits = self
            .follower_waits
            .first()
            .map_or(Instant::NEVER, |(until, _)| *until);
        let overdue = self
            .overdue
            .first()
            .map_or(Instant::NEVER, |_| self.check_overdue_at);
        due.min(follower_waits)
            .min(overdue)
            .min(self.next_full_check_at)
    }

    fn disk_use(&self) -> DiskUse {
        DiskUse::None
    }

    fn is_finished(&self) -> bool {
        self.stopped
    }
}
