//! Fetch, with which consumers and followers read records. On controller listeners, the quorum handles it instead.
//!
//! An *attempt* reads the requested partitions once. It yields file slices instead of bytes, and the I/O layer sends
//! them later, so an attempt can be discarded. If the first attempt finds `min_bytes` or an error, it becomes the
//! response. Otherwise the fetch is *parked*: it waits without a thread, and makes another attempt when it may be
//! complete. It is also parked while it waits for remote storage or for a busy disk.
//!
//! - `parked.rs` completes a parked fetch, and `progress.rs` decides whether another attempt is worthwhile.
//! - `follower.rs` records how far a follower has replicated.
//! - `limited.rs` decides which reads may wait for a disk.
//! - `nearby.rs` directs consumers to a replica in their rack, or past damage.
//! - `results.rs` builds each partition's part of the response.
//!
//! Versions: v4: isolation level and aborted transactions. v5: log start offset. v7: sessions (KIP-227). v9: leader
//! epochs. v11: rack. v12: truncation by epoch. v13: topic ids. v15: replica state. v16: leader endpoints. v18: the
//! fetcher's high watermark.

mod condition;
mod follower;
mod limited;
mod nearby;
mod parked;
mod progress;
mod results;

use std::cell::Cell;
use std::iter::once;
use std::sync::Arc;
use std::time::Duration;

use milena_auth::TopicAccess;
use milena_base::{BrokerId, ErrorCode, Instant, Offset, TopicIdPartition};
use milena_disk::{FileSlice, HUNG_RETRY_DELAY};
use milena_protocol::fetch_response::FetchableTopicResponse;
use milena_protocol::{FetchRequest, FetchResponse, Str};
use milena_raft::RaftRequest;
use milena_replica::{
    FollowerFetch, Isolation, Offsets, PartitionRead, ReadFailure, ReadFrom, ReadResult,
};

use super::{Broker, Caller, Operation, Outbox, Reply, leader_hints, to_quorum};
use crate::dir_index::DirIndex;
use crate::events::caller::Resource;
use crate::events::reply::ReplyTo;
use crate::partitions::hosted::Hosted;
use crate::partitions::permit::ReadPermit;
use crate::remote_reads::reads::{
    ConsumerRead, RemoteBatches, RemoteRead, RemoteReads, share_cached_bytes,
};
use crate::stripes::StripedArc;
use crate::view::View;
use crate::view::memory::CACHED_NAME_BYTES_MAX;
use crate::view::quotas::{ClientQuota, QuotaKind};
use crate::view::settings::{ListenerKind, Settings};
use crate::waiting::Waiting;
use crate::waiting::follower_wakeups::backoff_since;
use crate::waiting::parked::WatchKey;
use crate::waiting::sessions::{
    FetchAuthState, FetchContext, FetchKey, FetchParameters, KeyResolver, NextRead, PageCursor,
    PartitionResult, RequestedPartition, SessionOwner, Watcher,
};
use crate::waiting::wakeups::Wakeups;
use limited::SkippedReads;
pub(super) use parked::{POLL_INTERVAL, SMALL_FETCH_BYTES_MAX};
use results::error_data;

