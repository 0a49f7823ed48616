//! The table of open connections, which routes responses from other threads and tracks traffic.

pub mod admission;
pub mod connection_rates;
pub mod host_names;
pub mod memory;
pub mod retention;
pub mod send_queues;

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, RwLock, RwLockReadGuard, RwLockWriteGuard};

use milena_base::Instant;
use milena_broker::monitoring::{ConnectionStats, ListenerTraffic};
use milena_broker::requests::{ConnectionId, Reply, ReplyTo, Stripes};
use milena_metrics::SingleWriterCounter;

use crate::os::thread::has_low_priority;
use retention::RetentionSlots;

/// A thread sends its replies to this many connections itself. It leaves the others to their tasks, which run in parallel.
const DIRECT_SENDS_MAX: usize = 8;

/// One connection's traffic counters. Only the thread that holds its state updates them.
#[derive(Debug, Default)]
pub struct Traffic {
    pub bytes_in: SingleWriterCounter,
    pub bytes_out: SingleWriterCounter,
    pub requests: SingleWriterCounter,
    pub responses: SingleWriterCounter,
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

    /// This does not wait for a request that is being executed.
    fn stats(&self) -> ConnectionStats;

    /// Queues the reply to a request. If it returns true, the caller has to call [`OpenConnection::flush`].
    fn enqueue(&self, sequence: u64, reply: Reply) -> bool;

    /// Sends the queued replies if `may_send` is set and that needs no waiting. Otherwise it wakes the connection's task.
    fn flush(&self, may_send: bool);

    /// Whether the client is known to have closed its end, even if the task has not read up to there.
    fn has_client_closed(&self) -> bool;

    /// Has the connection's task check its timeouts. It then calls [`Connections::schedule_check`], or closes.
    fn start_check(&self);

    /// Ends the connection's task.
    fn close(&self);
}

struct TableEntry {
    connection: Arc<dyn OpenConnection>,
    /// When it has to check its timeouts. A timer of its own would take more than 100 bytes.
    next_check: Instant,
}

/// A `HashMap` is fine: nothing depends on its order, and this process generates the ids.
#[derive(Default)]
struct ConnectionTable {
    open: HashMap<ConnectionId, TableEntry>,
    /// No entry has an earlier check.
    earliest_check: Instant,
    /// The traffic of closed connections and the logins of all, by listener.
    closed_traffic: HashMap<usize, ListenerTraffic>,
}

impl ConnectionTable {
    fn remove(&mut self, id: ConnectionId) -> Option<Arc<dyn OpenConnection>> {
        let connection = self.open.remove(&id)?.connection;
        let totals = self.closed_traffic.entry(connection.listener());
        add_connection_traffic(totals.or_default(), connection.traffic());
        Some(connection)
    }

    fn take_due_checks(&mut self, now: Instant) -> Vec<Arc<dyn OpenConnection>> {
        let mut due = Vec::new();
        if now < self.earliest_check {
            return due;
        }
        self.earliest_check = Instant::NEVER;
        for entry in self.open.values_mut() {
            if entry.next_check <= now {
                entry.next_check = Instant::NEVER;
                due.push(entry.connection.clone());
            }
            self.earliest_check = self.earliest_check.min(entry.next_check);
        }
        due
    }
}

/// All open connections of the node.
#[derive(Default)]
pub struct Connections {
    /// Striped by connection, because every deferred response needs a lookup.
    tables: Stripes<RwLock<ConnectionTable>>,
    last_id: AtomicU64,
    pub retention_slots: RetentionSlots,
}

impl Connections {
    pub fn next_id(&self) -> ConnectionId {
        ConnectionId(1 + self.last_id.fetch_add(1, Ordering::Relaxed))
    }

    pub fn open(&self, id: ConnectionId, connection: Arc<dyn OpenConnection>, next_check: Instant) {
        let mut table = write_lock(self.tables.get(id.0));
        let entry = TableEntry {
            connection,
            next_check,
        };
        table.open.insert(id, entry);
        table.earliest_check = table.earliest_check.min(next_check);
    }

    pub fn schedule_check(&self, id: ConnectionId, at: Instant) {
        let mut table = write_lock(self.tables.get(id.0));
        if let Some(entry) = table.open.get_mut(&id) {
            entry.next_check = at;
            table.earliest_check = table.earliest_check.min(at);
        }
    }

    /// A table that is in use is left for the next call. Its reader may be a preempted thread of low priority, and
    /// waiting for that would block the polling thread and every later reader.
    pub fn start_due_checks(&self, now: Instant) {
        for mut table in self.tables.iter().flat_map(RwLock::try_write) {
            let due = table.take_due_checks(now);
            drop(table);
            due.iter().for_each(|connection| connection.start_check());
        }
    }

