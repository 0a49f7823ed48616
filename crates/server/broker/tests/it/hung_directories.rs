//! The mailboxes go on with the other log directories while the work in one of them hangs.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};

use milena_base::ErrorCode;
use milena_broker::mailbox::{Mailbox, Outbox};
use milena_broker::monitoring::DiskUse;
use milena_broker::peers::PeerChannel;
use milena_broker::storage::{DirIndex, DiskThreads, DiskWork, Hosted, IoWatchdog, Partitions};
use milena_disk::SimDisk;
use milena_protocol::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use milena_protocol::{AlterReplicaLogDirsRequest, DeleteTopicsRequest};

use crate::keys::{
    LONG_SESSION_CONFIG, OTHER_BROKER, create_topic_on, register_other_broker, set_config,
    timed_request,
};
use crate::shards::{TOPIC, produce};
use crate::test_node::TestNode;

pub const DIRS: [&str; 3] = ["/a", "/b", "/c"];
const NO_DIR: usize = usize::MAX;

/// Runs disk work at once, but holds the work that may change a log in one directory.
struct HangingThreads {
    partitions: Weak<Partitions>,
    hung_dir: AtomicUsize,
    held: Mutex<Vec<DiskWork>>,
}

impl DiskThreads for HangingThreads {
    fn run(&self, work: DiskWork) -> Option<Outbox> {
        let hung_dir = DirIndex(self.hung_dir.load(Ordering::Relaxed));
        let calls = self.partitions.upgrade().unwrap().dirs_of_running_calls();
        let calls = calls.iter().filter(|dirs| dirs.contains(&hung_dir));
        if calls.count() > self.held.lock().unwrap().len() {
            self.held.lock().unwrap().push(work);
            return None;
        }
        let mut out = Outbox::default();
        work(&mut out);
        Some(out)
    }
}

impl HangingThreads {
    fn hang(&self, dir: usize) {
        self.hung_dir.store(dir, Ordering::Relaxed);
    }

    /// Completes the overdue work, and returns its number.
    fn release(&self, node: &mut TestNode) -> usize {
        self.hang(NO_DIR);
        let (held, mut out) = (
            std::mem::take(&mut *self.held.lock().unwrap()),
            Outbox::default(),
        );
        let count = held.len();
        held.into_iter().for_each(|work| work(&mut out));
        node.run_outbox(out);
        count
    }
}

fn start(dirs: usize, extra: &str) -> (TestNode, Arc<HangingThreads>) {
    let disk = Arc::new(SimDisk::new(1));
    let node = TestNode::start_on(disk, Path::new(&DIRS[..dirs].join(",")), extra);
    let threads = Arc::new(HangingThreads {
        partitions: Arc::downgrade(&node.parts.broker.partitions),
        hung_dir: AtomicUsize::new(NO_DIR),
        held: Mutex::default(),
    });
    (node.parts.broker.partitions).set_disk_threads(threads.clone());
    (node, threads)
}

/// The open replicas of a topic, by partition.
fn replicas(node: &TestNode, topic: &str) -> Vec<Arc<Hosted>> {
    let all = node.parts.broker.partitions.all_open().into_iter();
    let all = all.map(|(_, hosted)| hosted);
    Vec::from_iter(all.filter(|hosted| hosted.partition.name.topic == topic))
}

/// The position in `DIRS` of each replica that leads.
fn leader_dirs(node: &TestNode, topic: &str) -> Vec<usize> {
    let leaders = replicas(node, topic).into_iter();
    let leaders = leaders.filter(|hosted| hosted.partition.role().is_leader);
    leaders.map(|hosted| hosted.dir().0).collect()
}

pub fn move_replica(node: &mut TestNode, index: i32, dir: usize) -> i16 {
    let request = AlterReplicaLogDirsRequest {
        dirs: vec![AlterReplicaLogDir {
            path: DIRS[dir].into(),
            topics: vec![AlterReplicaLogDirTopic {
                name: TOPIC.into(),
                partitions: vec![index],
            }],
        }],
    };
    timed_request(node, 2, &request).0.results[0].partitions[0].error_code
}

#[test]
fn topics_are_created_while_a_directory_hangs() {
    let (mut node, threads) = start(2, "");
    threads.hang(1);
    create_topic_on(&mut node, TOPIC, 4, &[1]);
    node.advance_ms(5000);
    create_topic_on(&mut node, "later", 2, &[1]);
    assert_eq!(leader_dirs(&node, TOPIC), [0, 0, 0]);
    assert_eq!(leader_dirs(&node, "later"), [0, 0]);
    assert_eq!(threads.release(&mut node), 1);
    node.advance_ms(1000);
    assert_eq!(leader_dirs(&node, TOPIC), [0, 1, 0, 0]);
    produce(&mut node, 1);
}

#[test]
fn the_latest_config_applies_after_an_overdue_one() {
    let (mut node, threads) = start(2, "");
    create_topic_on(&mut node, TOPIC, 2, &[1]);
    let retentions = |node: &TestNode| {
        let retention = |it: &Arc<Hosted>| {
            it.partition
                .with_log(|log| log.options().delete_retention_ms)
        };
        Vec::from_iter(replicas(node, TOPIC).iter().filter_map(retention))
    };
    threads.hang(0);
    for value in ["1000", "2000"] {
        let connection = node.connect();
        set_config(
            &mut node,
            connection,
            2,
            TOPIC,
            "delete.retention.ms",
            value.into(),
        );
    }
    assert_eq!(retentions(&node), [86_400_000, 2000]);
    assert_eq!(threads.release(&mut node), 1);
    node.advance_ms(1000);
    assert_eq!(retentions(&node), [2000, 2000]);
}

