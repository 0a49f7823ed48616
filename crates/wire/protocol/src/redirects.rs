//! Keeps a reader that does not follow preferred read replicas from taking a redirect for an empty response.
//!
//! A leader redirects a consumer without a rack only if it cannot read the offset, because its copy is damaged. Such a
//! response has neither an error nor records, so the reader would repeat its fetch at once, or assume a gap.

use std::any::Any;

use milena_base::ErrorCode;

use crate::{FetchResponse, Message};

/// Turns each redirect in a Fetch response into KAFKA_STORAGE_ERROR, which is retriable. Other messages stay unchanged.
pub fn fail_redirects(response: &mut impl Message) {
    let Some(response) = (response as &mut dyn Any).downcast_mut::<FetchResponse>() else {
        return;
    };
    let topics = response.responses.iter_mut();
    for data in topics.flat_map(|topic| &mut topic.partitions) {
        if data.preferred_read_replica >= 0 {
            data.error_code = ErrorCode::KafkaStorageError.code();
        }
    }
}
