//! Lets consumers read from a replica in their own rack (KIP-392).
//!
//! The leader redirects such a consumer to a follower. A follower serves only records below its high watermark, which
//! it learns from fetch responses, so its consumers would not see the last records until more arrive. The leader
//! therefore completes the fetch of a follower with consumers for a new high watermark alone (KIP-1166).
//!
//! The same redirect takes a consumer past damage. A leader does not know the findings of its followers, so it
//! remembers the last redirect. A consumer that returns with the same offset was not served there.

use std::time::Duration;

use milena_base::{BrokerId, ErrorCode, Offset};
use milena_protocol::Str;
use milena_replica::{ReadFrom, ReadResult};

use super::{Fetch, FetchClient, HostedPartition, PartitionReader, ReadAttempt};
use crate::partitions::hosted::{Hosted, Redirect};
use crate::view::View;
use crate::waiting::sessions::{PartitionChange, RequestedPartition, Watcher};
use crate::waiting::wakeups::Wakeups;

/// How long a new high watermark waits for records before it alone completes a follower's fetch. After any response, new
/// records wait a round trip for the next fetch. An immediate one would thus double the latency of a producer that
/// sends a record when the previous one is acknowledged. This exceeds the 5 ms of Java's default `linger.ms`.
const HIGH_WATERMARK_LINGER: Duration = Duration::from_millis(10);

impl ReadAttempt {
    /// Shortens the wait of a follower's fetch if `result` would let its consumers read further.
    pub(super) fn schedule_high_watermark(
        &mut self,
        fetch: &Fetch,
        watcher: Option<Watcher>,
        result: &ReadResult,
        hosted: &Hosted,
    ) {
        if let Some(Watcher::FollowerWithConsumers { high_watermark }) = watcher
            && result.high_watermark.0 > high_watermark
        {
            // The producer is acknowledged when the slowest follower fetches, which can be long after this one did.
            let since = hosted.partition.committed_at().max(fetch.caller.now.mono);
            let due_at = since + HIGH_WATERMARK_LINGER;
            let earlier = self.high_watermark_due_at.unwrap_or(due_at);
            self.high_watermark_due_at = Some(earlier.min(due_at));
        }
    }
}

impl Fetch {
    /// Determines which changes of a partition wake this fetch. A new high watermark wakes a follower only if it has or
    /// expects consumers, and has records above the high watermark that it knows. Only a fetch with a session needs
    /// `hosted`.
    pub(super) fn watcher(
        &self,
        requested: &RequestedPartition,
        hosted: Option<&Hosted>,
    ) -> Watcher {
        if !self.client.is_follower() {
            return Watcher::Consumer;
        }

        // A follower without consumers omits this field, whose default is `i64::MAX`. It thus appears to know every
        // high watermark, unless this leader has just redirected a consumer.
        let reported = requested.parameters.high_watermark;
        let now = self.caller.now.mono;
        let expects_consumer =
            hosted.is_some_and(|hosted| hosted.partition.has_recent_redirect(now));

        // A session that the cache has refused remembers nothing, so each high watermark would appear to be new.
        let has_session = self.context.session_id() != 0;
        let known = match requested.sent_high_watermark.filter(|_| has_session) {
            Some(sent) if expects_consumer => sent,
            // The session keeps the reported value until the follower lists the partition again.
            Some(sent) => sent.max(reported),
            None => reported,
        };
        let high_watermark = known.max(0);

        // A follower caps its high watermark at its log end, so a throttled one would never reach the leader's.
        if high_watermark < requested.parameters.offset {
            Watcher::FollowerWithConsumers { high_watermark }
        } else {
            Watcher::Follower
        }
    }