/// The first version that names topics by id.
const TOPIC_ID_VERSION_MIN: i16 = 13;

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: FetchRequest,
    out: &mut Outbox,
) -> Reply {
    out.is_follower_fetch = request.replica_id.max(request.replica_state.replica_id) >= 0;
    if broker.view.listener_kind(caller.listener) == ListenerKind::Controller {
        let request = RaftRequest::Fetch(request);
        return to_quorum(broker, caller, request, Operation::ClusterAction, out);
    }

    let sessions = &broker.waiting.sessions;
    let owner = session_owner(caller, &request, out.is_follower_fetch);
    let context = match sessions.open(&request, caller.version(), owner, caller.now.mono) {
        Ok(context) => context,
        Err(code) => {
            return caller.respond(&FetchResponse {
                error_code: code.code(),
                ..FetchResponse::default()
            });
        }
    };

    let client = FetchClient::new(&broker.view.settings, caller, &request);
    if let Some(authorizer) = &caller.authorizer {
        context.set_auth_state(FetchAuthState {
            host: caller.host,
            groups: caller.principal.groups.clone(),
            is_follower: out.is_follower_fetch,
            revision: authorizer.revision(),
        });
    }

    let quota = match &client {
        FetchClient::Consumer { .. } => broker.view.quotas.find(QuotaKind::FetchBytes, caller),
        FetchClient::Follower(..) => None,
    };
    let quota_bytes_max = quota
        .as_ref()
        .map(|quota| broker.view.quotas.fetch_bytes_max(quota));
    let max_bytes = clamp_bytes(request.max_bytes, broker.view.settings.fetch_bytes_max);
    let max_bytes = max_bytes.min(quota_bytes_max.unwrap_or(usize::MAX));

    let remote_reads = broker.striped_remote_reads.get(caller.to.connection.0);
    let fetch = Fetch {
        caller: caller.for_parking(),
        min_bytes: (request.min_bytes.max(0) as usize).min(max_bytes),
        max_bytes,
        fetch_now_at: client.fetch_now_at(&broker.waiting),
        client,
        quota,
        acl_revision: acl_revision(caller),
        wake_count: context.wake_count(),
        context,
        remote_reads: remote_reads.clone(),
    };

    if caller.to.throttle_time_ms > 0 {
        return fetch.empty_response(&broker.waiting, caller.to);
    }
    fetch.respond_or_park(broker, request.max_wait_ms, out)
}

/// Identifies the client to the session cache, which gives followers priority. Any client can send a replica id, so it
/// counts as a follower only if it also has the permission to replicate.
fn session_owner<'a>(
    caller: &'a Caller,
    request: &FetchRequest,
    has_replica_id: bool,
) -> SessionOwner<'a> {
    let opens_session = request.session_epoch == 0;
    SessionOwner {
        principal: &caller.principal,
        is_follower: has_replica_id
            && opens_session
            && caller.may(Operation::ClusterAction, Resource::Cluster),
    }
}

/// The consumer or follower that fetches.
enum FetchClient {
    Consumer {
        read_from: ReadFrom,
        /// The consumer's rack, if it may be redirected to a nearby replica (KIP-392).
        rack: Option<Str>,
        listener: usize,
    },
    /// The follower's id and broker epoch. The epoch is −1 if the request has none.
    Follower(BrokerId, i64),
}

impl FetchClient {
    fn new(settings: &Settings, caller: &Caller, request: &FetchRequest) -> FetchClient {
        let state = &request.replica_state;
        let replica = request.replica_id.max(state.replica_id);
        if replica >= 0 {
            return FetchClient::Follower(BrokerId(replica), state.replica_epoch);
        }

        let isolation = match request.isolation_level {
            1 => Isolation::ReadCommitted,
            _ => Isolation::ReadUncommitted,
        };
        // Each parked fetch keeps a copy of the name.
        let reads_by_rack = settings.is_rack_aware_fetch
            && (1..=CACHED_NAME_BYTES_MAX).contains(&request.rack_id.len());
        FetchClient::Consumer {
            read_from: match caller.version() {
                11.. => ReadFrom::Nearest(isolation),
                _ => ReadFrom::Consumer(isolation),
            },
            rack: reads_by_rack.then(|| request.rack_id.detached()),
            listener: caller.listener,
        }
    }

    fn is_follower(&self) -> bool {
        matches!(self, FetchClient::Follower(..))
    }

    /// When this follower was last asked to send a new fetch (`waiting/follower_wakeups.rs`).
    fn fetch_now_at(&self, waiting: &Waiting) -> Option<Instant> {
        match self {
            FetchClient::Follower(follower, _) => waiting.fetch_now_at(*follower),
            FetchClient::Consumer { .. } => None,
        }
    }

