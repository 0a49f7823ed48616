//! Limits the number of connections without letting one client lock the others out: if the listener is full, a new
//! connection replaces an old one.

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::rc::{Rc, Weak};

use tokio::sync::Notify;
use tokio::time::Instant;

/// The open connections of a listener.
pub struct Slots {
    max: usize,
    open: RefCell<Vec<Weak<Slot>>>,
}

/// One connection. Dropping it frees the slot.
pub struct Slot {
    client: IpAddr,
    /// The number of requests in progress.
    requests: Cell<usize>,
    /// When the connection was accepted, or when a request last began or ended.
    last_active_at: Cell<Instant>,
    /// The bytes that have arrived since the last request ended.
    head_bytes: Cell<usize>,
    eviction: Notify,
}

/// Marks a connection as busy until it is dropped.
pub struct InProgress(Rc<Slot>);

impl Slots {
    pub fn new(max: usize) -> Slots {
        Slots {
            max,
            open: RefCell::default(),
        }
    }

    /// Admits a new connection.
    pub fn admit(&self, peer: IpAddr) -> Rc<Slot> {
        let slot = Rc::new(Slot {
            client: client_of(peer),
            requests: Cell::new(0),
            last_active_at: Cell::new(Instant::now()),
            head_bytes: Cell::new(0),
            eviction: Notify::new(),
        });
        self.insert(&slot);
        slot
    }

    /// If all slots are in use, the client with the most connections loses one: an idle one if there is any, and among
    /// those the oldest.
    pub fn insert(&self, slot: &Rc<Slot>) {
        let mut open: Vec<Rc<Slot>> = self.open.take().iter().filter_map(Weak::upgrade).collect();
        if open.len() >= self.max {
            let mut counts = BTreeMap::from([(slot.client, 1)]);
            for other in &open {
                *counts.entry(other.client).or_insert(0) += 1;
            }
            let victim = (0..open.len()).min_by_key(|&index| {
                let other = &open[index];
                let connections = Reverse(counts[&other.client]);
                (
                    connections,
                    other.requests.get() > 0,
                    other.last_active_at.get(),
                )
            });
            if let Some(index) = victim {
                open.remove(index).eviction.notify_one();
            }
        }
        open.push(slot.clone());
        self.open.replace(open.iter().map(Rc::downgrade).collect());
    }
}

impl Slot {
    /// Completes when the connection has to make room for another one.
    pub async fn evicted(&self) {
        self.eviction.notified().await;
    }

    pub fn head_bytes(&self) -> usize {
        self.head_bytes.get()
    }

    /// Bytes that arrive during a request are not counted, because they are its body.
    pub fn count_received(&self, bytes: usize) {
        if self.requests.get() == 0 {
            self.head_bytes.set(self.head_bytes.get() + bytes);
        }
    }

    pub fn begin_request(self: &Rc<Slot>) -> InProgress {
        self.head_bytes.set(0);
        self.requests.set(self.requests.get() + 1);
        self.last_active_at.set(Instant::now());
        InProgress(self.clone())
    }
}

impl Drop for InProgress {
    fn drop(&mut self) {
        self.0.requests.set(self.0.requests.get() - 1);
        self.0.last_active_at.set(Instant::now());
    }
}

/// One IPv6 host can usually use a whole /64 network.
fn client_of(peer: IpAddr) -> IpAddr {
    match peer {
        IpAddr::V4(_) => peer,
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_open(slots: &Slots, slot: &Rc<Slot>) -> bool {
        let slot = Rc::downgrade(slot);
        slots.open.borrow().iter().any(|open| open.ptr_eq(&slot))
    }

    #[test]
    fn a_client_with_many_connections_evicts_only_its_own() {
        let slots = Slots::new(3);
        let probe = slots.admit(IpAddr::from([192, 0, 2, 1]));
        let flood: Vec<InProgress> = (1..10)
            .map(|host| IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 0, host]))
            .map(|peer| slots.admit(peer).begin_request())
            .collect();
        assert!(is_open(&slots, &probe));
        let open = flood.iter().filter(|busy| is_open(&slots, &busy.0));
        assert_eq!(open.count(), 2);
    }

    #[test]
    fn a_closed_connection_frees_its_slot() {
        let slots = Slots::new(2);
        let peer = IpAddr::from([192, 0, 2, 1]);
        let first = slots.admit(peer);
        drop(slots.admit(peer));
        let _third = slots.admit(peer);
        assert!(is_open(&slots, &first));
    }
}