    /// The replica in the consumer's rack that should serve it instead of this one, if any. On a follower, this also
    /// records that the partition has a consumer.
    pub(super) fn nearer_replica(
        &self,
        view: &View,
        hosted: &Hosted,
        offset: Offset,
    ) -> Result<Option<BrokerId>, ErrorCode> {
        let FetchClient::Consumer {
            rack,
            listener,
            read_from: ReadFrom::Nearest(_),
        } = &self.client
        else {
            return Ok(None);
        };
        let partition = &hosted.partition;

        // A follower that is out of the ISR, or is being removed from it, sends its consumers back to the leader. One without
        // a rack is there because the leader's copy is damaged, so it first gets what the follower has.
        let would_wait = || {
            let end = partition.high_watermark()..=partition.reader().log_end();
            !partition.role().is_leader && self.min_bytes > 0 && end.contains(&offset)
        };
        let may_return = rack.is_some() || would_wait();
        if may_return && view.is_stale_follower(partition.id, hosted.rules().min_isr) {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let Some(rack) = rack else {
            return Ok(None);
        };
        if !partition.role().is_leader {
            partition.record_follower_read(self.caller.now.mono);
            return Ok(None);
        }
        let has_returned =
            self.last_redirect(hosted, offset).is_some() && offset < partition.high_watermark();
        if has_returned {
            return Ok(None);
        }
        Ok(preferred_replica(view, hosted, rack, *listener, offset))
    }

    /// The last redirect, if it was for this consumer and offset.
    fn last_redirect(&self, hosted: &Hosted, offset: Offset) -> Option<Redirect> {
        let last = *hosted.last_redirect.lock().expect("no panic while held");
        last.filter(|it| it.connection == self.caller.to.connection && it.offset == offset)
    }

    fn record_redirect(&self, hosted: &Hosted, offset: Offset, substitute: Option<BrokerId>) {
        *hosted.last_redirect.lock().expect("no panic while held") = Some(Redirect {
            connection: self.caller.to.connection,
            offset,
            substitute,
        });
    }

    /// The replica that a consumer should try after this one has failed to read `offset`. Each in-sync follower gets a
    /// turn, and then the consumer gets the error, so that it backs off and reports that.
    pub(super) fn substitute(
        &self,
        view: &View,
        hosted: &Hosted,
        offset: Offset,
    ) -> Result<BrokerId, ErrorCode> {
        let role = hosted.partition.role();
        let FetchClient::Consumer {
            read_from: ReadFrom::Nearest(_),
            listener,
            ..
        } = self.client
        else {
            return Err(ErrorCode::KafkaStorageError);
        };
        if role.offline || !hosted.partition.reader().was_suspected() {
            return Err(ErrorCode::KafkaStorageError);
        }
        if !role.is_leader {
            // Only this error makes librdkafka return to the leader.
            return Err(ErrorCode::NotLeaderOrFollower);
        }

        let tried = self
            .last_redirect(hosted, offset)
            .and_then(|it| it.substitute);
        let followers = serving_followers(view, hosted, listener, offset).into_iter();
        let next = followers.map(|(id, _)| id).find(|id| Some(*id) > tried);
        self.record_redirect(hosted, offset, next);
        next.ok_or(ErrorCode::KafkaStorageError)
    }
}

impl PartitionReader<'_> {
    /// Returns the replica to redirect a consumer to, or `None` if it reads from this one.
    pub(super) fn select_replica(
        &self,
        found: &HostedPartition<'_>,
        wakeups: &mut Wakeups,
    ) -> Result<Option<BrokerId>, ErrorCode> {
        let view = &self.waiting.partitions.view;
        let offset = Offset(self.parameters.offset);
        let Some(replica) = self.fetch.nearer_replica(view, &found.hosted, offset)? else {
            return Ok(None);
        };

        let partition = &found.hosted.partition;
        let now = self.fetch.caller.now.mono;
        partition.leader_for(self.parameters.current_leader_epoch)?;
        self.fetch.record_redirect(&found.hosted, offset, None);
        if partition.record_redirect(now) {
            // The follower cannot add its high watermark to a fetch that is already parked, so that fetch is woken to
            // choose its `Watcher` again. The log end has not moved, but this kind of change wakes only followers.
            self.waiting
                .record_change(found.id, PartitionChange::LogEnd, wakeups);
        }
        Ok(Some(replica))
    }
}

/// Selects the preferred read replica in the reader's rack. If several qualify, the most caught-up one wins (Kafka's
/// `RackAwareReplicaSelector`).
fn preferred_replica(
    view: &View,
    hosted: &Hosted,
    rack: &Str,
    listener: usize,
    offset: Offset,
) -> Option<BrokerId> {
    let image = view.borrow_image();
    let is_in_rack = |id| {
        image
            .cluster
            .broker(id)
            .is_some_and(|it| it.rack.as_ref() == Some(rack))
    };
    if is_in_rack(view.node()) {
        return None;
    }
    let followers = serving_followers(view, hosted, listener, offset).into_iter();
    followers
        .filter(|(id, _)| is_in_rack(*id))
        .max_by_key(|(id, end)| (*end, std::cmp::Reverse(*id)))
        .map(|(id, _)| id)
}

/// The followers that are in sync, are alive, have the listener and the offset, and are not *demoted*, which means that
/// the controller avoids them as unhealthy. They are in the order of their ids, each with its log end offset.
fn serving_followers(
    view: &View,
    hosted: &Hosted,
    listener: usize,
    offset: Offset,
) -> Vec<(BrokerId, Offset)> {
    let image = view.borrow_image();
    let id = hosted.partition.id;
    let Some(partition) = image.topics.partition(id.topic_id, id.partition) else {
        return Vec::new();
    };
    let is_reachable = |id| {
        let broker = image.cluster.broker(id);
        broker
            .is_some_and(|it| !it.fenced && it.listeners.contains_key(view.listener_name(listener)))
    };
    let mut followers = hosted.partition.readable_at(offset);
    followers.retain(|(id, _)| is_reachable(*id) && !view.is_demoted(*id, partition));
    followers
}
