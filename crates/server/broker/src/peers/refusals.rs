//! The brokers that close this node's new connections before they are set up, as both Milena and Apache Kafka do at
//! `max.connections.per.ip`. The sender keeps track, because the receiver cannot tell a broker from a client by then.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use milena_base::{BrokerId, Instant};
use tracing::warn;

use crate::events::peers::PeerChannel;
use crate::view::View;

/// For this long after a refusal, the peer gets no extra lanes.
const EXTRA_LANES_BACKOFF: Duration = Duration::from_mins(10);
/// Shorter refusals end when the extra lanes close, or come from a process that is exiting.
const REPORTED_AFTER: Duration = Duration::from_secs(3);
/// A connection that is not attempted for this long is no longer needed.
const EXPIRY: Duration = Duration::from_mins(1);

/// The consecutive refusals of one channel.
struct Streak {
    first_at: Instant,
    last_at: Instant,
}

/// The refusals by one process of a broker.
#[derive(Default)]
struct RefusingPeer {
    epoch: i64,
    last_at: Instant,
    streaks: BTreeMap<PeerChannel, Streak>,
    next_log_at: Instant,
}

impl RefusingPeer {
    /// Returns whether to log the refusal.
    fn record(&mut self, epoch: i64, channel: PeerChannel, now: Instant) -> bool {
        if self.epoch != epoch {
            *self = RefusingPeer {
                epoch,
                ..RefusingPeer::default()
            };
        }
        self.last_at = now;
        self.streaks.retain(|_, it| now.since(it.last_at) < EXPIRY);
        let first_at = self.streaks.get(&channel).map_or(now, |it| it.first_at);
        self.streaks.insert(
            channel,
            Streak {
                first_at,
                last_at: now,
            },
        );
        let is_due = self.keeps_refusing(now) && now >= self.next_log_at;
        if is_due {
            self.next_log_at = now + EXPIRY;
        }
        is_due
    }

    fn keeps_refusing(&self, now: Instant) -> bool {
        let streaks = self.streaks.values();
        let mut recent = streaks.filter(|it| now.since(it.last_at) < EXPIRY);
        recent.any(|it| it.last_at.since(it.first_at) >= REPORTED_AFTER)
    }
}

pub struct Refusals {
    view: Arc<View>,
    peers: Mutex<BTreeMap<BrokerId, RefusingPeer>>,
}

impl Refusals {
    pub(super) fn new(view: Arc<View>) -> Refusals {
        Refusals {
            view,
            peers: Mutex::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<BrokerId, RefusingPeer>> {
        self.peers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A proxy in front of a stopped broker also closes connections, so only a running process counts.
    fn running_epoch(&self, peer: BrokerId) -> Option<i64> {
        let image = self.view.image();
        let broker = image.cluster.broker(peer)?;
        broker.is_active().then_some(broker.epoch)
    }

    pub fn on_link_refused(&self, peer: BrokerId, channel: PeerChannel, now: Instant) {
        let epoch = self.running_epoch(peer);
        let Some(epoch) = epoch.filter(|_| !channel.is_to_controller()) else {
            return;
        };
        let mut peers = self.lock();
        let is_due = peers.entry(peer).or_default().record(epoch, channel, now);
        drop(peers);
        if is_due {
            warn!(
                ?channel,
                "broker {peer} keeps closing new connections of this node: check its log, and its max.connections.per.ip"
            );
        }
    }

    pub fn on_link_opened(&self, peer: BrokerId, channel: PeerChannel) {
        if let Some(refusing) = self.lock().get_mut(&peer) {
            refusing.streaks.remove(&channel);
        }
    }

    /// Whether extra lanes to this broker could take the place of a connection that is needed.
    pub(super) fn has_recently_refused(&self, peer: BrokerId, now: Instant) -> bool {
        self.lock().get(&peer).is_some_and(|it| {
            now.since(it.last_at) < EXTRA_LANES_BACKOFF
                && self.running_epoch(peer) == Some(it.epoch)
        })
    }

    /// The brokers to which a needed connection cannot be opened.
    pub(crate) fn refusing_brokers(&self, now: Instant) -> Vec<i32> {
        let peers = self.lock();
        let refusing = peers.iter().filter(|(_, it)| it.keeps_refusing(now));
        let running = refusing.filter(|(id, it)| self.running_epoch(**id) == Some(it.epoch));
        running.map(|(id, _)| id.0).collect()
    }
}
