//! The open connections: where answers from other threads go, and what each has sent and received.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, RwLock};

use milena_base::Instant;
use milena_broker::{ConnectionId, ListenerTraffic, Reply, ReplyTo};
use milena_metrics::Tally;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::connection::Answer;

/// What one connection has sent and received. Its own task alone counts.
#[derive(Debug, Default)]
pub struct Traffic {
    pub bytes_in: Tally,
    pub bytes_out: Tally,
    pub requests: Tally,
    pub answers: Tally,
    pub logins: Tally,
    pub refused_logins: Tally,
    pub last_request: LastRequest,
}

/// When a request of a connection was last executed, or when it was opened.
#[derive(Debug, Default)]
pub struct LastRequest(AtomicU64);

impl LastRequest {
    pub fn set(&self, now: Instant) {
        self.0.store(now.0, Ordering::Relaxed);
    }

    pub fn get(&self) -> Instant {
        Instant(self.0.load(Ordering::Relaxed))
    }
}

struct Open {
    answers: UnboundedSender<Answer>,
    listener: usize,
    traffic: Arc<Traffic>,
}

/// A `HashMap` will do: nothing depends on its order, and this process makes the ids itself.
#[derive(Default)]
struct Table {
    open: HashMap<ConnectionId, Open>,
    /// By listener, what connections had that have ended.
    ended: HashMap<usize, ListenerTraffic>,
}

impl Table {
    fn end(&mut self, id: ConnectionId) {
        if let Some(ended) = self.open.remove(&id) {
            let before = self.ended.entry(ended.listener).or_default();
            add(before, &ended.traffic);
        }
    }
}

/// See the module's words.
#[derive(Default)]
pub struct Connections {
    table: RwLock<Table>,
    last: AtomicU64,
}

/// What a connection's task gets.
pub struct Opened {
    pub id: ConnectionId,
    /// Answers from other threads arrive here.
    pub answers: UnboundedReceiver<Answer>,
    pub traffic: Arc<Traffic>,
}

impl Connections {
    pub fn open(&self, listener: usize) -> Opened {
        let id = ConnectionId(1 + self.last.fetch_add(1, Ordering::Relaxed));
        let (sender, answers) = unbounded_channel();
        let traffic = Arc::new(Traffic::default());
        let open = Open {
            answers: sender,
            listener,
            traffic: traffic.clone(),
        };
        let mut table = self.table.write().expect("no panic while held");
        table.open.insert(id, open);
        Opened {
            id,
            answers,
            traffic,
        }
    }

    /// A TLS handshake has failed.
    pub fn refused(&self, listener: usize) {
        let mut table = self.table.write().expect("no panic while held");
        table.ended.entry(listener).or_default().refused_logins += 1;
    }

    /// Connections that nobody has ended yet.
    pub fn count(&self) -> usize {
        self.table.read().expect("no panic while held").open.len()
    }

    pub fn has(&self, id: ConnectionId) -> bool {
        let table = self.table.read().expect("no panic while held");
        table.open.contains_key(&id)
    }

    pub fn close(&self, id: ConnectionId) {
        self.table.write().expect("no panic while held").end(id);
    }

    /// Ends so many connections of these listeners, or all where there are fewer: those that were idle for the longest.
    pub fn close_idlest(&self, count: usize, listeners: impl Fn(usize) -> bool) -> usize {
        let mut table = self.table.write().expect("no panic while held");
        let open = table.open.iter();
        let open = open.filter(|(_, open)| listeners(open.listener));
        let mut open: Vec<_> = open
            .map(|(id, open)| (open.traffic.last_request.get(), *id))
            .collect();
        open.sort_unstable();
        open.truncate(count);
        open.iter().for_each(|(_, id)| table.end(*id));
        open.len()
    }

    /// Drops every connection's sender: their tasks end.
    pub fn close_all(&self) {
        let mut table = self.table.write().expect("no panic while held");
        table.open.clear();
    }

    pub fn answer(&self, replies: impl Iterator<Item = (ReplyTo, Reply)>) {
        let table = self.table.read().expect("no panic while held");
        for (to, reply) in replies {
            if let Some(open) = table.open.get(&to.connection) {
                // A closed receiver is a connection that ended meanwhile.
                let _ = open.answers.send((to.sequence, reply));
            }
        }
    }

    /// What each listener's connections have sent and received, with those that have ended.
    pub fn traffic(&self, listeners: usize) -> Vec<ListenerTraffic> {
        let table = self.table.read().expect("no panic while held");
        let ended = |listener| table.ended.get(&listener).copied().unwrap_or_default();
        let mut all: Vec<ListenerTraffic> = (0..listeners).map(ended).collect();
        for open in table.open.values() {
            let of_listener = &mut all[open.listener];
            add(of_listener, &open.traffic);
            of_listener.connections += 1;
        }
        all
    }
}

fn add(to: &mut ListenerTraffic, traffic: &Traffic) {
    to.opened += 1;
    to.bytes_in += traffic.bytes_in.get();
    to.bytes_out += traffic.bytes_out.get();
    to.requests += traffic.requests.get();
    to.answers += traffic.answers.get();
    to.logins += traffic.logins.get();
    to.refused_logins += traffic.refused_logins.get();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_keeps_what_ended_connections_had() {
        let connections = Connections::default();
        let (first, second) = (connections.open(1), connections.open(1));
        first.traffic.bytes_in.add(10);
        second.traffic.bytes_in.add(5);
        connections.close(first.id);
        let seen = connections.traffic(2);
        let wanted = ListenerTraffic {
            connections: 1,
            opened: 2,
            bytes_in: 15,
            ..ListenerTraffic::default()
        };
        assert_eq!(seen, [ListenerTraffic::default(), wanted]);
        assert!(connections.has(second.id) && !connections.has(first.id));
    }
}
