//! Loads the partitions of a coordinator's internal topic, without keeping the coordinator from serving the others.
//!
//! The thread of the log directory reads a buffer of batches. The mailbox replays a part of it in each step, and posts
//! the rest to itself. The partitions of one directory take turns by buffer, so each directory has one in memory.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use milena_base::{Epoch, Now, Offset, TopicIdPartition};
use milena_coordinator::{Event, LoadedRecord, LogEnd, read_batches};
use milena_log::{LogReader, ReadError};
use milena_records::{BatchHeader, batches};
use tracing::{info, warn};

use crate::broker::Broker;
use crate::coordinators::diagnosis::Diagnosis;
use crate::coordinators::prefixes::is_truncated;
use crate::dir_index::DirIndex;
use crate::events::coordinators::{Deferred, LogEvent};
use crate::events::mailbox::Action;
use crate::events::reply::Outbox;
use crate::partitions::hosted::Hosted;
use crate::view::topics;

/// A step ends with the batch that reaches this many bytes or records, which take a few milliseconds.
const STEP_BYTES_MAX: usize = 256 * 1024;
const STEP_RECORDS_MAX: i64 = 4_000;

/// The loads of one coordinator.
pub(super) struct Loader {
    broker: Broker,
    topic: &'static str,
    /// A description of the topic's contents, for log messages.
    contents: &'static str,
    buffer_bytes: u32,
    /// In the order of their next turns.
    loads: VecDeque<Load>,
    last_load_id: u64,
}

struct Load {
    id: u64,
    shard: i32,
    epoch: Epoch,
    hosted: Arc<Hosted>,
    next_offset: Offset,
    /// The log end offset when the read of its last buffer began.
    read_end: Offset,
    records: usize,
    /// Whether its next buffer is being read or replayed.
    has_buffer: bool,
}

impl Loader {
    pub(super) fn new(
        broker: Broker,
        topic: &'static str,
        contents: &'static str,
        buffer_bytes: u32,
    ) -> Loader {
        Loader {
            broker,
            topic,
            contents,
            buffer_bytes,
            loads: VecDeque::new(),
            last_load_id: 0,
        }
    }

    /// Begins a load. `deliver` receives the event that completes it, if there is nothing to read.
    pub(super) fn start(
        &mut self,
        shard: i32,
        epoch: Epoch,
        mut deliver: impl FnMut(Event),
        out: &mut Outbox,
    ) {
        self.loads.retain(|load| load.shard != shard);
        match self.hosted(shard) {
            Some(hosted) => {
                self.last_load_id += 1;
                let load = Load {
                    id: self.last_load_id,
                    shard,
                    epoch,
                    next_offset: hosted.partition.reader().log_start(),
                    read_end: Offset::ZERO,
                    hosted,
                    records: 0,
                    has_buffer: false,
                };
                self.requeue_or_finish(load, deliver);
            }
            None => {
                let reason = "the partition is not hosted on this broker";
                deliver(self.failure(shard, epoch, reason.into()));
            }
        }
        self.start_reads(out);
    }

    fn hosted(&self, shard: i32) -> Option<Arc<Hosted>> {
        let topic_id = self.broker.view.topic_id(self.topic)?;
        self.broker
            .partitions
            .hosted(TopicIdPartition::new(topic_id, shard))
    }

    /// Ends a load that has failed, and looks for its remedy.
    pub(super) fn diagnose(&mut self, shard: i32, reason: String, out: &mut Outbox) {
        self.cancel(shard, out);
        if let Some(hosted) = self.hosted(shard)
            && hosted.partition.role().is_leader
        {
            let diagnosis = Diagnosis::begin(self.broker.clone(), hosted, reason);
            out.post(Action::Deferred(Box::new(diagnosis)));
        }
    }

