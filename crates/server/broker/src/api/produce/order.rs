//! Keeps a batch from overtaking one that arrived before this broker was the leader. See [`crate::view::misrouted`].

use milena_base::{ErrorCode, Uuid, reached};
use milena_protocol::Records;
use milena_protocol::produce_request::PartitionProduceData;
use milena_records::BatchHeader;

use super::{Outbox, PartitionOutcome, ProduceHandler};
use crate::partitions::permit::WritePermit;
use crate::view::misrouted::Destination;

impl ProduceHandler<'_> {
    /// Calls `produce_to_partition`, but rejects a batch that follows a *misrouted* one: a batch that failed because
    /// this broker did not lead or know the partition. The producer then retries both in order.
    pub(super) fn produce_in_order(
        &mut self,
        to: Destination<'_>,
        position: (usize, usize),
        topic: Result<(Uuid, WritePermit<'_>), ErrorCode>,
        data: PartitionProduceData,
        out: &mut Outbox,
    ) -> PartitionOutcome {
        let header = match &data.records {
            Some(Records::Bytes(bytes)) => BatchHeader::parse(bytes),
            _ => None,
        };
        let Some(header) = header else {
            return self.produce_to_partition(position, topic, data, out);
        };

        let topic = topic.and_then(|found| self.check_order(to, &header).map(|()| found));
        let outcome = self.produce_to_partition(position, topic, data, out);
        if matches!(&outcome, PartitionOutcome::Done(Err(error)) if is_misrouted(error.code)) {
            let misrouted = &self.broker.misrouted_batches;
            misrouted.insert(to, &header, self.now.mono);
        }
        outcome
    }

    fn check_order(&self, to: Destination<'_>, header: &BatchHeader) -> Result<(), ErrorCode> {
        let misrouted = &self.broker.misrouted_batches;
        if !misrouted.take_predecessor(to, header, self.now.mono) {
            return Ok(());
        }
        reached("a batch follows one that came before the broker was the leader");
        Err(ErrorCode::NotLeaderOrFollower)
    }
}

fn is_misrouted(code: ErrorCode) -> bool {
    use ErrorCode::{NotLeaderOrFollower, UnknownTopicId, UnknownTopicOrPartition};
    matches!(
        code,
        NotLeaderOrFollower | UnknownTopicId | UnknownTopicOrPartition
    )
}
