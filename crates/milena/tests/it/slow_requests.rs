//! Mixes slow and fast requests on real threads. The simulator has no scheduler, so it cannot detect a connection that
//! a thread stopped serving.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use milena_records::{Codec, Compression};

use crate::node::NodeDir;
use crate::wire::{RESPONSE_TIMEOUT, Wire, api_versions, batch};

const CLIENTS: usize = 6;
const ROUNDS_MAX: usize = 100;
/// On a slow machine, fewer rounds are run.
const DURATION_MAX: Duration = Duration::from_secs(20);
/// Long enough for the node to notice that the slow request has ended.
const PAUSE: Duration = Duration::from_millis(50);

/// Sends requests until the test ends. A missing response exits the loop, so that the count stops advancing.
fn send_requests(address: &str, responses: &AtomicU64, has_ended: &AtomicBool) {
    let mut wire = Wire::connect(address);
    while !has_ended.load(Ordering::Relaxed) && wire.try_call(&api_versions(), 3).is_some() {
        responses.fetch_add(1, Ordering::Relaxed);
    }
}

/// The watchdog: whether every client receives a further response. No slow request is sent meanwhile, since that could
/// free a connection again.
fn all_advance(responses: &[AtomicU64]) -> bool {
    let deadline = Instant::now() + RESPONSE_TIMEOUT;
    responses.iter().all(|count| {
        // The first response may already have been in flight.
        let expected = count.load(Ordering::Relaxed) + 2;
        while count.load(Ordering::Relaxed) < expected && Instant::now() < deadline {
            thread::sleep(Duration::from_millis(1));
        }
        count.load(Ordering::Relaxed) >= expected
    })
}

struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn every_connection_is_served_after_slow_requests() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    let mut writer = Wire::connect(&node.address);
    writer.create_topic("t", 1, &[]);
    // The node decompresses 100 MB to validate this batch.
    let zeros = vec![0; 500_000];
    let slow = batch(&[&zeros[..]; 200], 0, Codec::of(Compression::Gzip));
    let responses = [(); CLIENTS].map(|()| AtomicU64::new(0));
    let has_ended = AtomicBool::new(false);
    thread::scope(|scope| {
        let _stop = StopOnDrop(&has_ended);
        for count in &responses {
            scope.spawn(|| send_requests(&node.address, count, &has_ended));
        }
        let deadline = Instant::now() + DURATION_MAX;
        for round in (0..ROUNDS_MAX).take_while(|_| Instant::now() < deadline) {
            assert_eq!(writer.produce("t", slow.clone(), 1).error_code, 0);
            thread::sleep(PAUSE);
            assert!(
                all_advance(&responses),
                "a connection stalled in round {round}"
            );
        }
    });
}
