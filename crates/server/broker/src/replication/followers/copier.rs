//! Replicates partitions from their leaders. It sends the requests that the fetchers plan ([`milena_replica::fetcher`])
//! and applies the responses.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{BrokerId, Epoch, Instant, Now, TopicIdPartition};
use milena_coordinator::Owner;
use milena_protocol::{FetchRequest, ListOffsetsRequest};
use milena_replica::fetcher::{Fetcher, LeaderOffset, LogState, NextRequest};

use super::responses::{on_fetched, on_offsets};
use super::remote_start::{RemoteStarts, StartRequest};
use super::requests::{fetch_request, offsets_request};
use super::retry::EarlyRetry;
use super::shards::fetcher_of;
use crate::broker::Broker;
use crate::events::peers::{Requester, PeerChannel, PeerAddress, PeerResponse, PeerCall};
use crate::events::replication::Leader;
use crate::events::reply::Outbox;
use crate::events::shards::Tags;
use crate::partitions::Partitions;
use crate::view::View;

/// The maximum fetch wait while any local replica is out of sync, so that one that catches up is resumed promptly.
const WAIT_MS_MAX: i32 = 100;

/// One fetcher among those of its leader (`num.replica.fetchers`).
type FetcherId = (BrokerId, u16);

/// The mailbox that a copier works for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    InSync,
    CatchUp,
}

/// The kind of request in flight.
enum RequestInFlight {
    Fetch,
    Offsets(Vec<(TopicIdPartition, Epoch, LeaderOffset)>),
}

struct FetcherSlot {
    fetcher: Fetcher,
    /// The in-flight request and its tag.
    in_flight: Option<(u64, RequestInFlight)>,
    starts: RemoteStarts,
    retry: EarlyRetry,
}

/// Replicates partitions from their leaders. Each partition belongs to one fetcher, chosen by leader and partition
/// number, so its responses arrive in order.
pub(super) struct ReplicaFetcher {
    broker: Broker,
    role: Role,
    /// Whether the fetch wait time is shortened.
    pub hurries: bool,
    owner: Owner,
    /// The number of fetchers for each leader, in all shards together.
    fetchers: u16,
    seats: BTreeMap<FetcherId, FetcherSlot>,
    followed: BTreeMap<TopicIdPartition, Leader>,
    tags: Tags,
}

impl ReplicaFetcher {
    pub fn new(broker: Broker, role: Role, owner: Owner) -> ReplicaFetcher {
        ReplicaFetcher {
            role,
            hurries: role == Role::CatchUp,
            fetchers: fetchers_of(&broker.view),
            broker,
            seats: BTreeMap::new(),
            followed: BTreeMap::new(),
            owner,
            tags: Tags::of(owner),
        }
    }

    /// Sets the leader to fetch each partition from. `None` stops fetching it.
    pub fn follow_all(
        &mut self,
        all: impl IntoIterator<Item = (TopicIdPartition, Option<Leader>)>,
        now: Now,
        out: &mut Outbox,
    ) {
        let mut touched = BTreeSet::new();
        for (id, leader) in all {
            let before = self.followed.get(&id).copied();
            self.follow(id, leader, now);
            let leaders = before.into_iter().chain(leader);
            touched.extend(leaders.map(|leader| self.place(id, leader)));
        }
        for place in touched {
            self.pump_one(place, now, out);
        }
    }

    fn follow(&mut self, id: TopicIdPartition, leader: Option<Leader>, now: Now) {
        let before = match leader {
            Some(leader) => self.followed.insert(id, leader),
            None => self.followed.remove(&id),
        };
        let is_new = before != leader;
        let before = before.map(|leader| self.place(id, leader));
        let place = leader.map(|leader| self.place(id, leader));
        if let Some(old) = before.filter(|old| place != Some(*old))
            && let Some(seat) = self.seats.get_mut(&old)
        {
            seat.fetcher.unfollow(id);
        }
        if let (Some(place), Some((_, epoch))) = (place, leader) {
            let backoff = self.broker.view.settings.replica_fetch_backoff;
            let seat = self.seats.entry(place).or_insert_with(|| FetcherSlot {
                fetcher: Fetcher::new(backoff),
                in_flight: None,
                starts: RemoteStarts::default(),
                retry: EarlyRetry::new(backoff),
            });
            seat.fetcher.follow(id, epoch);
            if is_new {
                seat.retry.changed_at = now.mono;
            }
        }
    }