    fn read_permit<'a>(
        &self,
        caller: &'a Caller,
        topic: &'a str,
    ) -> Result<ReadPermit<'a>, ErrorCode> {
        let permit = match self {
            FetchClient::Follower(..) => ReadPermit::for_follower(caller),
            FetchClient::Consumer { .. } => ReadPermit::for_consumer(caller, topic),
        };
        permit.map_err(|_| ErrorCode::TopicAuthorizationFailed)
    }

    /// The partition that the key names, and the permit to read it.
    fn authorize<'a>(
        &self,
        caller: &'a Caller,
        resolver: &mut KeyResolver<'a>,
        key: &FetchKey,
    ) -> Result<(TopicIdPartition, ReadPermit<'a>), ErrorCode> {
        match resolver.resolve(key) {
            Ok((id, topic)) => {
                let permit = self.read_permit(caller, topic)?;
                if !self.is_follower() {
                    caller.record_access(id.topic_id, TopicAccess::Read);
                }
                Ok((id, permit))
            }
            // An unauthorized client must not learn whether the topic exists.
            Err(_) if caller.version() < TOPIC_ID_VERSION_MIN => self
                .read_permit(caller, &key.topic)
                .and(Err(ErrorCode::UnknownTopicOrPartition)),
            // An unknown id has no name to authorize.
            Err(code) if matches!(self, FetchClient::Consumer { .. }) => Err(code),
            Err(code) => self.read_permit(caller, &key.topic).and(Err(code)),
        }
    }
}

/// The occasion of an attempt, which determines its side effects and whether it may wait for a disk.
#[derive(Clone, Copy)]
enum ReadPass {
    /// The request has just arrived. Only this attempt counts in the metrics and records a follower's position.
    First,
    /// The parked request was woken or has expired. The attempt reads only from memory and the page cache.
    Retry,
    /// The request's turn has come in the read queue of this log directory, so the attempt may wait for that disk.
    Device(DirIndex),
}

fn acl_revision(caller: &Caller) -> Option<u64> {
    Some(caller.authorizer.as_ref()?.revision())
}

fn clamp_bytes(requested: i32, max: usize) -> usize {
    (requested.max(0) as usize).min(max)
}

/// A Fetch request that is being processed or is waiting for data.
struct Fetch {
    caller: Caller,
    min_bytes: usize,
    max_bytes: usize,
    client: FetchClient,
    /// When the follower was last woken before this fetch arrived.
    fetch_now_at: Option<Instant>,
    /// The consumer's quota, if it has one.
    quota: Option<ClientQuota>,
    context: FetchContext,
    /// The session's wake count before the first read. If it differs once the fetch is parked, a wake-up was missed.
    wake_count: Option<u64>,
    /// The revision of the ACLs before the first read.
    acl_revision: Option<u64>,
    remote_reads: StripedArc<RemoteReads>,
}

/// The result of one attempt to read all requested partitions.
#[derive(Default)]
struct ReadAttempt {
    results: Vec<PartitionResult>,
    slices: Vec<FileSlice>,
    /// The partition of each slice.
    slice_partitions: Vec<Arc<Hosted>>,
    bytes: usize,
    /// Whether a result must not wait for `min_bytes`: an error, a diverging epoch, a redirect, or records from remote
    /// storage or an older segment.
    must_respond: bool,
    /// The reads from remote storage, with their sizes.
    remote_reads: Vec<(Arc<Hosted>, RemoteBatches)>,
    /// The most bytes that pending remote reads will return. They limit further remote reads, but not local ones.
    pending_bytes: usize,
    /// Whether a remote read is pending or has failed.
    waits_for_remote: bool,
    skipped: SkippedReads,
    /// Whether a partition's next batch did not fit.
    has_backlog: bool,
    /// When to respond without records, because a follower's consumers wait for a high watermark in `results`.
    high_watermark_due_at: Option<Instant>,
    /// The events for the high watermarks that a follower's positions have advanced, and for redirected consumers.
    wakeups: Wakeups,
}