    /// Ends the load of a partition that this broker no longer leads.
    pub(super) fn cancel(&mut self, shard: i32, out: &mut Outbox) {
        self.loads.retain(|load| load.shard != shard);
        self.start_reads(out);
    }

    /// Handles [`LogEvent::Load`]. `deliver` receives [`Event::Records`], and finally [`Event::Loaded`].
    pub(super) fn replay(
        &mut self,
        load_id: u64,
        batches: Result<Bytes, String>,
        mut deliver: impl FnMut(Event),
        out: &mut Outbox,
    ) {
        let index = self.loads.iter().position(|load| load.id == load_id);
        let Some(mut load) = index.and_then(|index| self.loads.remove(index)) else {
            return; // cancelled
        };
        match batches.and_then(|bytes| load.replay_part(self.topic, bytes, &mut deliver)) {
            Ok(Some(rest)) => {
                post_batches(self.topic, load.shard, load_id, Ok(rest), out);
                return self.loads.push_back(load);
            }
            Ok(None) => self.requeue_or_finish(load, deliver),
            Err(reason) => self.finish(&load, Err(reason), deliver),
        }
        self.start_reads(out);
    }

    fn requeue_or_finish(&mut self, mut load: Load, deliver: impl FnMut(Event)) {
        if load.next_offset < load.hosted.partition.reader().log_end() {
            load.has_buffer = false;
            return self.loads.push_back(load);
        }
        let end = load.high_watermark().map(|high_watermark| LogEnd {
            log_end: load.next_offset,
            high_watermark,
        });
        self.finish(&load, end, deliver);
    }

    fn finish(&self, load: &Load, result: Result<LogEnd, String>, mut deliver: impl FnMut(Event)) {
        let shard = load.shard;
        let epoch = load.epoch;
        let records = load.records;
        match result {
            // An election or a resignation follows.
            Err(_) if load.hosted.partition.role().leader_epoch > epoch => {}
            Err(reason) => deliver(self.failure(shard, epoch, reason)),
            Ok(_) => {
                load.hosted.load_failure.store(None);
                if records > 0 {
                    info!(partition = shard, records, "loaded {}", self.contents);
                }
                deliver(Event::Loaded {
                    shard,
                    epoch,
                    result,
                });
            }
        }
    }

    fn failure(&self, shard: i32, epoch: Epoch, reason: String) -> Event {
        warn!(
            partition = shard,
            "failed to load {} from a partition: {reason}", self.contents
        );
        let result = Err(reason);
        Event::Loaded {
            shard,
            epoch,
            result,
        }
    }

    /// Starts a read in each directory that has no buffer.
    fn start_reads(&mut self, out: &mut Outbox) {
        let with_buffer = self.loads.iter().filter(|load| load.has_buffer);
        let mut busy_dirs: Vec<DirIndex> = with_buffer.map(|load| load.hosted.dir()).collect();
        for load in self.loads.iter_mut().filter(|load| !load.has_buffer) {
            if busy_dirs.contains(&load.hosted.dir()) {
                continue;
            }
            busy_dirs.push(load.hosted.dir());
            load.has_buffer = true;
            load.read_end = load.hosted.partition.reader().log_end();
            out.post(Action::Deferred(Box::new(BufferRead {
                topic: self.topic,
                load_id: load.id,
                hosted: load.hosted.clone(),
                offset: load.next_offset,
                end: load.read_end,
                bytes_max: self.buffer_bytes,
            })));
        }
    }
}

impl Load {
    fn high_watermark(&self) -> Result<Offset, String> {
        let offset = self.hosted.partition.high_watermark_in(self.epoch);
        offset.ok_or_else(|| "this broker is not the leader of the partition".into())
    }

    /// The checksum does not cover the base offset. With a wrong one, the load would skip records.
    fn advance_past(&mut self, header: &BatchHeader) -> Result<(), String> {
        if !(self.next_offset..self.read_end).contains(&header.last_offset()) {
            return Err(format!(
                "the batch at offset {} has the base offset {}",
                self.next_offset,
                header.base_offset()
            ));
        }
        self.next_offset = header.next_offset();
        Ok(())
    }