    /// Partitions of one topic go to different fetchers.
    fn place(&self, id: TopicIdPartition, leader: Leader) -> FetcherId {
        (leader.0, fetcher_of(id, self.owner, self.fetchers))
    }

    /// Redistributes the partitions if the configured number of fetchers has changed.
    pub fn reconfigured(&mut self, now: Now, out: &mut Outbox) {
        let fetchers = fetchers_of(&self.broker.view);
        if fetchers != self.fetchers {
            let followed = self.followed.clone();
            followed.keys().for_each(|id| self.follow(*id, None, now));
            self.fetchers = fetchers;
            for (id, leader) in followed {
                self.follow(id, Some(leader), now);
            }
        }
        self.pump(now, out);
    }

    /// Sends every fetcher's next request.
    pub fn pump(&mut self, now: Now, out: &mut Outbox) {
        let places: Vec<FetcherId> = self.seats.keys().copied().collect();
        for place in places {
            self.pump_one(place, now, out);
        }
    }

    /// The lane of a fetcher's requests, and the mailbox that receives the responses.
    fn route(&self, place: FetcherId) -> (PeerChannel, Requester) {
        match self.role {
            Role::InSync => (PeerChannel::Fetch(place.1), Requester::FOLLOWERS),
            Role::CatchUp => (PeerChannel::CatchUp(place.1), Requester::CATCH_UP),
        }
    }

    /// Advances the partitions that start from remote storage.
    fn pump_starts(&mut self, place: FetcherId, now: Now, out: &mut Outbox) {
        let (lane, requester) = self.route(place);
        let Some(seat) = self.seats.get_mut(&place) else {
            return;
        };
        let (broker, tag) = (&self.broker, self.tags.take());
        seat.starts.advance(broker, &mut seat.fetcher, now, out);
        let Some(request) = seat.starts.next_request(&broker.view, tag) else {
            return;
        };
        let to = PeerAddress::Broker(place.0);
        let deadline = now.mono + broker.view.settings.replica_socket_timeout;
        out.call(match request {
            StartRequest::Offsets(request) => {
                PeerCall::new(to, lane, request, deadline, requester, tag)
            }
            StartRequest::Epochs(request) => PeerCall::new(to, lane, request, deadline, requester, tag),
        });
    }

    fn pump_one(&mut self, place: FetcherId, now: Now, out: &mut Outbox) {
        self.pump_starts(place, now, out);
        let (lane, requester) = self.route(place);
        let fetchers = self.seats.len() * self.owner.count;
        let Some(seat) = self.seats.get_mut(&place) else {
            return;
        };
        if seat.in_flight.is_none() && seat.fetcher.is_empty() {
            return self.close(place, now, out);
        }
        let (broker, role) = (&self.broker, self.role);
        let Some(order) = seat
            .fetcher
            .next(now.mono, |id| log_state(&broker.partitions, id, role, now))
        else {
            return;
        };
        let tag = self.tags.take();
        let to = PeerAddress::Broker(place.0);
        let deadline = now.mono + broker.view.settings.replica_socket_timeout;
        let call = match order {
            NextRequest::Fetch(order) => {
                seat.in_flight = Some((tag, RequestInFlight::Fetch));
                let mut request = fetch_request(&broker.view, &order);
                request.max_wait_ms = request.max_wait_ms.min(seat.retry.wait_ms_max(now.mono));
                if self.hurries {
                    request.max_wait_ms = request.max_wait_ms.min(WAIT_MS_MAX);
                }
                if role == Role::CatchUp && seat.fetcher.is_under_quota() {
                    // All fetchers may have a request in flight, and a response counts only once it has arrived.
                    let share = broker.partitions.throttles.follower_allowance(now) / fetchers;
                    let share = i32::try_from(share.max(1)).unwrap_or(i32::MAX);
                    request.max_bytes = request.max_bytes.min(share);
                }
                PeerCall {
                    version_max: broker.view.fetch_version_max(),
                    ..PeerCall::new(to, lane, request, deadline, requester, tag)
                }
            }
            NextRequest::Offsets(partitions) => {
                let request = offsets_request(&broker.view, &partitions);
                seat.in_flight = Some((tag, RequestInFlight::Offsets(partitions)));
                PeerCall::new(to, lane, request, deadline, requester, tag)
            }
        };
        out.call(call);
    }

