//! Replicates partitions from their leaders. It sends the requests that the fetchers plan ([`milena_replica::fetcher`])
//! and applies the responses.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{BrokerId, Epoch, Instant, Now, TopicIdPartition};
use milena_coordinator::Owner;
use milena_protocol::{FetchRequest, ListOffsetsRequest};
use milena_replica::fetcher::{Fetcher, LeaderOffset, LogState, NextRequest};

use super::remote_start::{RemoteStartRequest, RemoteStarts};
use super::requests::{fetch_request, offsets_request};
use super::responses::{on_fetched, on_list_offsets};
use super::retry::EarlyRetry;
use super::shards::fetcher_of;
use super::sync_wait::{is_sync_pending, wake_when_synced};
use crate::broker::Broker;
use crate::dir_index::DirIndex;
use crate::events::older_versions::ReplicaFetch;
use crate::events::peers::{PeerAddress, PeerCall, PeerChannel, PeerResponse, Requester};
use crate::events::replication::Leader;
use crate::events::reply::Outbox;
use crate::events::shards::CallIds;
use crate::partitions::Partitions;
use crate::view::View;

/// The maximum wait of a fetch from the leader of an out-of-sync replica, so that the replica is resumed promptly once
/// it has caught up.
const SHORT_FETCH_WAIT_MS: i32 = 100;

/// One fetcher among those of its leader (`num.replica.fetchers`).
type FetcherId = (BrokerId, u16);

/// The mailbox that a copier works for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FetcherRole {
    InSync,
    CatchUp,
}

enum RequestInFlight {
    Fetch,
    Offsets(Vec<(TopicIdPartition, Epoch, LeaderOffset)>),
}

struct FetcherSlot {
    fetcher: Fetcher,
    /// The in-flight request and its call id.
    in_flight: Option<(u64, RequestInFlight)>,
    remote_starts: RemoteStarts,
    retry: EarlyRetry,
}

/// Replicates partitions from their leaders. Each partition belongs to one fetcher, chosen by leader and partition
/// number, so its responses arrive in order.
pub(super) struct ReplicaFetcher {
    broker: Broker,
    role: FetcherRole,
    /// The leaders for which the in-sync fetchers shorten their wait. Shortening it for all leaders would multiply the
    /// empty fetches of a large cluster just while it recovers.
    pub short_wait_leaders: BTreeSet<BrokerId>,
    pub owner: Owner,
    /// The number of fetchers for each leader, in all shards together.
    fetchers_per_leader: u16,
    slots: BTreeMap<FetcherId, FetcherSlot>,
    followed_partitions: BTreeMap<TopicIdPartition, Leader>,
    call_ids: CallIds,
}

impl ReplicaFetcher {
    pub fn new(broker: Broker, role: FetcherRole, owner: Owner) -> ReplicaFetcher {
        ReplicaFetcher {
            role,
            short_wait_leaders: BTreeSet::new(),
            fetchers_per_leader: fetcher_count(&broker.view, owner),
            broker,
            slots: BTreeMap::new(),
            followed_partitions: BTreeMap::new(),
            owner,
            call_ids: CallIds::new(owner),
        }
    }

    /// The log directory of this shard's partitions.
    pub fn dir(&self) -> DirIndex {
        self.broker.partitions.dirs.dir_of_shard(self.owner.index)
    }

    /// Sets the leader to fetch each partition from. `None` stops fetching it.
    pub fn follow_all(
        &mut self,
        leaders_by_partition: impl IntoIterator<Item = (TopicIdPartition, Option<Leader>)>,
        now: Now,
        out: &mut Outbox,
    ) {
        let mut affected = BTreeSet::new();
        for (id, leader) in leaders_by_partition {
            let before = self.followed_partitions.get(&id).copied();
            self.follow(id, leader, now);
            let leaders = before.into_iter().chain(leader);
            affected.extend(leaders.map(|leader| self.fetcher_id(id, leader)));
        }
        for fetcher_id in affected {
            self.send_request(fetcher_id, now, out);
        }
    }

    fn follow(&mut self, id: TopicIdPartition, leader: Option<Leader>, now: Now) {
        let before = match leader {
            Some(leader) => self.followed_partitions.insert(id, leader),
            None => self.followed_partitions.remove(&id),
        };
        let is_new = before != leader;
        let before = before.map(|leader| self.fetcher_id(id, leader));
        let fetcher_id = leader.map(|leader| self.fetcher_id(id, leader));
        if let Some(old) = before.filter(|old| fetcher_id != Some(*old))
            && let Some(slot) = self.slots.get_mut(&old)
        {
            slot.fetcher.unfollow(id);
        }
        if let (Some(fetcher_id), Some((_, epoch))) = (fetcher_id, leader) {
            let backoff = self.broker.view.settings.replica_fetch_backoff;
            let slot = self.slots.entry(fetcher_id).or_insert_with(|| FetcherSlot {
                fetcher: Fetcher::new(backoff),
                in_flight: None,
                remote_starts: RemoteStarts::default(),
                retry: EarlyRetry::new(backoff),
            });
            slot.fetcher.follow(id, epoch);
            if is_new {
                slot.retry.changed_at = now.mono;
            }
        }
    }

