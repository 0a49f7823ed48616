//! Drives a search: keeps several fetches in flight, retries those that fail, and returns the matches in order.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use milena_base::{BrokerId, BytePool, ErrorCode, HeldBytes};
use milena_client::{Client, Error, Target};
use milena_registry::resolver::Resolver;
use milena_schemas::Notation;
use tokio::task::{JoinSet, yield_now};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::bounds::{LATEST, RETRY_BACKOFF, Source};
use crate::fetch::{self, Read, Reads};
use crate::merge::{Merge, RESPONSE_BYTES_MAX};
use crate::scan::{Ending, Rules, Scanner};
use crate::window::{Candidate, Counts};
use crate::{Call, Found, Order, Query, Resources, Start, schemas};

/// The memory that every search holds, for its connections and one response.
const SEARCH_BYTES: usize = RESPONSE_BYTES_MAX;
/// At 50 ms for a round trip, this many allow 640 MiB/s.
const FETCHES_MAX: usize = 8;
const CANDIDATE_BYTES_TARGET_MAX: usize = 12 << 20;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// How often a following search looks for new records, and for new partitions and leaders.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const POLLS_PER_REFRESH: u64 = 25;
/// After this many candidates, the search starts further fetches and lets other tasks run.
const YIELD_INTERVAL: u64 = 256;

pub enum Event {
    Found(Box<Found>),
    /// The search continues. This occurs up to ten times a second.
    Progress,
    /// All offsets were searched, except for those of [`Search::unreadable`].
    Exhausted,
    LimitReached,
}

#[derive(Debug)]
pub enum SearchError {
    Client(Error),
    MemoryFull,
}

impl From<Error> for SearchError {
    fn from(error: Error) -> SearchError {
        SearchError::Client(error)
    }
}

impl fmt::Display for SearchError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SearchError::Client(error) => error.fmt(f),
            SearchError::MemoryFull => {
                f.write_str("The records need more memory than the search may use")
            }
        }
    }
}

/// A partition whose last read has made no progress.
struct Failure {
    since: Instant,
    retry_at: Instant,
    /// An error that no retry fixes. It ends the search only when the partition's turn comes.
    fatal: Option<Error>,
}

impl Failure {
    /// It measures up to the last attempt, because the caller may have paused the search since.
    fn has_lasted(&self, timeout: Duration) -> bool {
        self.retry_at - self.since >= timeout
    }
}

/// The leader of a request, and whether it is read-committed.
type Route = (BrokerId, bool);

pub struct Search {
    source: Source,
    query: Query,
    rules: Arc<Rules>,
    schemas: Option<Resolver>,
    merge: Merge,
    fetches: JoinSet<Reads>,
    fetches_max: usize,
    failures: BTreeMap<i32, Failure>,
    retry_timeout: Duration,
    needs_refresh: bool,
    /// The last stable offset of the partitions in which a transaction was found. Below it, fetches are read-committed.
    stable_ends: BTreeMap<i32, i64>,
    pool: BytePool,
    held: HeldBytes,
    buffer: Vec<u8>,
    progress_at: Instant,
    poll_at: Instant,
    polls: u64,
    candidates: u64,
    /// The partitions that have had no leader since the beginning.
    offline: BTreeSet<i32>,
    total_offsets: u64,
    pub counts: Counts,
    pub matches: usize,
    /// The partitions that were not searched completely, because no leader returned their records.
    pub unreadable: BTreeSet<i32>,
    /// Why the last value that names a schema was not decoded.
    pub decoding_failure: Option<String>,
    /// Whether all partitions of the topic were found to be empty.
    pub is_topic_empty: bool,
}