impl Fetch {
    fn respond_or_park(self, broker: &Broker, max_wait_ms: i32, out: &mut Outbox) -> Reply {
        let waiting = &broker.waiting;
        let attempt = self.attempt_read(waiting, ReadPass::First, out);
        let wait = self.max_wait(&attempt, max_wait_ms);
        let is_due = wait.is_zero() || self.context.is_empty() || self.is_satisfied_by(&attempt);
        if is_due && !self.needs_device(&attempt) {
            return self.respond(waiting, attempt);
        }

        self.park(waiting, attempt, wait, out)
    }

    /// Whether the response has to wait for the partitions that the attempt skipped because they need the disk. A
    /// consumer's response always waits, or its cached partitions could starve the others. A follower's records are
    /// sent at once, because producers wait for their replication.
    fn needs_device(&self, attempt: &ReadAttempt) -> bool {
        attempt.skipped.dir.is_some()
            && !(self.client.is_follower() && self.is_satisfied_by(attempt))
    }

    /// The events that can complete this fetch: a change of its session, its partitions or its follower.
    fn watch_keys(&self, view: &View) -> Vec<WatchKey> {
        let follower = match self.client {
            FetchClient::Follower(follower, _) => Some(WatchKey::Follower(follower)),
            FetchClient::Consumer { .. } => None,
        };

        match self.context.session_id() {
            0 => {
                let image = view.borrow_image();
                let mut resolver = KeyResolver::new(&image);
                let mut keys = Vec::from_iter(follower);
                for requested in self.context.requested() {
                    let Ok((id, _)) = resolver.resolve(&requested.key) else {
                        continue;
                    };
                    let watcher = self.watcher(requested, None);
                    keys.extend((watcher != Watcher::Consumer).then_some(WatchKey::LogEnd(id)));
                    keys.extend((watcher != Watcher::Follower).then_some(WatchKey::Partition(id)));
                }
                keys
            }
            session => once(WatchKey::Session(session)).chain(follower).collect(),
        }
    }

    /// Whether the attempt is enough to complete the fetch.
    fn is_satisfied_by(&self, attempt: &ReadAttempt) -> bool {
        let min_bytes = self.min_bytes.max(usize::from(attempt.waits_for_remote));
        // A backlog means that the response has no space for the next batch, which waiting would not change.
        attempt.must_respond || attempt.has_backlog || attempt.bytes >= min_bytes
    }

    /// How long the fetch may stay parked. Remote reads have their own timeout. The client's is shortened while a disk
    /// hangs, and while a follower has a partition to add.
    fn max_wait(&self, attempt: &ReadAttempt, max_wait_ms: i32) -> Duration {
        if attempt.waits_for_remote {
            return self.remote_reads.max_wait();
        }

        let mut requested = Duration::from_millis(max_wait_ms.max(0) as u64);
        if attempt.skipped.has_hung_dir {
            requested = requested.min(HUNG_RETRY_DELAY);
        }
        match self.fetch_now_at {
            Some(at) => requested.min(backoff_since(at, self.caller.now.mono)),
            None => requested,
        }
    }

    /// Reads the partitions in *pages*, which are groups that the session hands out under one acquisition of its lock.
    fn attempt_read(&self, waiting: &Waiting, pass: ReadPass, out: &mut Outbox) -> ReadAttempt {
        let mut attempt = ReadAttempt::default();
        let mut cursor = PageCursor::default();
        loop {
            let is_full = attempt.has_backlog && attempt.bytes >= self.min_bytes;
            let Some(page) = self.context.next_page(&mut cursor, is_full) else {
                break;
            };
            self.read_page(page, &mut attempt, waiting, pass, out);
        }

        self.context.record_reads(&attempt.results);
        waiting.wake_all(std::mem::take(&mut attempt.wakeups), out);
        attempt
    }