    /// Partitions of one topic go to different fetchers.
    fn fetcher_id(&self, id: TopicIdPartition, leader: Leader) -> FetcherId {
        (
            leader.0,
            fetcher_of(id, self.owner, self.fetchers_per_leader),
        )
    }

    /// Redistributes the partitions if the configured number of fetchers has changed.
    pub fn reconfigure(&mut self, now: Now, out: &mut Outbox) {
        let fetchers = fetcher_count(&self.broker.view, self.owner);
        if fetchers != self.fetchers_per_leader {
            let followed = self.followed_partitions.clone();
            followed.keys().for_each(|id| self.follow(*id, None, now));
            self.fetchers_per_leader = fetchers;
            for (id, leader) in followed {
                self.follow(id, Some(leader), now);
            }
        }
        self.send_requests(now, out);
    }

    /// Sends every fetcher's next request.
    pub fn send_requests(&mut self, now: Now, out: &mut Outbox) {
        let fetcher_ids: Vec<FetcherId> = self.slots.keys().copied().collect();
        for fetcher_id in fetcher_ids {
            self.send_request(fetcher_id, now, out);
        }
    }

    /// The lane of a fetcher's requests, and the mailbox that receives the responses.
    fn channel_and_requester(&self, fetcher_id: FetcherId) -> (PeerChannel, Requester) {
        match self.role {
            FetcherRole::InSync => (PeerChannel::Fetch(fetcher_id.1), Requester::FOLLOWERS),
            FetcherRole::CatchUp => (PeerChannel::CatchUp(fetcher_id.1), Requester::CATCH_UP),
        }
    }

    /// Advances the partitions that start from remote storage.
    fn drive_remote_starts(&mut self, fetcher_id: FetcherId, now: Now, out: &mut Outbox) {
        let (channel, requester) = self.channel_and_requester(fetcher_id);
        let Some(slot) = self.slots.get_mut(&fetcher_id) else {
            return;
        };
        let broker = &self.broker;
        let call_id = self.call_ids.next_call_id();
        slot.remote_starts
            .run_local_steps(broker, &mut slot.fetcher, now, out);
        let Some(request) = slot.remote_starts.next_request(&broker.view, call_id) else {
            return;
        };
        let to = PeerAddress::Broker(fetcher_id.0);
        let deadline = now.mono + broker.view.settings.replica_socket_timeout;
        out.call(match request {
            RemoteStartRequest::Offsets(request) => {
                PeerCall::new(to, channel, request, deadline, requester, call_id)
            }
            RemoteStartRequest::Epochs(request) => {
                PeerCall::new(to, channel, request, deadline, requester, call_id)
            }
        });
    }

    fn send_request(&mut self, fetcher_id: FetcherId, now: Now, out: &mut Outbox) {
        self.drive_remote_starts(fetcher_id, now, out);
        let (channel, requester) = self.channel_and_requester(fetcher_id);
        let fetchers = self.slots.len() * self.owner.count;
        let Some(slot) = self.slots.get_mut(&fetcher_id) else {
            return;
        };
        if slot.in_flight.is_none() && slot.fetcher.is_empty() {
            return self.close_fetcher(fetcher_id, now, out);
        }
        let broker = &self.broker;
        let role = self.role;
        let next = slot
            .fetcher
            .next(now.mono, |id| log_state(&broker.partitions, id, role, now));
        wake_when_synced(broker, &mut slot.fetcher, role, self.owner, now, out);
        let unstored = slot.fetcher.take_unstored_starts();
        broker
            .partitions
            .request_log_start_checkpoints(unstored, out);
        let Some(next) = next else {
            return;
        };
        let call_id = self.call_ids.next_call_id();
        let to = PeerAddress::Broker(fetcher_id.0);
        let deadline = now.mono + broker.view.settings.replica_socket_timeout;
        let call = match next {
            NextRequest::Fetch(next) => {
                slot.in_flight = Some((call_id, RequestInFlight::Fetch));
                let mut request = fetch_request(&broker.view, &next);
                request.max_wait_ms = request.max_wait_ms.min(slot.retry.wait_ms_max(now.mono));
                request.max_wait_ms = request.max_wait_ms.min(slot.fetcher.sync_wait_ms_max());
                if role == FetcherRole::CatchUp || self.short_wait_leaders.contains(&fetcher_id.0) {
                    request.max_wait_ms = request.max_wait_ms.min(SHORT_FETCH_WAIT_MS);
                }
                if role == FetcherRole::CatchUp && slot.fetcher.is_under_quota() {
                    // All fetchers may have a request in flight, and a response counts only once it has arrived.
                    let quota_share =
                        broker.partitions.throttles.follower_allowed_bytes(now) / fetchers;
                    let quota_share = i32::try_from(quota_share.max(1)).unwrap_or(i32::MAX);
                    request.max_bytes = request.max_bytes.min(quota_share);
                }
                let request = ReplicaFetch(request);
                PeerCall {
                    version_max: broker.view.fetch_version_max(),
                    ..PeerCall::new(to, channel, request, deadline, requester, call_id)
                }
            }
            NextRequest::Offsets(partitions) => {
                let request = offsets_request(&broker.view, &partitions);
                slot.in_flight = Some((call_id, RequestInFlight::Offsets(partitions)));
                PeerCall::new(to, channel, request, deadline, requester, call_id)
            }
        };
        out.call(call);
    }