    /// Replays the first batches. Returns the rest, if it contains a whole batch.
    fn replay_part(
        &mut self,
        topic: &str,
        mut bytes: Bytes,
        deliver: &mut impl FnMut(Event),
    ) -> Result<Option<Bytes>, String> {
        if bytes.is_empty() {
            self.next_offset = self.read_end;
            return Ok(None);
        }

        let start_offset = self.next_offset;
        let mut length = 0;
        let mut count = 0;
        let mut whole_batches = batches(bytes.clone()).map_while(Result::ok);
        while length < STEP_BYTES_MAX
            && count < STEP_RECORDS_MAX
            && let Some(batch) = whole_batches.next()
        {
            length += batch.bytes().len();
            count += i64::from(batch.header().count());
            self.advance_past(batch.header())?;
        }
        if self.next_offset == start_offset {
            return Err("a batch is truncated".into());
        }
        // The last part includes what follows its batches, so that a corrupt header is reported.
        let rest = whole_batches.next().map(|_| bytes.split_off(length));
        let on_records = |mut records: Vec<LoadedRecord>| {
            records.retain(|record| record.offset >= start_offset);
            self.records += records.len();
            deliver(Event::Records {
                shard: self.shard,
                epoch: self.epoch,
                records,
                high_watermark: self.high_watermark()?,
            });
            Ok(())
        };
        read_batches(bytes, |prefix| is_truncated(topic, prefix), on_records)?;
        Ok(rest)
    }
}

fn post_batches(
    topic: &str,
    shard: i32,
    load_id: u64,
    batches: Result<Bytes, String>,
    out: &mut Outbox,
) {
    let event = LogEvent::Load {
        shard,
        load_id,
        batches,
    };
    out.actions.extend(topics::coordinator_action(topic, event));
}

/// The read of a load's next buffer.
struct BufferRead {
    topic: &'static str,
    load_id: u64,
    hosted: Arc<Hosted>,
    offset: Offset,
    end: Offset,
    bytes_max: u32,
}

impl BufferRead {
    /// The result is empty if the remaining offsets are a gap.
    fn read(&self) -> Result<Bytes, String> {
        let reader = self.hosted.partition.reader();
        match self.read_from(&reader) {
            // The log has just moved to another directory. A failed load would not be repeated in this leader epoch.
            Err(_) if reader.is_discarded() => self.read_from(&self.hosted.partition.reader()),
            result => result,
        }
    }

    fn read_from(&self, reader: &LogReader) -> Result<Bytes, String> {
        let read = reader.read(self.offset, self.bytes_max, self.end, true);
        let slice = read.map_err(|error| match error {
            ReadError::Damaged(damage) => damage.to_string(),
            other => format!("{other:?}"),
        })?;

        let skipped_to = if slice.is_empty() {
            self.end
        } else {
            slice.segment_base
        };
        let is_incomplete = reader.has_incomplete_batch(self.offset..skipped_to);
        if is_incomplete.map_err(|error| error.to_string())? {
            return Err(format!("the batch at offset {} is incomplete", self.offset));
        }

        let bytes = slice.file.map_or(Ok(Vec::new()), |file| file.read());
        Ok(bytes.map_err(|error| error.to_string())?.into())
    }
}

impl fmt::Debug for BufferRead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "BufferRead of {} at {}",
            self.hosted.partition.name, self.offset
        )
    }
}

impl Deferred for BufferRead {
    fn dir(&self) -> Option<DirIndex> {
        Some(self.hosted.dir())
    }

    fn execute(self: Box<Self>, _: Now, out: &mut Outbox) {
        let shard = self.hosted.partition.id.partition;
        post_batches(self.topic, shard, self.load_id, self.read(), out);
    }
}
