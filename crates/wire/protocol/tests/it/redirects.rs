//! Responses for readers that follow no redirects.

use milena_base::ErrorCode;
use milena_protocol::fetch_response::{FetchableTopicResponse, PartitionData};
use milena_protocol::{FetchResponse, fail_redirects};

#[test]
fn only_a_redirected_partition_fails() {
    let partitions = [-1, 0].map(|preferred_read_replica| PartitionData {
        preferred_read_replica,
        ..PartitionData::default()
    });
    let mut response = FetchResponse {
        responses: vec![FetchableTopicResponse {
            partitions: partitions.into(),
            ..FetchableTopicResponse::default()
        }],
        ..FetchResponse::default()
    };
    fail_redirects(&mut response);
    let codes = response.responses[0].partitions.iter();
    let codes = Vec::from_iter(codes.map(|data| data.error_code));
    assert_eq!(codes, [0, ErrorCode::KafkaStorageError.code()]);
}