    /// Authorizes, watches and reads each partition, and adds its result to the attempt.
    fn read_page(
        &self,
        requested: Vec<RequestedPartition>,
        attempt: &mut ReadAttempt,
        waiting: &Waiting,
        pass: ReadPass,
        out: &mut Outbox,
    ) {
        let image = waiting.partitions.view.borrow_image();
        let mut resolver = KeyResolver::new(&image);
        let mut find = |requested: &RequestedPartition| {
            let (id, permit) =
                self.client
                    .authorize(&self.caller, &mut resolver, &requested.key)?;
            let hosted = self.find_replica(&waiting.partitions, id, requested)?;
            let watcher = self.watcher(requested, Some(&hosted));
            waiting
                .sessions
                .watch(&self.context, watcher, requested, id);
            Ok((HostedPartition { id, hosted, permit }, watcher))
        };

        attempt.results.reserve(requested.len());
        let skipped = Cell::new(attempt.skipped);
        for requested in requested {
            let found = find(&requested);
            let watcher = found.as_ref().ok().map(|(_, watcher)| *watcher);
            let reader = PartitionReader {
                fetch: self,
                waiting,
                parameters: &requested.parameters,
                bytes_read: attempt.bytes,
                pending_bytes: attempt.pending_bytes,
                pass,
                skipped: &skipped,
            };

            let partition = requested.key.partition;
            let mut next_read = NextRead::Always;
            let wakeups = &mut attempt.wakeups;
            let read =
                found.and_then(|(found, _)| Ok((reader.read(&found, wakeups, out)?, found.hosted)));

            let data = match read {
                Ok((PartitionReadOutcome::Local(result, next), hosted)) => {
                    next_read = next;
                    attempt.has_backlog |= next == NextRead::Backlog;
                    attempt.schedule_high_watermark(self, watcher, &result, &hosted);
                    reader.add_local_result(attempt, partition, result, hosted)
                }
                Ok((PartitionReadOutcome::Remote(result, read), hosted)) => {
                    let bytes_max = requested.parameters.max_bytes.max(0) as usize;
                    attempt.add_remote_result(partition, result, read, bytes_max, hosted)
                }
                Ok((PartitionReadOutcome::MovedToRemote(log_start), _)) => {
                    attempt.moved_to_remote(partition, log_start)
                }
                Ok((PartitionReadOutcome::PreferredReplica(replica, offsets), _)) => {
                    attempt.redirect_to_replica(partition, replica, offsets)
                }
                Err(code) => {
                    attempt.must_respond = true;
                    error_data(partition, code)
                }
            };

            attempt.results.push(PartitionResult {
                requested,
                data,
                next_read,
            });
        }
        attempt.skipped = skipped.get();
    }

    /// Builds the response. It is empty if the data would exceed the consumer's quota.
    fn respond(&self, waiting: &Waiting, attempt: ReadAttempt) -> Reply {
        let view = &waiting.partitions.view;
        let throttle = self.quota.as_ref().map(|quota| {
            let bytes = attempt.bytes;
            view.quotas.record_fetch(quota, bytes, self.caller.now.mono)
        });
        let throttled = |throttle_time_ms| ReplyTo {
            throttle_time_ms,
            ..self.caller.to
        };
        match throttle {
            None => self.full_response(view, self.caller.to, attempt),
            Some(Ok(ms)) => self.full_response(view, throttled(ms), attempt),
            Some(Err(ms)) => self.empty_response(waiting, throttled(ms)),
        }
    }

    /// The response to a throttled consumer. A session must start with a full response, so a new one is closed again.
    fn empty_response(&self, waiting: &Waiting, to: ReplyTo) -> Reply {
        let response = FetchResponse {
            session_id: waiting
                .sessions
                .session_id_for_empty_response(&self.context),
            ..FetchResponse::default()
        };
        to.respond(&response, Vec::new())
    }

