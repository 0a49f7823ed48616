//! The table of open connections, which routes responses from other threads and tracks traffic.

pub mod admission;
pub mod connection_rates;
pub mod host_names;
pub mod memory;
pub mod receive_buffers;

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, RwLock, RwLockReadGuard, RwLockWriteGuard};

use milena_base::Instant;
use milena_broker::monitoring::ListenerTraffic;
use milena_broker::requests::{ConnectionId, Reply, ReplyTo, Stripes};
use milena_metrics::SingleWriterCounter;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// A reply and the sequence number of its request, sent to the connection's task. It is boxed because every
/// connection's channel allocates 32 slots in advance.
pub type SequencedReply = Box<(u64, Reply)>;

/// One connection's traffic counters. Only its own task updates them.
#[derive(Debug, Default)]
pub struct Traffic {
    pub bytes_in: SingleWriterCounter,
    pub bytes_out: SingleWriterCounter,
    pub requests: SingleWriterCounter,
    pub responses: SingleWriterCounter,
    pub logins: SingleWriterCounter,
    pub failed_logins: SingleWriterCounter,
    pub last_request: LastRequestTime,
}

/// When a request of a connection was last executed, or when it was opened.
#[derive(Debug, Default)]
pub struct LastRequestTime(AtomicU64);

impl LastRequestTime {
    pub fn set(&self, now: Instant) {
        self.0.store(now.0, Ordering::Relaxed);
    }

    pub fn get(&self) -> Instant {
        Instant(self.0.load(Ordering::Relaxed))
    }
}

struct OpenConnection {
    replies: UnboundedSender<SequencedReply>,
    listener: usize,
    traffic: Arc<Traffic>,
}

/// A `HashMap` is fine: nothing depends on its order, and this process generates the ids.
#[derive(Default)]
struct ConnectionTable {
    open: HashMap<ConnectionId, OpenConnection>,
    /// The traffic of closed connections, by listener.
    closed_traffic: HashMap<usize, ListenerTraffic>,
}

impl ConnectionTable {
    fn close(&mut self, id: ConnectionId) {
        if let Some(connection) = self.open.remove(&id) {
            let totals = self.closed_traffic.entry(connection.listener).or_default();
            add_connection_traffic(totals, &connection.traffic);
        }
    }
}

/// All open connections of the node.
#[derive(Default)]
pub struct Connections {
    /// Striped by connection, because every deferred response needs a lookup.
    tables: Stripes<RwLock<ConnectionTable>>,
    last_id: AtomicU64,
}

/// The handles for a new connection's task.
pub struct ConnectionHandles {
    pub id: ConnectionId,
    /// Responses from other threads arrive here.
    pub replies: UnboundedReceiver<SequencedReply>,
    pub traffic: Arc<Traffic>,
}

impl Connections {
    pub fn open(&self, listener: usize) -> ConnectionHandles {
        let id = ConnectionId(1 + self.last_id.fetch_add(1, Ordering::Relaxed));
        let (sender, replies) = unbounded_channel();
        let traffic = Arc::new(Traffic::default());
        let open = OpenConnection {
            replies: sender,
            listener,
            traffic: traffic.clone(),
        };
        write_lock(self.tables.get(id.0)).open.insert(id, open);
        ConnectionHandles {
            id,
            replies,
            traffic,
        }
    }

    /// Records a failed TLS handshake.
    pub fn record_failed_handshake(&self, listener: usize) {
        let mut table = write_lock(self.tables.get(0));
        table
            .closed_traffic
            .entry(listener)
            .or_default()
            .failed_logins += 1;
    }

    /// The number of connections that have not been asked to close.
    pub fn count(&self) -> usize {
        self.tables
            .iter()
            .map(|table| read_lock(table).open.len())
            .sum()
    }

    pub fn contains(&self, id: ConnectionId) -> bool {
        read_lock(self.tables.get(id.0)).open.contains_key(&id)
    }

    pub fn close(&self, id: ConnectionId) {
        write_lock(self.tables.get(id.0)).close(id);
    }

    /// Closes up to `count` connections of these listeners, longest idle first.
    pub fn close_longest_idle(
        &self,
        count: usize,
        is_eligible_listener: impl Fn(usize) -> bool,
    ) -> usize {
        let mut longest_idle = Vec::new();
        for table in self.tables.iter().map(read_lock) {
            let open = table.open.iter();
            let open = open.filter(|(_, open)| is_eligible_listener(open.listener));
            longest_idle.extend(open.map(|(id, open)| (open.traffic.last_request.get(), *id)));
        }
        longest_idle.sort_unstable();
        longest_idle.truncate(count);
        longest_idle.iter().for_each(|(_, id)| self.close(*id));
        longest_idle.len()
    }

    /// Drops every connection's sender, which ends its task.
    pub fn close_all(&self) {
        for table in self.tables.iter() {
            write_lock(table).open.clear();
        }
    }

    pub fn send_replies(&self, replies: impl Iterator<Item = (ReplyTo, Reply)>) {
        for (reply_to, reply) in replies {
            let table = read_lock(self.tables.get(reply_to.connection.0));
            if let Some(open) = table.open.get(&reply_to.connection) {
                // The receiver is gone if the connection has closed meanwhile.
                let _ = open.replies.send(Box::new((reply_to.sequence, reply)));
            }
        }
    }

    /// The traffic of each listener, including closed connections.
    pub fn traffic(&self, listeners: usize) -> Vec<ListenerTraffic> {
        let mut by_listener = vec![ListenerTraffic::default(); listeners];
        for table in self.tables.iter().map(read_lock) {
            for (listener, closed) in &table.closed_traffic {
                add_totals(&mut by_listener[*listener], closed);
            }
            for open in table.open.values() {
                let totals = &mut by_listener[open.listener];
                add_connection_traffic(totals, &open.traffic);
                totals.connections += 1;
            }
        }
        by_listener
    }
}

fn read_lock(table: &RwLock<ConnectionTable>) -> RwLockReadGuard<'_, ConnectionTable> {
    table.read().expect("no panic while held")
}

fn write_lock(table: &RwLock<ConnectionTable>) -> RwLockWriteGuard<'_, ConnectionTable> {
    table.write().expect("no panic while held")
}

fn add_totals(totals: &mut ListenerTraffic, closed: &ListenerTraffic) {
    totals.connections_opened += closed.connections_opened;
    totals.bytes_in += closed.bytes_in;
    totals.bytes_out += closed.bytes_out;
    totals.requests += closed.requests;
    totals.responses += closed.responses;
    totals.logins += closed.logins;
    totals.failed_logins += closed.failed_logins;
}

fn add_connection_traffic(totals: &mut ListenerTraffic, traffic: &Traffic) {
    totals.connections_opened += 1;
    totals.bytes_in += traffic.bytes_in.get();
    totals.bytes_out += traffic.bytes_out.get();
    totals.requests += traffic.requests.get();
    totals.responses += traffic.responses.get();
    totals.logins += traffic.logins.get();
    totals.failed_logins += traffic.failed_logins.get();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listener_traffic_includes_closed_connections() {
        let connections = Connections::default();
        let (first, second) = (connections.open(1), connections.open(1));
        first.traffic.bytes_in.add(10);
        second.traffic.bytes_in.add(5);
        connections.close(first.id);
        let actual = connections.traffic(2);
        let expected = ListenerTraffic {
            connections: 1,
            connections_opened: 2,
            bytes_in: 15,
            ..ListenerTraffic::default()
        };
        assert_eq!(actual, [ListenerTraffic::default(), expected]);
        assert!(connections.contains(second.id) && !connections.contains(first.id));
    }
}
