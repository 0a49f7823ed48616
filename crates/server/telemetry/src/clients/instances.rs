//! Client instances: the metrics requested from each, and when it may push again. As in Kafka, an instance is removed
//! with its connection and recreated when the subscriptions change.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_base::{ErrorCode, Instant, Prng, Uuid};
use milena_records::Compression;

use super::subscriptions::{Subscription, requested_metrics};
use super::{Client, ClientSubscription, Push};

/// The maximum number of instances. A new one evicts the instance that would expire next.
const INSTANCES_MAX: usize = 16_384;
/// An instance expires after three idle intervals, but no earlier than this.
const EXPIRY_MIN: Duration = Duration::from_mins(1);

#[derive(Debug)]
struct Instance {
    subscription: ClientSubscription,
    /// The version of the subscriptions from which the interest was computed.
    version: u64,
    connection: u64,
    /// The times of the last accepted subscription request and push.
    requested_at: Option<Instant>,
    pushed_at: Option<Instant>,
    /// Whether a push with the terminating flag was accepted.
    is_terminated: bool,
    last_error: Option<ErrorCode>,
    expires_at: Instant,
}

impl Instance {
    fn interval(&self) -> Duration {
        Duration::from_millis(self.subscription.interval_ms.max(0) as u64)
    }

    /// Whether an interval has gone by since the last request.
    fn is_due(&self, now: Instant) -> bool {
        let last = self.requested_at.max(self.pushed_at);
        last.is_none_or(|last| now.since(last) >= self.interval())
    }
}

#[derive(Debug)]
pub struct Instances {
    subscriptions: Vec<Subscription>,
    version: u64,
    all: BTreeMap<Uuid, Instance>,
    /// Invariant: each instance appears exactly once, under its `expires_at`.
    by_expiry: BTreeSet<(Instant, Uuid)>,
    by_connection: BTreeMap<u64, Uuid>,
    prng: Prng,
}

impl Instances {
    pub fn new(prng: Prng) -> Instances {
        Instances {
            subscriptions: Vec::new(),
            version: 0,
            all: BTreeMap::new(),
            by_expiry: BTreeSet::new(),
            by_connection: BTreeMap::new(),
            prng,
        }
    }

    pub fn subscribe(&mut self, subscriptions: Vec<Subscription>) {
        self.subscriptions = subscriptions;
        self.version += 1;
    }

    pub fn subscription_for(
        &mut self,
        requested_id: Uuid,
        client: &Client<'_>,
        now: Instant,
    ) -> Result<ClientSubscription, ErrorCode> {
        // Every push with this reserved id would be rejected.
        if requested_id == Uuid::ONE {
            return Err(ErrorCode::InvalidRequest);
        }
        let id = if requested_id.is_zero() {
            Uuid::random(&mut self.prng)
        } else {
            requested_id
        };
        let instance = self.instance(id, client, now);
        // A client whose subscription was rejected as outdated may request a new one immediately.
        let may_resubscribe = matches!(
            instance.last_error,
            Some(ErrorCode::UnknownSubscriptionId | ErrorCode::UnsupportedCompressionType)
        );
        match instance.is_due(now) {
            true => instance.requested_at = Some(now),
            false if may_resubscribe => {}
            false => return Err(ErrorCode::ThrottlingQuotaExceeded),
        }
        instance.last_error = None;
        Ok(instance.subscription.clone())
    }

    /// Checks that a push is allowed. Returns the client's push interval.
    pub fn allow(
        &mut self,
        push: &Push<'_>,
        bytes_max: usize,
        client: &Client<'_>,
        now: Instant,
    ) -> Result<Duration, ErrorCode> {
        if push.instance <= Uuid::ONE {
            return Err(ErrorCode::InvalidRequest);
        }
        let instance = self.instance(push.instance, client, now);
        let checked = check(instance, push, bytes_max, now);
        // A client whose last push was rejected can send it again (KAFKA-20898).
        instance.is_terminated |= push.is_last && checked.is_ok();
        instance.last_error = checked.err();
        checked.map(|()| instance.interval())
    }

