//! Tracks broker sessions and controlled shutdowns (Kafka's `BrokerHeartbeatManager`).
//!
//! A broker has a *session* as long as its heartbeats arrive within `broker.session.timeout.ms`. Without one it is
//! *fenced*, which means that it may not lead partitions. A heartbeat also reports how far the broker has read the
//! metadata log, and whether it is about to stop. [`Heartbeats::next_state`] derives the broker's next state from that,
//! and `brokers.rs` creates the records.
//!
//! A *broker epoch* identifies one registration, and changes at each restart. In a *controlled shutdown*, a broker
//! keeps serving clients while its leaderships move.
//!
//! Storing every heartbeat would flood the metadata log, so this state is in memory only. A new controller cannot know
//! the last heartbeats, and gives every unfenced broker a full session.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_base::{BrokerId, Instant, Offset};
use milena_metadata::Image;

/// The state of a broker, which its heartbeats change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BrokerState {
    Fenced,
    Unfenced,
    /// The broker keeps running until the other brokers know the new leaders of its partitions.
    ControlledShutdown,
    /// The broker is fenced, and may exit.
    ShutdownNow,
}

impl BrokerState {
    pub fn is_fenced(self) -> bool {
        matches!(self, BrokerState::Fenced | BrokerState::ShutdownNow)
    }
}

#[derive(Clone, Debug)]
struct KnownBroker {
    fenced: bool,
    /// The offset up to which the broker has read the metadata log; −1 if unknown.
    metadata_offset: i64,
    /// Last offset of the batch that moved the broker's leaderships to others; −1 if it is not stopping.
    shutdown_offset: i64,
}

impl KnownBroker {
    fn is_stopping(&self) -> bool {
        self.shutdown_offset >= 0
    }
}

/// The contents of a broker heartbeat.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Heartbeat {
    pub fence: bool,
    pub shut_down: bool,
    pub metadata_offset: i64,
    /// Offset of the broker's registration record.
    pub registered_at: i64,
    pub has_leaderships: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Heartbeats {
    session_timeout: Duration,
    brokers: BTreeMap<BrokerId, KnownBroker>,
    /// The last heartbeat by broker id and broker epoch, since a session belongs to one registration.
    contacts: BTreeMap<(BrokerId, i64), Instant>,
    /// Sessions that expire early because the broker's process has exited.
    exited: BTreeSet<(BrokerId, i64)>,
}

/// A broker is considered silent after the session timeout divided by this number. It is then probed, and its session
/// ends early if its listener refuses the connection.
const SILENCE_DIVISOR: u32 = 3;

impl Heartbeats {
    pub fn new(session_timeout: Duration, image: &Image, now: Instant) -> Heartbeats {
        let mut heartbeats = Heartbeats {
            session_timeout,
            brokers: BTreeMap::new(),
            contacts: BTreeMap::new(),
            exited: BTreeSet::new(),
        };
        for broker in image.cluster.brokers.values() {
            heartbeats.register(broker.id, broker.fenced);
            if !broker.fenced {
                heartbeats.contact(broker.id, broker.epoch, now);
            }
        }
        heartbeats
    }

    /// Begins or extends the session of this broker epoch.
    pub fn contact(&mut self, broker: BrokerId, epoch: i64, now: Instant) {
        self.contacts.insert((broker, epoch), now);
        self.exited.remove(&(broker, epoch));
    }

    /// Ends a session, so that the restarted broker can register immediately.
    pub fn end_session(&mut self, broker: BrokerId, epoch: i64) {
        self.contacts.remove(&(broker, epoch));
        self.exited.remove(&(broker, epoch));
    }

    fn is_silent(&self, contact: Instant, now: Instant) -> bool {
        now > contact + self.session_timeout / SILENCE_DIVISOR
    }

