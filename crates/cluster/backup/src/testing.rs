//! A simulated bucket for this crate's tests, with helpers that fill it without running a broker. Times are
//! milliseconds, and the simulated clock starts at [`NOW`].

use std::sync::Arc;

use milena_base::{BrokerId, Epoch, Now, Offset, Timestamp, TopicIdPartition, Uuid};
use milena_tiered::store::{SimRuntime, SimStore};
use milena_tiered::{RemoteStorage, StorageSettings};

use crate::blobs::{Position, write_positions};
use crate::layout::{Layout, Part, Piece};

pub const HOUR: i64 = 3_600_000;
pub const INTERVAL: i64 = 300_000;
pub const NOW: i64 = 100_000 * HOUR;
pub const PARTITION: TopicIdPartition = TopicIdPartition {
    topic_id: Uuid::ONE,
    partition: 0,
};

/// A piece with the offsets `from..to`, written at `time`. `chain` is the leader epoch and the start time of its chain,
/// so the piece is the first of that chain if the two times are equal.
pub fn piece(chain: (i32, i64), from: i64, to: i64, time: i64) -> Piece {
    Piece {
        chain: (Epoch(chain.0), Timestamp(chain.1)),
        from: Offset(from),
        to: Offset(to),
        last_epoch: Epoch(chain.0),
        time: Timestamp(time),
        key_time: Timestamp(time),
        stored_bytes: 1,
        stream: None,
    }
}

pub struct Bucket {
    pub runtime: Arc<SimRuntime>,
    pub store: SimStore,
    pub storage: RemoteStorage,
    /// Generation 1 of the cluster `c`.
    pub layout: Layout,
}

impl Bucket {
    pub fn new() -> Bucket {
        let runtime = SimRuntime::new(1, Now::from_millis(0, NOW));
        let store = SimStore::new(1, runtime.clone());
        let storage = RemoteStorage::new(
            Arc::new(store.clone()),
            runtime.clone(),
            StorageSettings::default(),
        );
        storage.gate().open_for_command();
        let layout = Layout::new(&storage, "c", "0000000000000001");
        Bucket {
            runtime,
            store,
            storage,
            layout,
        }
    }

    pub fn add_key(&self, key: &str) {
        self.store.set_object(key, Some("\n".into()));
    }

    fn key_of_part(&self, broker: i32, time: i64) -> String {
        self.layout.positions(Part {
            broker: BrokerId(broker),
            time: Timestamp(time),
            is_complete: true,
        })
    }

    /// Adds a complete part in which [`PARTITION`] ends at `end`, and its writer's claim.
    pub fn add_part(&self, broker: i32, time: i64, end: i64) {
        self.add_key(&format!(
            "{}{broker}.1.{}",
            self.layout.writers_dir(),
            Uuid::ONE
        ));
        let position = Position {
            log_start: Offset::ZERO,
            high_watermark: Offset(end),
        };
        let positions = [(PARTITION, position)].into();
        let key = self.key_of_part(broker, time);
        let write = write_positions(&self.storage, &key, Timestamp(time), &positions);
        self.runtime.run(write).unwrap();
    }

    /// Adds the parts of the day up to `last`. Only the newest three can be read.
    pub fn add_day(&self, broker: i32, last: i64, end: i64) {
        for number in 0..3 {
            self.add_part(broker, last - number * INTERVAL, end);
        }
        for number in 3..288 {
            self.add_key(&self.key_of_part(broker, last - number * INTERVAL));
        }
    }
}
