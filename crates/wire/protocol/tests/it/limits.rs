//! The memory limit of a decoded request.

use std::assert_matches;

use milena_protocol::fetch_request::FetchTopic;
use milena_protocol::{DecodeError, DescribeGroupsRequest, FetchRequest, Message};

fn decode_fetch(topics: usize, partitions: usize) -> Result<(), DecodeError> {
    let topic = FetchTopic {
        partitions: vec![Default::default(); partitions],
        ..Default::default()
    };
    let request = FetchRequest {
        topics: vec![topic; topics],
        ..Default::default()
    };
    FetchRequest::from_bytes(request.to_bytes(4).unwrap(), 4).map(drop)
}

#[test]
fn the_limit_applies_to_all_arrays_together() {
    assert_eq!(decode_fetch(5_000, 100), Ok(()));
    assert_eq!(decode_fetch(200_000, 1), Ok(()));
    assert_matches!(decode_fetch(7_000, 100), Err(DecodeError::TooLarge { .. }));
}

#[test]
fn only_repaired_strings_count() {
    let decode = |count: usize, byte: u8| {
        let string = [&i16::MAX.to_be_bytes()[..], &vec![byte; i16::MAX as usize]].concat();
        let body = [&(count as i32).to_be_bytes()[..], &string.repeat(count)].concat();
        DescribeGroupsRequest::from_bytes(body.into(), 0).map(drop)
    };
    assert_eq!(decode(1100, b'a'), Ok(()));
    assert_matches!(decode(350, 0xff), Err(DecodeError::TooLarge { .. }));
}