    /// Updates the metrics for outgoing bytes.
    fn record_metrics(&self, attempt: &ReadAttempt) {
        for (hosted, batches) in &attempt.remote_reads {
            self.remote_reads
                .record_sent(hosted, batches.key, batches.bytes(), self.caller.now);
        }
        for (slice, hosted) in attempt.slices.iter().zip(&attempt.slice_partitions) {
            match self.client {
                FetchClient::Consumer { .. } => hosted.traffic.bytes_out.add(slice.length.into()),
                FetchClient::Follower(..) => hosted.traffic.replicated_out.add(slice.length.into()),
            }
        }
    }

    fn full_response(&self, view: &View, to: ReplyTo, attempt: ReadAttempt) -> Reply {
        self.record_metrics(&attempt);
        let mut results = attempt.results;
        self.context.record_sent(&mut results);

        let mut responses: Vec<FetchableTopicResponse> = Vec::new();
        for PartitionResult {
            requested, data, ..
        } in results
        {
            let key: &FetchKey = &requested.key;
            let is_same_topic = |topic: &FetchableTopicResponse| {
                topic.topic_id == key.topic_id && topic.topic == key.topic
            };
            match responses.last_mut().filter(|topic| is_same_topic(topic)) {
                Some(topic) => topic.partitions.push(data),
                None => responses.push(FetchableTopicResponse {
                    topic: key.topic.clone(),
                    topic_id: key.topic_id,
                    partitions: vec![data],
                }),
            }
        }

        let mut response = FetchResponse {
            session_id: self.context.session_id(),
            responses,
            ..FetchResponse::default()
        };
        if attempt.must_respond {
            leader_hints::add_to_fetch(view, &self.caller, &mut response);
        }

        let remote = attempt.remote_reads.iter().map(|(_, batches)| batches);
        share_cached_bytes(to.respond(&response, attempt.slices), remote)
    }
}

/// A partition that this broker hosts and that the client may read.
struct HostedPartition<'a> {
    permit: ReadPermit<'a>,
    id: TopicIdPartition,
    hosted: Arc<Hosted>,
}

/// Reads one partition, within the space that the earlier partitions of the attempt have left in the response.
struct PartitionReader<'a> {
    fetch: &'a Fetch,
    waiting: &'a Waiting,
    parameters: &'a FetchParameters,
    /// The bytes already read from earlier partitions.
    bytes_read: usize,
    pending_bytes: usize,
    pass: ReadPass,
    skipped: &'a Cell<SkippedReads>,
}

enum PartitionReadOutcome {
    Local(ReadResult, NextRead),
    Remote(ReadResult, RemoteRead),
    /// The follower has to start from remote storage, with this log start offset.
    MovedToRemote(Offset),
    PreferredReplica(BrokerId, Offsets),
}

