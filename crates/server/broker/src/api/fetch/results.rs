//! Turns the outcome of a partition's read into its part of the response.

use std::sync::Arc;

use milena_base::{BrokerId, ErrorCode};
use milena_disk::FileSlice;
use milena_protocol::Records;
use milena_protocol::fetch_response::{AbortedTransaction, EpochEndOffset, PartitionData};
use milena_replica::{Offsets, ReadResult};

use super::ReadAttempt;
use crate::partitions::hosted::Hosted;
use crate::remote_reads::reads::RemoteRead;

impl ReadAttempt {
    /// Returns the preferred read replica without any records.
    pub(super) fn redirect_to_replica(
        &mut self,
        partition: i32,
        replica: BrokerId,
        offsets: Offsets,
    ) -> PartitionData {
        self.must_respond = true;
        PartitionData {
            partition_index: partition,
            high_watermark: offsets.high_watermark.0,
            last_stable_offset: offsets.last_stable.0,
            log_start_offset: offsets.log_start.0,
            records: Some(Records::default()),
            aborted_transactions: None,
            preferred_read_replica: replica.0,
            ..PartitionData::default()
        }
    }

    pub(super) fn add_remote_result(
        &mut self,
        partition: i32,
        result: ReadResult,
        read: RemoteRead,
        bytes_max: usize,
        hosted: Arc<Hosted>,
    ) -> PartitionData {
        let mut data = self.add_result(partition, result, hosted.clone());
        match read {
            RemoteRead::Records(batches) => {
                // More records follow, but no append would wake a fetch that waits for `min_bytes`.
                self.must_respond = true;
                self.attach_records(&mut data, batches.slice(), hosted.clone());
                self.remote_reads.push((hosted, batches));
            }
            RemoteRead::Pending => {
                self.waits_for_remote = true;
                self.pending_bytes += bytes_max;
            }
            RemoteRead::Skipped => {}
            RemoteRead::Failed(code) => {
                self.waits_for_remote = true;
                data = error_data(partition, code);
            }
        }
        data
    }

    pub(super) fn add_result(
        &mut self,
        partition: i32,
        result: ReadResult,
        hosted: Arc<Hosted>,
    ) -> PartitionData {
        let mut data = PartitionData {
            partition_index: partition,
            high_watermark: result.high_watermark.0,
            last_stable_offset: result.last_stable.0,
            log_start_offset: result.log_start.0,
            records: Some(Records::default()),
            aborted_transactions: result.aborted.map(|aborted| {
                let aborted = aborted.into_iter();
                aborted
                    .map(|(producer_id, first)| AbortedTransaction {
                        producer_id,
                        first_offset: first.0,
                    })
                    .collect()
            }),
            ..PartitionData::default()
        };

        if let Some(divergence) = result.divergence {
            self.must_respond = true;
            data.diverging_epoch = EpochEndOffset {
                epoch: divergence.epoch.0,
                end_offset: divergence.end_offset.0,
            };
        }
        if let Some(marker) = result.closing_marker {
            self.must_respond = true;
            data.records = Some(Records::Bytes(marker));
        }
        if let Some(mut slice) = result.slice {
            // A read ends with its segment, so waiting would only delay the records of the next one.
            self.must_respond |= result.has_later_segment;
            slice.dir = Some(hosted.dir().for_slice());
            self.attach_records(&mut data, slice, hosted);
        }
        data
    }

    fn attach_records(&mut self, data: &mut PartitionData, slice: FileSlice, hosted: Arc<Hosted>) {
        self.bytes += slice.length as usize;
        data.records = Some(Records::External {
            id: self.slices.len() as u64,
            length: slice.length,
        });
        self.slices.push(slice);
        self.slice_partitions.push(hosted);
    }
}

pub(super) fn error_data(partition: i32, code: ErrorCode) -> PartitionData {
    // Kafka returns an empty list for the errors that it finds before it looks at the log, and null for the others.
    let precedes_read = matches!(
        code,
        ErrorCode::UnknownTopicId
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::TopicAuthorizationFailed
    );
    PartitionData {
        aborted_transactions: precedes_read.then(Vec::new),
        partition_index: partition,
        error_code: code.code(),
        high_watermark: -1,
        records: Some(Records::default()),
        ..PartitionData::default()
    }
}