    /// Removes an idle fetcher and closes its session, which would otherwise occupy the leader's cache. The response is
    /// ignored, because the session expires if the request is lost.
    fn close(&mut self, place: FetcherId, now: Now, out: &mut Outbox) {
        let seat = self.seats.remove(&place);
        let Some(last) = seat.and_then(|seat| seat.fetcher.close()) else {
            return;
        };
        let (view, (lane, requester)) = (&self.broker.view, self.route(place));
        let request = FetchRequest {
            max_wait_ms: 0,
            ..fetch_request(view, &last)
        };
        let (to, tag) = (PeerAddress::Broker(place.0), self.tags.take());
        let deadline = now.mono + view.settings.replica_socket_timeout;
        out.call(PeerCall {
            version_max: view.fetch_version_max(),
            ..PeerCall::new(to, lane, request, deadline, requester, tag)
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
        if let Some((&place, seat)) = self
            .seats
            .iter_mut()
            .find(|(_, seat)| seat.starts.awaits(response.tag))
        {
            seat.starts.on_response(response);
            self.pump_one(place, now, out);
            return Vec::new();
        }
        let has_tag = |seat: &FetcherSlot| {
            let in_flight = seat.in_flight.as_ref();
            in_flight.is_some_and(|(tag, _)| *tag == response.tag)
        };
        let Some((place, seat)) = self.seats.iter_mut().find(|(_, seat)| has_tag(seat)) else {
            return Vec::new();
        };
        let place = *place;
        let (_, in_flight) = seat.in_flight.take().expect("it has this tag");
        let mut caught_up = Vec::new();
        match in_flight {
            RequestInFlight::Fetch => {
                let response = response.decode::<FetchRequest>();
                let reached = |id, epoch| {
                    if self.role == Role::CatchUp {
                        caught_up.push((id, epoch));
                    }
                };
                let (fetcher, retry) = (&mut seat.fetcher, &mut seat.retry);
                on_fetched(&self.broker, fetcher, retry, response, now, out, reached);
            }
            RequestInFlight::Offsets(in_flight) => {
                let response = response.decode::<ListOffsetsRequest>();
                on_offsets(&self.broker, &mut seat.fetcher, &in_flight, response, now, out);
            }
        }
        for (id, _) in &caught_up {
            self.follow(*id, None, now);
        }
        self.pump_one(place, now, out);
        caught_up
    }

    pub fn deadline(&self) -> Instant {
        let seats = self
            .seats
            .values()
            .map(|seat| seat.fetcher.deadline().min(seat.starts.deadline()));
        seats.min().unwrap_or(Instant::NEVER)
    }
}

fn fetchers_of(view: &View) -> u16 {
    view.settings.threads.fetchers(view.layers().current()) as u16
}

fn log_state(
    partitions: &Partitions,
    id: TopicIdPartition,
    role: Role,
    now: Now,
) -> Option<LogState> {
    let hosted = partitions.hosted(id)?;
    let reader = hosted.partition.reader();
    // A fetcher assumes lag until a partition's first response, which must not hold back an in-sync replica.
    let lags = role == Role::CatchUp || hosted.lag() > 0;
    Some(LogState {
        log_end: reader.log_end(),
        log_start: reader.log_start(),
        last_epoch: reader.latest_epoch(),
        has_quota: lags && hosted.rules().throttled_follower,
        throttled: lags && partitions.throttles.holds_follower_back(&hosted, now),
    })
}
