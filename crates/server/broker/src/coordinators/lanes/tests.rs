use bytes::Bytes;
use milena_base::Prng;
use milena_protocol::HeartbeatRequest;

use super::*;
use crate::events::mailbox::Action;
use crate::events::peers::{CallError, RawResponse};

const PEER: BrokerId = BrokerId(2);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct TestEntry {
    key: u64,
    group: u64,
    sequence: u64,
}

impl LaneEntry for TestEntry {
    type Key = u64;
    const REQUESTER: Requester = Requester::MARKERS;

    fn channel(lane: u16) -> PeerChannel {
        PeerChannel::Markers(lane)
    }

    fn key(&self) -> u64 {
        self.key
    }

    fn may_share_request(&self, other: &TestEntry) -> bool {
        self.group == other.group
    }

    fn request(_: &[TestEntry]) -> Box<dyn PeerRequest> {
        Box::new(HeartbeatRequest::default())
    }
}

struct Sender {
    lanes: Lanes<TestEntry>,
    in_flight: Vec<PeerCall>,
    now: Instant,
}

impl Sender {
    fn new() -> Sender {
        Sender {
            lanes: Lanes::new(Owner::SINGLE_OWNER, Duration::from_secs(30)),
            in_flight: Vec::new(),
            now: Instant::ZERO,
        }
    }

    fn submit(&mut self, broker: BrokerId, logs: u64, entry: TestEntry) {
        self.lanes.submit(Target { broker, logs }, entry, self.now);
        self.flush();
    }

    fn submit_key(&mut self, logs: u64, key: u64) {
        let entry = TestEntry {
            key,
            ..TestEntry::default()
        };
        self.submit(PEER, logs, entry);
    }

    fn flush(&mut self) {
        let mut out = Outbox::default();
        self.lanes.flush(self.now, &mut out);
        for action in out.actions {
            let Action::Call(call) = action else {
                panic!("{action:?}");
            };
            self.in_flight.push(*call);
        }
    }

    fn complete(&mut self, index: usize, error: Option<CallError>) -> Vec<TestEntry> {
        let result = error.map_or(Ok(RawResponse::new(0, Bytes::new())), Err);
        let response = self.in_flight.remove(index).complete(result);
        let (_, entries) = self.lanes.complete(&response, self.now).unwrap();
        self.flush();
        entries
    }

    fn completed_keys(&mut self, index: usize) -> Vec<u64> {
        self.complete(index, None)
            .iter()
            .map(|entry| entry.key)
            .collect()
    }
}

#[test]
fn what_gathers_during_a_request_is_sent_together() {
    let mut sender = Sender::new();
    (0..5).for_each(|key| sender.submit_key(0, key));
    assert_eq!(sender.in_flight.len(), 1);
    assert_eq!(sender.completed_keys(0), [0]);
    assert_eq!(sender.completed_keys(0), [1, 2, 3, 4]);
    assert_eq!(sender.lanes.entry_count(), 0);
}

#[test]
fn many_groups_do_not_wait_for_each_other_at_a_pipelining_broker() {
    let mut sender = Sender::new();
    sender.submit_key(0, 0);
    sender.complete(0, None);
    sender.lanes.set_pipelined(PEER, true);
    for key in 0..40 {
        let entry = TestEntry {
            key,
            group: key,
            sequence: 0,
        };
        sender.submit(PEER, 0, entry);
    }
    assert_eq!(sender.in_flight.len(), 40);
}

#[test]
fn a_slow_log_delays_no_other() {
    let mut sender = Sender::new();
    let slow_logs = ACTIVE_LANES_MAX as u64;
    (0..3 * slow_logs).for_each(|key| sender.submit_key(key % slow_logs, key));
    assert_eq!(sender.in_flight.len(), ACTIVE_LANES_MAX);
    sender.now += STALLED_AFTER;
    for key in 1000..1100 {
        sender.submit_key(key, key);
        let (healthy, slow) = sender.in_flight.split_last().unwrap();
        assert!(slow.iter().all(|call| call.channel != healthy.channel));
        assert_eq!(sender.completed_keys(ACTIVE_LANES_MAX), [key]);
    }
    assert_eq!(
        sender.lanes.stalled_entries(PEER, sender.now).count(),
        ACTIVE_LANES_MAX
    );
}

#[test]
fn a_failure_ends_everything_that_waits_behind_it() {
    let mut sender = Sender::new();
    for key in [1, 1, 2, 2] {
        sender.submit_key(0, key);
    }
    assert_eq!(sender.complete(0, Some(CallError::TimedOut)).len(), 4);
    assert!(sender.in_flight.is_empty() && sender.lanes.successors.is_empty());
}

#[test]
fn the_entries_of_a_key_are_in_flight_one_at_a_time_and_in_order() {
    for seed in 0..20 {
        let mut prng = Prng::new(seed);
        let mut sender = Sender::new();
        let mut submitted = [0; 50];
        let mut completed = [0; 50];
        for step in 0..3000 {
            let broker = BrokerId(prng.below(2) as i32);
            sender.lanes.set_pipelined(broker, prng.chance(1, 2));
            if step < 1000 && prng.chance(2, 3) {
                let key = prng.below(50);
                let entry = TestEntry {
                    key,
                    group: key % 3,
                    sequence: submitted[key as usize],
                };
                submitted[key as usize] += 1;
                sender.submit(broker, prng.below(2 + 5 * seed), entry);
            } else if !sender.in_flight.is_empty() {
                let index = prng.below(sender.in_flight.len() as u64) as usize;
                let error = prng.chance(1, 10).then_some(CallError::Unreachable);
                for entry in sender.complete(index, error) {
                    assert_eq!(entry.sequence, completed[entry.key as usize]);
                    completed[entry.key as usize] += 1;
                }
            }
            let lanes = sender.lanes.peers.values().flat_map(|peer| &peer.lanes);
            let mut entries = lanes
                .flat_map(|lane| &lane.in_flight)
                .flat_map(|sent| &sent.entries);
            let mut keys = BTreeSet::new();
            assert!(entries.all(|entry| keys.insert(entry.key)), "seed {seed}");
        }
        assert_eq!(submitted, completed, "seed {seed}");
    }
}

#[test]
fn an_abandoned_entry_goes_to_another_broker_and_ignores_its_late_response() {
    let mut sender = Sender::new();
    [0, 0, 1, 2]
        .into_iter()
        .for_each(|key| sender.submit_key(0, key));
    sender.now = sender.lanes.deadline();
    let abandoned = sender.lanes.abandon(sender.now, |_, entry| entry.key < 2);
    assert_eq!(Vec::from_iter(abandoned.iter().map(|it| it.key)), [0, 1, 0]);
    sender.submit(BrokerId(3), 0, abandoned[0]);
    assert!(sender.completed_keys(0).is_empty());
    assert_eq!(sender.in_flight[0].to, PeerAddress::Broker(BrokerId(3)));
    assert_eq!(sender.completed_keys(0), [0]);
    assert_eq!(sender.completed_keys(0), [2]);
    let due = sender.lanes.deadline();
    assert_eq!(sender.lanes.abandon(due, |_, _| true), []);
    assert_eq!(sender.lanes.deadline(), Instant::NEVER);
}