    /// Records a successful login, by SASL or by a TLS handshake alone.
    pub fn record_login(&self, listener: usize) {
        let mut table = write_lock(self.tables.get(0));
        table.closed_traffic.entry(listener).or_default().logins += 1;
    }

    /// Records a failed SASL login or TLS handshake.
    pub fn record_failed_login(&self, listener: usize) {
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
        let table = read_lock(self.tables.get(id.0));
        Some(table.open.get(&id)?.connection.clone())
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
            let open = table.open.iter().map(|(id, entry)| (id, &entry.connection));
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
            open.values().for_each(|entry| entry.connection.close());
        }
    }

    /// Replies to one connection share a write. Those to closed connections are dropped.
    pub fn send_replies(&self, replies: impl Iterator<Item = (ReplyTo, Reply)>) {
        let receivers = replies.filter_map(|(to, reply)| {
            let table = read_lock(self.tables.get(to.connection.0));
            let open = &table.open.get(&to.connection)?.connection;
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

    pub fn stats(&self) -> Vec<ConnectionStats> {
        let mut all = Vec::with_capacity(self.count());
        for table in self.tables.iter().map(read_lock) {
            all.extend(table.open.values().map(|entry| entry.connection.stats()));
        }
        all
    }

    /// The traffic of each listener, including closed connections.
    pub fn traffic(&self, listeners: usize) -> Vec<ListenerTraffic> {
        let mut by_listener = vec![ListenerTraffic::default(); listeners];
        for table in self.tables.iter().map(read_lock) {
            for (listener, closed) in &table.closed_traffic {
                add_totals(&mut by_listener[*listener], closed);
            }
            for open in table.open.values().map(|entry| &entry.connection) {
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
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;
    use std::time::Duration;

    use super::*;

    #[derive(Default)]
    struct TestConnection {
        traffic: Traffic,
        checks: SingleWriterCounter,
    }

    impl OpenConnection for TestConnection {
        fn listener(&self) -> usize {
            1
        }

        fn traffic(&self) -> &Traffic {
            &self.traffic
        }

        fn stats(&self) -> ConnectionStats {
            unreachable!("these tests list no connections")
        }

        fn enqueue(&self, _sequence: u64, _reply: Reply) -> bool {
            false
        }

        fn flush(&self, _may_send: bool) {}

        fn has_client_closed(&self) -> bool {
            false
        }

        fn start_check(&self) {
            self.checks.add(1);
        }

        fn close(&self) {}
    }

    #[test]
    fn each_scheduled_check_starts_once_when_it_is_due() {
        let connections = Connections::default();
        let counter = Arc::new(TestConnection::default());
        for id in 1..=1000 {
            connections.open(ConnectionId(id), counter.clone(), Instant(id));
        }
        let checks_until = |now| {
            connections.start_due_checks(Instant(now));
            counter.checks.get()
        };
        assert_eq!([0, 400, 400, 401].map(checks_until), [0, 400, 400, 401]);
        connections.close(ConnectionId(500));
        assert_eq!(checks_until(2000), 999);
        connections.schedule_check(ConnectionId(7), Instant(3000));
        connections.schedule_check(ConnectionId(500), Instant(3000));
        assert_eq!([2999, 3000].map(checks_until), [999, 1000]);
        connections.open(ConnectionId(1001), counter.clone(), Instant(4000));
        assert_eq!(checks_until(4000), 1001);
    }

    #[test]
    fn checks_do_not_wait_for_the_reader_of_a_table() {
        let connections = Connections::default();
        let counter = Arc::new(TestConnection::default());
        for id in [1, 2] {
            connections.open(ConnectionId(id), counter.clone(), Instant::ZERO);
        }
        let (sender, checks) = channel();
        std::thread::scope(|scope| {
            let _reader = read_lock(connections.tables.get(1));
            scope.spawn(|| {
                connections.start_due_checks(Instant::ZERO);
                sender.send(counter.checks.get()).unwrap();
            });
            assert_eq!(checks.recv_timeout(Duration::from_secs(20)), Ok(1));
        });
        connections.start_due_checks(Instant::ZERO);
        assert_eq!(counter.checks.get(), 2);
    }

    #[test]
    fn listener_traffic_includes_closed_connections() {
        let connections = Connections::default();
        let [first, second] = [10, 5].map(|bytes| {
            let id = connections.next_id();
            let connection = TestConnection::default();
            connection.traffic.bytes_in.add(bytes);
            connections.open(id, Arc::new(connection), Instant::NEVER);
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