    /// The last heartbeat of each session.
    pub fn contacts(&self) -> impl Iterator<Item = (BrokerId, Instant)> + '_ {
        self.contacts.iter().map(|((id, _), at)| (*id, *at))
    }

    /// Unfenced brokers whose heartbeat is overdue.
    pub fn silent(&self, now: Instant) -> impl Iterator<Item = BrokerId> + '_ {
        let silent = move |(_, at): &(&(BrokerId, i64), &Instant)| self.is_silent(**at, now);
        self.contacts.iter().filter(silent).map(|((id, _), _)| *id)
    }

    /// Expires the sessions of a broker whose process has probably exited: it sent no heartbeat since its connection
    /// was lost or, if that time is unknown, it is silent. Returns whether there was a session.
    pub fn presume_exited(
        &mut self,
        broker: BrokerId,
        lost_at: Option<Instant>,
        now: Instant,
    ) -> bool {
        let sessions = self.contacts.range((broker, i64::MIN)..=(broker, i64::MAX));
        let silent = sessions.filter(|(_, at)| match lost_at {
            Some(lost_at) => **at <= lost_at,
            None => self.is_silent(**at, now),
        });
        let silent: Vec<_> = silent.map(|(key, _)| *key).collect();
        self.exited.extend(&silent);
        !silent.is_empty()
    }

    pub fn has_session(&self, broker: BrokerId, epoch: i64, now: Instant) -> bool {
        let contact = self.contacts.get(&(broker, epoch));
        let has_exited = self.exited.contains(&(broker, epoch));
        contact.is_some_and(|at| !has_exited && !self.is_expired(*at, now))
    }

    fn is_expired(&self, contact: Instant, now: Instant) -> bool {
        now > contact + self.session_timeout
    }

    /// The time until the oldest session expires.
    pub fn until_next_expiry(&self, now: Instant) -> Duration {
        let oldest = self.contacts.values().min().copied().unwrap_or(now);
        // A session expires after its timeout, not exactly at it.
        (oldest + self.session_timeout).since(now) + Duration::from_millis(1)
    }

    /// Removes one session that has timed out, and returns its broker.
    pub fn take_expired(&mut self, now: Instant) -> Option<(BrokerId, i64)> {
        let expired = self
            .contacts
            .iter()
            .find(|(key, at)| self.exited.contains(*key) || self.is_expired(**at, now));
        let (broker, epoch) = *expired?.0;
        self.end_session(broker, epoch);
        Some((broker, epoch))
    }

    /// Applies a replayed registration or registration change.
    ///
    /// The broker's offset is kept if it was fenced or unfenced. Otherwise it is unknown until the next heartbeat.
    pub fn register(&mut self, broker: BrokerId, fenced: bool) {
        let known = self.brokers.get(&broker);
        let metadata_offset = match known {
            Some(known) if known.fenced != fenced => known.metadata_offset,
            _ => -1,
        };
        self.brokers.entry(broker).or_insert(KnownBroker {
            fenced,
            metadata_offset: -1,
            shutdown_offset: -1,
        });
        self.touch(broker, fenced, metadata_offset);
    }

    /// Records a broker's state and its progress in the metadata log. Fencing ends a controlled shutdown.
    pub fn touch(&mut self, broker: BrokerId, fenced: bool, metadata_offset: i64) {
        if let Some(known) = self.brokers.get_mut(&broker) {
            known.fenced = fenced;
            known.metadata_offset = metadata_offset;
            if fenced {
                known.shutdown_offset = -1;
            }
        }
    }

    /// Whether the broker's last heartbeat shows that it has applied the record at this offset.
    pub fn has_applied(&self, broker: BrokerId, offset: Offset) -> bool {
        let known = self.brokers.get(&broker);
        known.is_some_and(|known| known.metadata_offset >= offset.0)
    }

    pub fn remove(&mut self, broker: BrokerId) {
        self.brokers.remove(&broker);
    }

    pub fn fence(&mut self, broker: BrokerId) {
        if let Some(known) = self.brokers.get_mut(&broker) {
            known.fenced = true;
        }
    }

    /// Records the end offset of the batch that began a controlled shutdown. Later calls are ignored.
    pub fn set_shutdown_offset(&mut self, broker: BrokerId, offset: i64) {
        if let Some(known) = self.brokers.get_mut(&broker)
            && !known.is_stopping()
        {
            known.shutdown_offset = offset;
        }
    }

    /// Brokers that are not stopping, and whether they are fenced.
    pub fn not_stopping(&self) -> impl Iterator<Item = (BrokerId, bool)> + '_ {
        let brokers = self
            .brokers
            .iter()
            .filter(|(_, known)| !known.is_stopping());
        brokers.map(|(id, known)| (*id, known.fenced))
    }

    /// The current and the next state of a broker after its heartbeat. `None` if the broker was never registered.
    pub fn next_state(
        &self,
        broker: BrokerId,
        heartbeat: Heartbeat,
    ) -> Option<(BrokerState, BrokerState)> {
        let known = self.brokers.get(&broker)?;
        Some(if known.is_stopping() {
            (
                BrokerState::ControlledShutdown,
                self.when_stopping(known, heartbeat),
            )
        } else if known.fenced {
            (BrokerState::Fenced, when_fenced(heartbeat))
        } else {
            (BrokerState::Unfenced, when_unfenced(heartbeat))
        })
    }

    /// A stopping broker may exit when it leads no partition, and all active brokers know the new leaders.
    fn when_stopping(&self, known: &KnownBroker, heartbeat: Heartbeat) -> BrokerState {
        let active = self
            .brokers
            .values()
            .filter(|h| !h.fenced && !h.is_stopping());
        // Without another active broker, there is none to wait for.
        let lowest = active.map(|h| h.metadata_offset).min().unwrap_or(i64::MAX);
        if !heartbeat.has_leaderships && known.shutdown_offset <= lowest {
            return BrokerState::ShutdownNow;
        }
        BrokerState::ControlledShutdown
    }
}