    /// Records that the contents of a push were rejected.
    pub fn on_rejected(&mut self, instance: Uuid, code: ErrorCode) {
        if let Some(instance) = self.all.get_mut(&instance) {
            instance.last_error = Some(code);
        }
    }

    pub fn on_disconnect(&mut self, connection: u64) {
        if let Some(id) = self.by_connection.get(&connection).copied() {
            self.remove(id);
        }
    }

    pub fn count(&mut self, now: Instant) -> usize {
        self.expire(now);
        self.all.len()
    }

    /// Returns the client's instance, recreating it if it is unknown or the subscriptions have changed.
    fn instance(&mut self, id: Uuid, client: &Client<'_>, now: Instant) -> &mut Instance {
        self.expire(now);
        let existing = self.all.get(&id);
        if existing.is_none_or(|instance| instance.version < self.version) {
            self.remove(id);
            if self.all.len() >= INSTANCES_MAX
                && let Some((_, next)) = self.by_expiry.first().copied()
            {
                self.remove(next);
            }
            let (metrics, interval_ms) = requested_metrics(&self.subscriptions, id, client);
            let subscription = subscription_for(id, metrics, interval_ms);
            self.by_connection.insert(client.connection, id);
            let instance = Instance {
                subscription,
                version: self.version,
                connection: client.connection,
                requested_at: None,
                pushed_at: None,
                is_terminated: false,
                last_error: None,
                expires_at: now,
            };
            self.all.insert(id, instance);
        }
        let instance = self.all.get_mut(&id).expect("it was there or was made");
        self.by_expiry.remove(&(instance.expires_at, id));
        instance.expires_at = now + (instance.interval() * 3).max(EXPIRY_MIN);
        self.by_expiry.insert((instance.expires_at, id));
        instance
    }

    fn expire(&mut self, now: Instant) {
        while let Some((end, id)) = self.by_expiry.first().copied()
            && end <= now
        {
            self.remove(id);
        }
    }

    fn remove(&mut self, id: Uuid) {
        let Some(instance) = self.all.remove(&id) else {
            return;
        };
        self.by_expiry.remove(&(instance.expires_at, id));
        // The connection may belong to a later instance.
        if self.by_connection.get(&instance.connection) == Some(&id) {
            self.by_connection.remove(&instance.connection);
        }
    }
}

fn check(
    instance: &mut Instance,
    push: &Push<'_>,
    bytes_max: usize,
    now: Instant,
) -> Result<(), ErrorCode> {
    if instance.is_terminated {
        return Err(ErrorCode::InvalidRequest);
    }
    // The first push after a subscription request may be early, because clients add jitter.
    let is_first = instance.requested_at > instance.pushed_at;
    match is_first || instance.is_due(now) {
        true => instance.pushed_at = Some(now),
        false if push.is_last => {}
        false => return Err(ErrorCode::ThrottlingQuotaExceeded),
    }
    if push.subscription != instance.subscription.subscription {
        return Err(ErrorCode::UnknownSubscriptionId);
    }
    if Compression::from_id(push.compression.into()).is_none() {
        return Err(ErrorCode::UnsupportedCompressionType);
    }
    if push.metrics.len() > bytes_max {
        Err(ErrorCode::TelemetryTooLarge)
    } else {
        Ok(())
    }
}

fn subscription_for(instance: Uuid, metrics: Vec<String>, interval_ms: i32) -> ClientSubscription {
    ClientSubscription {
        instance,
        subscription: subscription_id(instance, &metrics, interval_ms),
        interval_ms,
        metrics,
    }
}

/// Uses Kafka's algorithm, so that a client can switch to an Apache Kafka node with the same subscription.
fn subscription_id(instance: Uuid, metrics: &[String], interval_ms: i32) -> i32 {
    let text = format!("[{}]{interval_ms}", metrics.join(", "));
    let bits = u128::from_be_bytes(instance.0);
    let folded = (bits >> 64) as u64 ^ bits as u64;
    let hash = (folded >> 32) as u32 ^ folded as u32;
    (milena_records::crc32c(text.as_bytes()) ^ hash) as i32
}
