//! DeleteRecords under each `cleanup.policy`.

use milena_base::{ErrorCode, Now, Offset};
use milena_log::LogOptions;
use milena_replica::AppendFailure;

use crate::durable::assignment;
use crate::machine::partition;

#[test]
fn only_a_topic_that_is_merely_compacted_rejects_the_deletion_of_records() {
    for (compact, delete, is_rejected) in [
        (true, false, true),
        (true, true, false),
        (false, false, false),
    ] {
        let mut options = LogOptions::default();
        options.cleanup.compact = compact;
        options.cleanup.delete = delete;
        let partition = partition(options);
        partition.lead(&assignment(1, 0), Now::from_millis(0, 0));
        match partition.delete_records(Offset(0)) {
            Err(AppendFailure::Rejected(ErrorCode::PolicyViolation, _)) => assert!(is_rejected),
            other => assert!(other.is_ok() && !is_rejected, "{other:?}"),
        }
    }
}