/// A broker is unfenced only after it has read its own registration, and thereby all changes from before its start.
fn when_fenced(heartbeat: Heartbeat) -> BrokerState {
    match heartbeat {
        Heartbeat {
            shut_down: true, ..
        } => BrokerState::ShutdownNow,
        Heartbeat { fence: true, .. } => BrokerState::Fenced,
        _ if heartbeat.metadata_offset >= heartbeat.registered_at => BrokerState::Unfenced,
        _ => BrokerState::Fenced,
    }
}

fn when_unfenced(heartbeat: Heartbeat) -> BrokerState {
    match (heartbeat.fence, heartbeat.shut_down) {
        (true, true) => BrokerState::ShutdownNow,
        (true, false) => BrokerState::Fenced,
        (false, true) if heartbeat.has_leaderships => BrokerState::ControlledShutdown,
        (false, true) => BrokerState::ShutdownNow,
        (false, false) => BrokerState::Unfenced,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const B1: BrokerId = BrokerId(1);
    const B2: BrokerId = BrokerId(2);

    fn heartbeats(brokers: &[i32]) -> Heartbeats {
        let timeout = Duration::from_secs(9);
        let mut heartbeats = Heartbeats::new(timeout, &Image::default(), Instant::ZERO);
        for id in brokers {
            heartbeats.register(BrokerId(*id), false);
            heartbeats.touch(BrokerId(*id), false, 100);
        }
        heartbeats
    }

    const LEAVE: Heartbeat = Heartbeat {
        fence: false,
        shut_down: true,
        metadata_offset: 100,
        registered_at: 5,
        has_leaderships: false,
    };

    #[test]
    fn a_stopping_broker_waits_until_the_others_know_the_new_leaders() {
        let mut heartbeats = heartbeats(&[1, 2]);
        heartbeats.set_shutdown_offset(B1, 120);
        heartbeats.set_shutdown_offset(B1, 500);
        let next = |h: &Heartbeats| h.next_state(B1, LEAVE).unwrap().1;
        assert_eq!(next(&heartbeats), BrokerState::ControlledShutdown);
        heartbeats.touch(B2, false, 120);
        assert_eq!(next(&heartbeats), BrokerState::ShutdownNow);
        heartbeats.remove(B2);
        assert_eq!(next(&heartbeats), BrokerState::ShutdownNow);
    }

    #[test]
    fn a_session_expires_once_and_only_after_its_timeout() {
        let mut heartbeats = heartbeats(&[1]);
        heartbeats.contact(B1, 7, Instant::from_millis(1000));
        let at = Instant::from_millis(10_000);
        let late = Instant::from_millis(10_001);
        assert!(heartbeats.has_session(B1, 7, at) && !heartbeats.has_session(B1, 8, at));
        assert_eq!(heartbeats.take_expired(at), None);
        assert_eq!(heartbeats.take_expired(late), Some((B1, 7)));
        assert_eq!(heartbeats.take_expired(late), None);
    }

    #[test]
    fn the_session_of_a_silent_broker_expires_when_its_process_has_exited() {
        let mut heartbeats = heartbeats(&[1, 2]);
        heartbeats.contact(B1, 7, Instant::from_millis(1000));
        heartbeats.contact(B2, 8, Instant::from_millis(3000));
        let early = Instant::from_millis(4000);
        let at = Instant::from_millis(4001);
        assert!(
            !heartbeats.presume_exited(B1, None, early)
                && heartbeats.silent(early).next().is_none()
        );
        assert!(heartbeats.silent(at).eq([B1]));
        assert!(
            heartbeats.presume_exited(B1, None, at) && !heartbeats.presume_exited(B2, None, at)
        );
        // A heartbeat before the fencing shows that the broker is alive.
        heartbeats.contact(B1, 7, at);
        assert_eq!(heartbeats.take_expired(at), None);
        let later = Instant::from_millis(8000);
        assert!(heartbeats.presume_exited(B1, None, later));
        assert!(!heartbeats.has_session(B1, 7, later));
        assert_eq!(heartbeats.take_expired(later), Some((B1, 7)));
        assert_eq!(heartbeats.take_expired(later), None);
    }

    #[test]
    fn a_disconnected_broker_expires_immediately_unless_it_heartbeats() {
        let mut heartbeats = heartbeats(&[1]);
        let lost = Instant::from_millis(1000);
        let after = Instant::from_millis(1001);
        heartbeats.contact(B1, 7, after);
        assert!(!heartbeats.presume_exited(B1, Some(lost), after));
        heartbeats.contact(B1, 7, lost);
        assert!(heartbeats.presume_exited(B1, Some(lost), after));
        assert_eq!(heartbeats.take_expired(after), Some((B1, 7)));
    }
}