/// The controller relies on it as soon as a heartbeat has the offset of the change.
#[test]
fn a_raised_minimum_isr_applies_while_the_directory_hangs() {
    let (mut node, threads) = start(2, "");
    create_topic_on(&mut node, TOPIC, 2, &[1]);
    threads.hang(0);
    let connection = node.connect();
    let key = "min.insync.replicas";
    set_config(&mut node, connection, 2, TOPIC, key, "2".into());

    let replicas = replicas(&node, TOPIC);
    let minimums = Vec::from_iter(replicas.iter().map(|it| it.partition.min_insync()));
    assert_eq!(minimums, [2, 2]);
    assert_eq!(threads.release(&mut node), 1);
}

#[test]
fn a_late_removal_never_takes_the_files_of_a_recreated_topic() {
    let (mut node, threads) = start(2, "");
    create_topic_on(&mut node, TOPIC, 4, &[1]);
    (0..4).for_each(|index| produce(&mut node, index));
    threads.hang(1);
    let delete = DeleteTopicsRequest {
        topic_names: vec![TOPIC.into()],
        timeout_ms: 1000,
        ..Default::default()
    };
    assert_eq!(
        timed_request(&mut node, 5, &delete).0.responses[0].error_code,
        0
    );
    // The directory responds again, but the removal of its second replica has not been repeated yet.
    assert_eq!(threads.release(&mut node), 1);
    create_topic_on(&mut node, TOPIC, 4, &[1]);
    (0..4).for_each(|index| produce(&mut node, index));
    node.advance_ms(2000);
    assert_eq!(leader_dirs(&node, TOPIC), [0; 4]);
    let dirs = &node.parts.broker.partitions.dirs;
    let current = [DirIndex(0), DirIndex(1)].map(|dir| {
        let found = dirs.get(dir).log_dir.partitions().unwrap().into_iter();
        found
            .filter(|it| it.path.ends_with(it.partition.to_string()))
            .count()
    });
    assert_eq!(current, [4, 0]);
    let end_offsets = replicas(&node, TOPIC).into_iter();
    assert!(
        end_offsets
            .map(|it| it.partition.reader().log_end().0)
            .eq([20; 4])
    );
}

#[test]
fn a_move_completes_beside_one_that_hangs() {
    let (mut node, threads) = start(3, "");
    create_topic_on(&mut node, TOPIC, 3, &[1]);
    (0..3).for_each(|index| produce(&mut node, index));
    threads.hang(2);
    let timed_out = ErrorCode::RequestTimedOut.code();
    assert_eq!(move_replica(&mut node, 1, 2), timed_out);
    assert_eq!(move_replica(&mut node, 1, 0), timed_out);
    assert_eq!(move_replica(&mut node, 0, 1), 0);
    node.advance_ms(5000);
    assert_eq!(leader_dirs(&node, TOPIC), [1, 1, 2]);
    assert_eq!(threads.release(&mut node), 1);
    node.advance_ms(5000);
    assert_eq!(leader_dirs(&node, TOPIC), [1, 2, 2]);
}

#[test]
fn a_follower_is_fetched_by_the_thread_of_its_directory_also_after_a_move() {
    let (mut node, _) = start(2, LONG_SESSION_CONFIG);
    let uses = Vec::from_iter(node.parts.followers.shards.iter().map(Mailbox::disk_use));
    assert_eq!(uses, [DirIndex(0), DirIndex(1)].map(DiskUse::Directory));
    register_other_broker(&mut node, true);
    create_topic_on(&mut node, TOPIC, 1, &[OTHER_BROKER, 1]);
    for dir in [0, 1, 0] {
        assert_eq!(move_replica(&mut node, 0, dir), 0);
        node.advance_ms(5000);
        node.clear_results();
        node.advance_ms(3000);
        let channels = node.peer_calls.iter().map(|(_, call)| call.channel);
        let channels = channels.filter(|channel| matches!(channel, PeerChannel::Fetch(_)));
        assert_eq!(
            BTreeSet::from_iter(channels),
            [PeerChannel::Fetch(dir as u16)].into()
        );
    }
}

#[test]
fn a_cleaning_that_hangs_does_not_count_against_the_limit() {
    let keys = "log.cleaner.threads=1\nlog.cleaner.backoff.ms=1000\nlog.cleanup.policy=compact\nlog.roll.ms=1";
    let (mut node, _) = start(2, keys);
    create_topic_on(&mut node, TOPIC, 2, &[1]);
    for _ in 0..2 {
        (0..2).for_each(|index| produce(&mut node, index));
        node.advance_ms(2);
    }
    // The first directory's shard starts a cleaning, and never gets further.
    let (mut hung, mut now) = (node.parts.cleaner.shards.remove(0), node.now);
    let mut other = node.parts.cleaner.shards.remove(0);
    now.mono = hung.deadline();
    hung.tick(now, &mut Outbox::default());
    let partitions = node.parts.broker.partitions.clone();
    let mut watchdog = IoWatchdog::new(partitions.clone());
    let _io_guard = partitions.dirs.get(DirIndex(0)).health.begin_io();
    let mut is_cleaned_within = |millis| {
        for _ in 0..millis / 10 {
            now.mono += std::time::Duration::from_millis(10);
            watchdog.check(now, &mut Outbox::default());
            if other.deadline() <= now.mono {
                other.tick(now, &mut Outbox::default());
            }
        }
        let checkpoint = Path::new("/b/cleaner-offset-checkpoint");
        let text = milena_disk::read_all(&*partitions.dirs.disk, checkpoint, 1000).unwrap();
        text.is_some_and(|text| text.ends_with(b"t 1 20\n"))
    };
    assert!(!is_cleaned_within(1500));
    assert!(is_cleaned_within(3000));
}
