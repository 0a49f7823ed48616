//! AllocateProducerIds: gives each broker a unique block of producer ids.
//!
//! Every idempotent producer needs an id that the cluster has never used. A metadata record for each would be slow, so
//! a broker reserves a block and assigns its ids by itself. Only the start of the next block is stored. The ids that a
//! broker has not used when it stops are never assigned.

use milena_base::{ApiError, BrokerId, ErrorCode};
use milena_protocol::{AllocateProducerIdsRequest, AllocateProducerIdsResponse, ProducerIdsRecord};

use crate::Controller;
use crate::decision::{Decision, RecordList};

const BLOCK_SIZE: i32 = 1000;

impl Controller {
    pub(crate) fn allocate_producer_ids(
        &self,
        request: &AllocateProducerIdsRequest,
    ) -> Result<Decision, ApiError> {
        self.check_broker_epoch(BrokerId(request.broker_id), request.broker_epoch)?;

        let first = self.state.image.next_producer_id.unwrap_or(0);
        let next_producer_id = first
            .checked_add(i64::from(BLOCK_SIZE))
            .ok_or_else(|| ApiError::from(ErrorCode::UnknownServerError))?;

        let record = ProducerIdsRecord {
            broker_id: request.broker_id,
            broker_epoch: request.broker_epoch,
            next_producer_id,
        };
        let mut records = RecordList::default();
        records.push(record, 0);

        let response = AllocateProducerIdsResponse {
            producer_id_start: first,
            producer_id_len: BLOCK_SIZE,
            ..AllocateProducerIdsResponse::default()
        };
        Ok(Decision::records(records).with_response(response))
    }
}
