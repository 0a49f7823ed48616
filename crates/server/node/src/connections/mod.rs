//! The table of open connections, which routes responses from other threads and tracks traffic.

pub mod admission;
pub mod connection_rates;
pub mod host_names;
pub mod memory;
pub mod receive_buffers;
pub mod send_queues;

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, RwLock, RwLockReadGuard, RwLockWriteGuard};

use milena_base::Instant;
use milena_broker::monitoring::ListenerTraffic;
use milena_broker::requests::{ConnectionId, Reply, ReplyTo, Stripes};
use milena_metrics::SingleWriterCounter;

use crate::os::thread::has_low_priority;

/// A thread sends its replies to this many connections itself. It leaves the others to their tasks, which run in parallel.
const DIRECT_SENDS_MAX: usize = 8;

/// One connection's traffic counters. Only the thread that holds its state updates them.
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

/// What other threads can do with a connection.
pub trait OpenConnection: Send + Sync {
    fn listener(&self) -> usize;

    fn traffic(&self) -> &Traffic;

    /// Queues the reply to a request. If it returns true, the caller has to call [`OpenConnection::flush`].
    fn enqueue(&self, sequence: u64, reply: Reply) -> bool;

    /// Sends the queued replies if `may_send` is set and that needs no waiting. Otherwise it wakes the connection's task.
    fn flush(&self, may_send: bool);

    /// Whether the client is known to have closed its end, even if the task has not read up to there.
    fn has_client_closed(&self) -> bool;

    /// Ends the connection's task.
    fn close(&self);
}

/// A `HashMap` is fine: nothing depends on its order, and this process generates the ids.
#[derive(Default)]
struct ConnectionTable {
    open: HashMap<ConnectionId, Arc<dyn OpenConnection>>,
    /// The traffic of closed connections, by listener.
    closed_traffic: HashMap<usize, ListenerTraffic>,
}

impl ConnectionTable {
    fn remove(&mut self, id: ConnectionId) -> Option<Arc<dyn OpenConnection>> {
        let connection = self.open.remove(&id)?;
        let totals = self.closed_traffic.entry(connection.listener());
        add_connection_traffic(totals.or_default(), connection.traffic());
        Some(connection)
    }
}

/// All open connections of the node.
#[derive(Default)]
pub struct Connections {
    /// Striped by connection, because every deferred response needs a lookup.
    tables: Stripes<RwLock<ConnectionTable>>,
    last_id: AtomicU64,
}

impl Connections {
    pub fn next_id(&self) -> ConnectionId {
        ConnectionId(1 + self.last_id.fetch_add(1, Ordering::Relaxed))
    }

    pub fn open(&self, id: ConnectionId, connection: Arc<dyn OpenConnection>) {
        let mut table = write_lock(self.tables.get(id.0));
        table.open.insert(id, connection);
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

    pub fn get(&self, id: ConnectionId) -> Option<Arc<dyn OpenConnection>> {
        read_lock(self.tables.get(id.0)).open.get(&id).cloned()
    }

    pub fn contains(&self, id: ConnectionId) -> bool {
        read_lock(self.tables.get(id.0)).open.contains_key(&id)
    }

    pub fn close(&self, id: ConnectionId) {
        let removed = write_lock(self.tables.get(id.0)).remove(id);
        removed.iter().for_each(|connection| connection.close());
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
            let open = open.filter(|(_, open)| is_eligible_listener(open.listener()));
            longest_idle.extend(open.map(|(id, open)| (open.traffic().last_request.get(), *id)));
        }
        longest_idle.sort_unstable();
        longest_idle.truncate(count);
        longest_idle.iter().for_each(|(_, id)| self.close(*id));
        longest_idle.len()
    }

    /// Ends the task of every connection.
    pub fn close_all(&self) {
        for table in self.tables.iter() {
            let open = std::mem::take(&mut write_lock(table).open);
            open.values().for_each(|connection| connection.close());
        }
    }

    /// Replies to one connection share a write. Those to closed connections are dropped.
    pub fn send_replies(&self, replies: impl Iterator<Item = (ReplyTo, Reply)>) {
        let receivers = replies.filter_map(|(to, reply)| {
            let table = read_lock(self.tables.get(to.connection.0));
            let open = table.open.get(&to.connection)?;
            open.enqueue(to.sequence, reply).then(|| open.clone())
        });
        let receivers: Vec<_> = receivers.collect();
        // A connection's task would have to wait while a thread of low priority that sends for it is preempted.
        let direct_sends = if has_low_priority() {
            0
        } else {
            DIRECT_SENDS_MAX
        };
        let (direct, others) = receivers.split_at(direct_sends.min(receivers.len()));
        others.iter().for_each(|open| open.flush(false));
        direct.iter().for_each(|open| open.flush(true));
    }

    /// The traffic of each listener, including closed connections.
    pub fn traffic(&self, listeners: usize) -> Vec<ListenerTraffic> {
        let mut by_listener = vec![ListenerTraffic::default(); listeners];
        for table in self.tables.iter().map(read_lock) {
            for (listener, closed) in &table.closed_traffic {
                add_totals(&mut by_listener[*listener], closed);
            }
            for open in table.open.values() {
                let totals = &mut by_listener[open.listener()];
                add_connection_traffic(totals, open.traffic());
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

    #[derive(Default)]
    struct TestConnection(Traffic);

    impl OpenConnection for TestConnection {
        fn listener(&self) -> usize {
            1
        }

        fn traffic(&self) -> &Traffic {
            &self.0
        }

        fn enqueue(&self, _sequence: u64, _reply: Reply) -> bool {
            false
        }

        fn flush(&self, _may_send: bool) {}

        fn has_client_closed(&self) -> bool {
            false
        }

        fn close(&self) {}
    }

    #[test]
    fn listener_traffic_includes_closed_connections() {
        let connections = Connections::default();
        let [first, second] = [10, 5].map(|bytes| {
            let id = connections.next_id();
            let connection = TestConnection::default();
            connection.0.bytes_in.add(bytes);
            connections.open(id, Arc::new(connection));
            id
        });
        connections.close(first);
        let actual = connections.traffic(2);
        let expected = ListenerTraffic {
            connections: 1,
            connections_opened: 2,
            bytes_in: 15,
            ..ListenerTraffic::default()
        };
        assert_eq!(actual, [ListenerTraffic::default(), expected]);
        assert!(connections.contains(second) && !connections.contains(first));
    }
}