impl PartitionReader<'_> {
    fn read(
        &self,
        found: &HostedPartition<'_>,
        wakeups: &mut Wakeups,
        out: &mut Outbox,
    ) -> Result<PartitionReadOutcome, ErrorCode> {
        let hosted = &*found.hosted;
        if matches!(self.pass, ReadPass::First) {
            hosted.traffic.fetches.increment();
        }

        let partitions = &self.waiting.partitions;
        let read = match &self.fetch.client {
            FetchClient::Follower(follower, epoch) => {
                let follower_fetch = FollowerFetch {
                    follower: *follower,
                    offset: Offset(self.parameters.offset),
                    log_start: Offset(self.parameters.log_start),
                    broker_epoch: *epoch,
                };
                match self.read_for_follower(found, &follower_fetch, wakeups, out) {
                    Err(ReadFailure::Code(ErrorCode::OffsetMovedToTieredStorage)) => Ok(
                        PartitionReadOutcome::MovedToRemote(hosted.partition.offsets().log_start),
                    ),
                    read => read.map(|(result, next)| PartitionReadOutcome::Local(result, next)),
                }
            }
            FetchClient::Consumer { read_from, .. } => {
                if let Some(replica) = self.select_replica(found, wakeups)? {
                    let offsets = hosted.partition.offsets();
                    return Ok(PartitionReadOutcome::PreferredReplica(replica, offsets));
                }
                self.read_for_consumer(found, *read_from, out)
            }
        };

        read.map_err(|error| match error {
            ReadFailure::Code(code) => {
                hosted.traffic.record_failed_fetch(code);
                code
            }
            ReadFailure::Fault(fault) => {
                partitions.on_fault(fault, out);
                ErrorCode::KafkaStorageError
            }
        })
    }

    fn read_for_consumer(
        &self,
        found: &HostedPartition<'_>,
        from: ReadFrom,
        out: &mut Outbox,
    ) -> Result<PartitionReadOutcome, ReadFailure> {
        let request = self.partition_read(from);
        let result = match self.read_local(found, request) {
            Err(ReadFailure::Code(ErrorCode::KafkaStorageError)) => {
                let view = &self.waiting.partitions.view;
                let replica = self.fetch.substitute(view, &found.hosted, request.offset)?;
                let offsets = found.hosted.partition.offsets();
                return Ok(PartitionReadOutcome::PreferredReplica(replica, offsets));
            }
            result => result?,
        };
        if result.remote_bound.is_some() {
            return self.read_remote(found, request, result, out);
        }

        let next = self.next_read(&result);
        Ok(PartitionReadOutcome::Local(result, next))
    }

    /// Continues a read whose `local` result shows that the offset is only in remote storage.
    fn read_remote(
        &self,
        found: &HostedPartition<'_>,
        request: PartitionRead,
        local: ReadResult,
        out: &mut Outbox,
    ) -> Result<PartitionReadOutcome, ReadFailure> {
        let remaining = self
            .fetch
            .max_bytes
            .saturating_sub(self.bytes_read + self.pending_bytes);
        let is_first = self.bytes_read + self.pending_bytes == 0;
        let read = ConsumerRead {
            hosted: &found.hosted,
            request,
            remote_bytes_max: remaining.max(usize::from(is_first)) as u32,
            now: self.fetch.caller.now,
        };

        let reads = &self.fetch.remote_reads;
        let read_local = |request| self.read_local(found, request);
        Ok(match reads.continue_read(read, local, read_local, out)? {
            (result, Some(remote)) => PartitionReadOutcome::Remote(result, remote),
            (result, None) => {
                let next = self.next_read(&result);
                PartitionReadOutcome::Local(result, next)
            }
        })
    }

    /// When the session has to read the partition again after this result.
    fn next_read(&self, result: &ReadResult) -> NextRead {
        if result.at_bound {
            NextRead::OnChange
        } else if result.slice.is_none() && result.divergence.is_none() && self.bytes_read > 0 {
            NextRead::Backlog
        } else {
            NextRead::Always
        }
    }

    fn partition_read(&self, from: ReadFrom) -> PartitionRead {
        // Each slice keeps its file open until the response is sent.
        let files = self.waiting.partitions.dirs.disk.open_files();
        let remaining = if self.bytes_read > 0 && files.is_exhausted() {
            0
        } else {
            self.fetch.max_bytes.saturating_sub(self.bytes_read)
        };
        PartitionRead {
            offset: Offset(self.parameters.offset),
            bytes_max: (self.parameters.max_bytes.max(0) as usize).min(remaining) as u32,
            at_least_one: self.bytes_read == 0,
            current_leader_epoch: self.parameters.current_leader_epoch,
            last_fetched_epoch: self.parameters.last_fetched_epoch,
            from,
        }
    }
}