    /// Removes an idle fetcher and closes its session, which would otherwise occupy the leader's cache. The response is
    /// ignored, because the session expires if the request is lost.
    fn close_fetcher(&mut self, fetcher_id: FetcherId, now: Now, out: &mut Outbox) {
        let slot = self.slots.remove(&fetcher_id);
        let Some(final_fetch) = slot.and_then(|slot| slot.fetcher.close()) else {
            return;
        };
        let view = &self.broker.view;
        let (channel, requester) = self.channel_and_requester(fetcher_id);
        let request = ReplicaFetch(FetchRequest {
            max_wait_ms: 0,
            ..fetch_request(view, &final_fetch)
        });
        let to = PeerAddress::Broker(fetcher_id.0);
        let call_id = self.call_ids.next_call_id();
        let deadline = now.mono + view.settings.replica_socket_timeout;
        out.call(PeerCall {
            version_max: view.fetch_version_max(),
            ..PeerCall::new(to, channel, request, deadline, requester, call_id)
        });
    }

    /// Applies a leader's response. Returns and removes the out-of-sync replicas that have reached the leader's high
    /// watermark.
    pub fn on_response(
        &mut self,
        response: PeerResponse,
        now: Now,
        out: &mut Outbox,
    ) -> Vec<(TopicIdPartition, Epoch)> {
        if let Some((&fetcher_id, slot)) = self
            .slots
            .iter_mut()
            .find(|(_, slot)| slot.remote_starts.is_awaiting(response.call_id))
        {
            slot.remote_starts.on_response(response);
            self.send_request(fetcher_id, now, out);
            return Vec::new();
        }
        let has_call_id = |slot: &FetcherSlot| {
            let in_flight = slot.in_flight.as_ref();
            in_flight.is_some_and(|(call_id, _)| *call_id == response.call_id)
        };
        let Some((fetcher_id, slot)) = self.slots.iter_mut().find(|(_, slot)| has_call_id(slot))
        else {
            return Vec::new();
        };
        let fetcher_id = *fetcher_id;
        let (_, in_flight) = slot.in_flight.take().expect("it has this tag");
        let mut caught_up = Vec::new();
        match in_flight {
            RequestInFlight::Fetch => {
                let response = response.decode::<FetchRequest>();
                let on_caught_up = |id, epoch| {
                    if self.role == FetcherRole::CatchUp {
                        caught_up.push((id, epoch));
                    }
                };
                let fetcher = &mut slot.fetcher;
                let retry = &mut slot.retry;
                on_fetched(
                    &self.broker,
                    fetcher,
                    retry,
                    response,
                    now,
                    out,
                    on_caught_up,
                );
            }
            RequestInFlight::Offsets(in_flight) => {
                let response = response.decode::<ListOffsetsRequest>();
                on_list_offsets(
                    &self.broker,
                    &mut slot.fetcher,
                    &in_flight,
                    response,
                    now,
                    out,
                );
            }
        }
        for (id, _) in &caught_up {
            self.follow(*id, None, now);
        }
        self.send_request(fetcher_id, now, out);
        caught_up
    }

    pub fn deadline(&self) -> Instant {
        let slots = self
            .slots
            .values()
            .map(|slot| slot.fetcher.deadline().min(slot.remote_starts.deadline()));
        slots.min().unwrap_or(Instant::NEVER)
    }
}

/// Each shard has at least one fetcher.
fn fetcher_count(view: &View, owner: Owner) -> u16 {
    let configured = view.settings.threads.fetchers(view.layers().current());
    configured.max(owner.count) as u16
}

fn log_state(
    partitions: &Partitions,
    id: TopicIdPartition,
    role: FetcherRole,
    now: Now,
) -> Option<LogState> {
    let hosted = partitions.hosted(id)?;
    let reader = hosted.partition.reader();
    // A fetcher assumes lag until a partition's first response, which must not hold back an in-sync replica.
    let is_lagging = role == FetcherRole::CatchUp || hosted.lag() > 0;
    let view = &partitions.view;
    let has_quota = hosted.rules().is_follower_throttled
        && !hosted.is_exempt_from_throttles(view, view.node())
        && is_lagging;
    let log_end = reader.log_end();
    Some(LogState {
        log_end,
        is_sync_pending: is_sync_pending(&hosted.partition, log_end)?,
        log_start: reader.log_start(),
        stored_start: reader.stored_start(),
        last_epoch: reader.latest_epoch(),
        high_watermark: hosted.partition.high_watermark_to_report(log_end, now.mono),
        has_quota,
        throttled: has_quota && partitions.throttles.is_follower_rate_exceeded(now),
    })
}