impl Search {
    /// Looks up the offsets between which the search runs. It reads no records yet.
    pub fn begin(
        client: Client,
        query: Query,
        resources: Resources,
    ) -> Call<'static, Result<Search, SearchError>> {
        Box::pin(Search::look_up(client, query, resources))
    }

    async fn look_up(
        client: Client,
        query: Query,
        resources: Resources,
    ) -> Result<Search, SearchError> {
        let held = resources
            .pool
            .try_hold(SEARCH_BYTES)
            .ok_or(SearchError::MemoryFull)?;
        let mut source = Source::open(client, query.topic.clone()).await?;
        let partition_count = source.partition_count();
        let partitions = source.selected_partitions(&query)?;
        let logs = source.logs(&partitions).await?;
        let ranges = source.ranges(&query, &logs).await?;
        let offline =
            BTreeSet::from_iter(partitions.into_iter().filter(|id| !ranges.contains_key(id)));

        let quarter_bytes = resources.pool.limit_bytes() as usize / 4;
        let merge = Merge::new(
            ranges,
            &query.filter.likely_partitions(partition_count),
            query.order == Order::NewestFirst,
            CANDIDATE_BYTES_TARGET_MAX.min(quarter_bytes / 2),
        );
        let rules = Rules {
            topic: query.topic.clone(),
            filter: query.filter.clone(),
            decodes_schemas: resources.schemas.is_some(),
            record_bytes_max: resources.record_bytes_max,
        };
        let now = Instant::now();
        Ok(Search {
            source,
            query,
            rules: Arc::new(rules),
            schemas: resources
                .schemas
                .map(|it| it.with_notation(Notation::Readable)),
            total_offsets: merge.unread_offsets(),
            merge,
            fetches: JoinSet::new(),
            fetches_max: (quarter_bytes / RESPONSE_BYTES_MAX).clamp(1, FETCHES_MAX),
            failures: BTreeMap::new(),
            retry_timeout: resources.retry_timeout,
            needs_refresh: false,
            stable_ends: BTreeMap::new(),
            pool: resources.pool,
            held,
            buffer: Vec::new(),
            progress_at: now + PROGRESS_INTERVAL,
            poll_at: now,
            polls: 0,
            candidates: 0,
            unreadable: offline.clone(),
            offline,
            counts: Counts::default(),
            matches: 0,
            decoding_failure: None,
            is_topic_empty: logs.len() as i32 == partition_count
                && logs.values().all(|log| log.is_empty()),
        })
    }

    /// The search cannot continue after an error, or after this future was dropped.
    pub fn next_event(&mut self) -> Call<'_, Result<Event, SearchError>> {
        Box::pin(self.run_to_event())
    }

    async fn run_to_event(&mut self) -> Result<Event, SearchError> {
        while self.missing_matches() > 0 {
            if Instant::now() >= self.progress_at {
                self.progress_at = Instant::now() + PROGRESS_INTERVAL;
                return Ok(Event::Progress);
            }
            if self.candidates % YIELD_INTERVAL == YIELD_INTERVAL - 1 {
                self.candidates += 1;
                yield_now().await;
                self.exchange_fetches(Instant::now()).await?;
            }

            if let Some(candidate) = self.merge.pop() {
                self.candidates += 1;
                if let Some(found) = self.decode_and_match(candidate).await {
                    self.matches += 1;
                    return Ok(Event::Found(Box::new(found)));
                }
            } else if let Some(partition) = self.merge.next_partition() {
                if !self.suspend_if_stalled(partition)? {
                    self.exchange_fetches(self.progress_at).await?;
                }
            } else if self.query.order == Order::Follow {
                self.poll().await?;
            } else {
                return Ok(Event::Exhausted);
            }
        }
        Ok(Event::LimitReached)
    }

    fn missing_matches(&self) -> usize {
        self.query.limit.unwrap_or(usize::MAX) - self.matches
    }

    /// Integers come first, because a small one begins like a schema id.
    async fn decode_and_match(&mut self, candidate: Candidate) -> Option<Found> {
        let Candidate {
            mut found,
            is_certain,
            ..
        } = candidate;
        // A following search begins at the end of a log that has not reached its offset yet.
        if matches!(self.query.start, Start::Offset(first) if found.record.offset < first) {
            return None;
        }
        let filter = &self.rules.filter;
        filter.integers.decode(&mut found.record);
        if let Some(resolver) = &mut self.schemas {
            found.schema = schemas::decode(resolver, &mut found.record).await;
        }
        if let Some(failure) = found.schema.as_ref().and_then(|it| it.explain_failure()) {
            self.counts.undecoded += 1;
            self.decoding_failure = Some(failure);
        }
        (is_certain || filter.matches(&found.record, &mut self.buffer)).then_some(found)
    }

    /// Decides whether to wait any longer for the partition that holds up the search.
    fn suspend_if_stalled(&mut self, partition: i32) -> Result<bool, Error> {
        let Some(failure) = self.failures.get(&partition) else {
            return Ok(false);
        };
        if let Some(error) = &failure.fatal {
            return Err(error.clone());
        }
        let is_stalled = failure.has_lasted(self.retry_timeout);
        if is_stalled {
            self.failures.remove(&partition);
            self.merge.suspend(partition);
            self.unreadable.insert(partition);
        }
        Ok(is_stalled)
    }

    /// Starts the fetches that there is room for, and waits until the deadline for one to finish.
    async fn exchange_fetches(&mut self, deadline: Instant) -> Result<(), SearchError> {
        self.count_memory()?;
        if std::mem::take(&mut self.needs_refresh) {
            self.source.refresh().await?;
        }
        for (route, partitions) in self.plan_requests() {
            self.start_fetch(route, &partitions).await;
        }

        let mut finished = self.fetches.try_join_next();
        if finished.is_none() && Instant::now() < deadline {
            finished = timeout_at(deadline, self.fetches.join_next())
                .await
                .ok()
                .flatten();
            if finished.is_none() {
                sleep_until(deadline).await;
            }
        }
        match finished {
            Some(reads) => self.on_reads(reads.expect("a fetch does not panic")).await,
            None => Ok(()),
        }
    }

    /// Groups the readable partitions into as many requests as may be sent.
    fn plan_requests(&mut self) -> Vec<(Route, Vec<i32>)> {
        let requests_max = self.fetches_max.saturating_sub(self.fetches.len());
        let mut requests: Vec<(Route, Vec<i32>, usize)> = Vec::new();
        let now = Instant::now();
        for (id, offset, bytes) in self.merge.readable(self.missing_matches()) {
            if self
                .failures
                .get(&id)
                .is_some_and(|it| self.must_wait(it, now))
            {
                continue;
            }
            let leader = match self.source.client.leader(&self.source.name, id) {
                Ok(leader) => leader,
                Err(error) => {
                    self.on_failure(id, Some(error));
                    continue;
                }
            };
            let route = (
                leader.node,
                self.stable_ends.get(&id).is_some_and(|end| offset < *end),
            );
            let has_room = |(other, _, total_bytes): &&mut (Route, _, usize)| {
                *other == route && total_bytes + bytes <= RESPONSE_BYTES_MAX
            };
            if let Some((_, partitions, total_bytes)) = requests.iter_mut().find(has_room) {
                partitions.push(id);
                *total_bytes += bytes;
            } else if requests.len() < requests_max {
                requests.push((route, vec![id], bytes));
            }
        }
        requests
            .into_iter()
            .map(|(route, partitions, _)| (route, partitions))
            .collect()
    }

    /// A partition that has used up its timeout is not tried again. It is suspended when its turn comes.
    fn must_wait(&self, failure: &Failure, now: Instant) -> bool {
        failure.fatal.is_some() || now < failure.retry_at || failure.has_lasted(self.retry_timeout)
    }

    async fn start_fetch(&mut self, (leader, is_read_committed): Route, partitions: &[i32]) {
        // The search's own memory covers one response. Further ones are optional.
        let reserved_bytes = if self.fetches.is_empty() {
            0
        } else {
            RESPONSE_BYTES_MAX
        };
        let Some(held) = self.pool.try_hold(reserved_bytes) else {
            return;
        };
        let missing = self.missing_matches();
        let windows = Vec::from_iter(
            partitions
                .iter()
                .map(|id| self.merge.begin_read(*id, missing)),
        );
        let connection = self.source.client.connection(Target::Node(leader)).await;
        let topic = (&self.source.name, self.source.id);
        let sent = connection.and_then(|it| fetch::send(&it, topic, &windows, is_read_committed));
        let scanner = Scanner::new(self.rules.clone(), is_read_committed, held, reserved_bytes);
        self.fetches.spawn(fetch::receive(sent, windows, scanner));
    }

    async fn on_reads(
        &mut self,
        Reads {
            reads,
            has_scanned,
            held,
        }: Reads,
    ) -> Result<(), SearchError> {
        // A partition can be empty only because the others have used up the response.
        let has_progress = reads.iter().any(|read| read.ending == Ending::Done);
        let mut out_of_range = Vec::new();
        for Read {
            window,
            ending,
            stable_end,
        } in reads
        {
            let id = window.partition;
            self.counts.add(self.merge.end_read(window));
            if ending == Ending::NeedsOutcomes || self.stable_ends.contains_key(&id) {
                self.stable_ends.extend(stable_end.map(|end| (id, end)));
            }
            match ending {
                Ending::Done | Ending::NeedsOutcomes => drop(self.failures.remove(&id)),
                Ending::Empty if has_progress => {}
                Ending::Empty => self.on_failure(id, None),
                // Further requests would only wait behind each other until they time out.
                Ending::Throttled => self.fetches_max = 1,
                // The search's own fetches may have taken the memory.
                Ending::MemoryFull
                    if self.fetches_max > 1 || !self.fetches.is_empty() || has_scanned =>
                {
                    self.fetches_max = 1;
                }
                Ending::MemoryFull => return Err(SearchError::MemoryFull),
                Ending::Failed(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => {
                    self.on_failure(id, None);
                    out_of_range.push(id);
                }
                Ending::Failed(error) => self.on_failure(id, Some(error)),
            }
        }
        drop(held);
        self.count_memory()?;

        // Retention has deleted the window's beginning, or else the log was truncated below it.
        for (id, log) in self.source.logs(&out_of_range).await? {
            self.merge.restrict(id, log);
        }
        Ok(())
    }

    fn on_failure(&mut self, partition: i32, error: Option<Error>) {
        let now = Instant::now();
        let since = self.failures.get(&partition).map_or(now, |it| it.since);
        self.needs_refresh |= error.as_ref().is_some_and(Error::is_retriable);
        let failure = Failure {
            since,
            retry_at: now + RETRY_BACKOFF,
            fatal: error.filter(|it| !it.is_retriable()),
        };
        self.failures.insert(partition, failure);
    }

    fn count_memory(&mut self) -> Result<(), SearchError> {
        let bytes = SEARCH_BYTES + self.merge.memory_bytes() + self.buffer.capacity();
        self.held
            .try_resize(bytes)
            .then_some(())
            .ok_or(SearchError::MemoryFull)
    }

    /// Extends a following search to the current end offsets. Unlike a waiting fetch, this holds up no other request.
    async fn poll(&mut self) -> Result<(), SearchError> {
        self.count_memory()?;
        if Instant::now() < self.poll_at {
            sleep_until(self.poll_at.min(self.progress_at)).await;
            return Ok(());
        }
        self.poll_at = Instant::now() + POLL_INTERVAL;
        self.polls += 1;
        if self.polls.is_multiple_of(POLLS_PER_REFRESH) {
            self.source.refresh().await?;
        }

        let mut partitions = self.source.selected_partitions(&self.query)?;
        let ends = self.source.offsets(&partitions, LATEST).await?;
        partitions.retain(|id| !ends.contains_key(id));
        self.unreadable = partitions.into_iter().collect();
        self.failures.clear();
        for (id, end) in ends {
            if !self.offline.contains(&id) {
                self.merge.extend(id, end);
            }
        }

        let logs = self
            .source
            .logs(&Vec::from_iter(self.offline.clone()))
            .await?;
        for (id, range) in self.source.ranges(&self.query, &logs).await? {
            self.offline.remove(&id);
            self.merge.extend(id, range.end);
            self.merge.restrict(id, range);
        }
        Ok(())
    }

    /// Where another search can continue this one. A partition that has never had a leader is omitted.
    pub fn positions(&self) -> BTreeMap<i32, i64> {
        let mut positions = self.query.positions.clone();
        positions.extend(self.merge.positions());
        positions
    }

    /// The offsets that were read, and all that the search began with.
    pub fn progress(&self) -> (u64, u64) {
        let read = self
            .total_offsets
            .saturating_sub(self.merge.unread_offsets());
        (read, self.total_offsets)
    }

    /// Whether large records have forced a match to be returned before its turn.
    pub fn is_unordered(&self) -> bool {
        self.merge.is_unordered
    }

    /// Ends the search, but keeps its memory counted for a record that outlives it.
    pub fn into_held(self) -> HeldBytes {
        self.held
    }
}
