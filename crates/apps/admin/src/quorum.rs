//! Requests that describe the metadata quorum and remove its voters (KIP-836, KIP-853).

use std::time::Duration;

use milena_base::{BrokerId, ErrorCode, Uuid};
use milena_client::{Client, Error, Target};
use milena_protocol::describe_quorum_request::{PartitionData, TopicData};
use milena_protocol::{DescribeQuorumRequest, DescribeQuorumResponse, RemoveRaftVoterRequest, Str};

use crate::controller;

pub(crate) fn describe_request() -> DescribeQuorumRequest {
    DescribeQuorumRequest {
        topics: vec![TopicData {
            topic_name: "__cluster_metadata".into(),
            partitions: vec![PartitionData::default()],
        }],
    }
}

/// Returns the leader's description of the quorum. An error of a partition fails the call. `name` is the operation in
/// the message of a timeout.
pub async fn describe(
    client: &mut Client,
    name: &'static str,
    timeout: Duration,
) -> Result<DescribeQuorumResponse, Error> {
    let request = describe_request();
    let attempt = async |client: &mut Client| {
        let response = client.call_once(Target::Controller, &request).await?;
        Error::check(response.error_code, response.error_message.as_deref())?;
        for partition in response.topics.iter().flat_map(|topic| &topic.partitions) {
            Error::check(partition.error_code, partition.error_message.as_deref())?;
        }
        Ok(response)
    };
    client.retry_within(name, timeout, attempt).await
}

/// Removes a voter. An unknown voter is an error, unless an attempt whose response was lost may have removed it.
pub async fn remove_voter(
    client: &mut Client,
    cluster_id: Option<&str>,
    voter_id: BrokerId,
    voter_directory_id: Uuid,
) -> Result<(), Error> {
    let request = RemoveRaftVoterRequest {
        cluster_id: cluster_id.map(Str::copy),
        voter_id: voter_id.0,
        voter_directory_id,
    };
    let already_applied = ErrorCode::VoterNotFound;
    controller::change(
        client,
        "removeRaftVoter",
        already_applied,
        &request,
        |response| Error::check(response.error_code, response.error_message.as_deref()),
    )
    .await
}
