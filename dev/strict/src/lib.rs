//! Finds the responses that stop Java's consumer, producer or replica fetcher, or librdkafka. The raw client of the
//! tests and the simulator's clients pass every Fetch and Produce response through [`SentRequest::check`], so that they
//! tolerate nothing that those clients reject.
#![forbid(unsafe_code)]

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use milena_base::{ErrorCode, Uuid};
use milena_connection::{PeerRequest, call};
use milena_protocol::fetch_response::PartitionData;
use milena_protocol::{
    ApiKey, FetchRequest, FetchResponse, Message, ProduceRequest, ProduceResponse, Reader, Records,
    Str,
};
use milena_records::batches;

/// The errors of a partition that Java's consumer retries or reports by their name. Any other is an
/// `IllegalStateException`.
const CONSUMER_ERRORS: [ErrorCode; 15] = [
    ErrorCode::None,
    ErrorCode::NotLeaderOrFollower,
    ErrorCode::ReplicaNotAvailable,
    ErrorCode::KafkaStorageError,
    ErrorCode::FencedLeaderEpoch,
    ErrorCode::UnknownLeaderEpoch,
    ErrorCode::OffsetNotAvailable,
    ErrorCode::UnknownTopicOrPartition,
    ErrorCode::UnknownTopicId,
    ErrorCode::InconsistentTopicId,
    ErrorCode::OffsetOutOfRange,
    ErrorCode::TopicAuthorizationFailed,
    ErrorCode::UnknownServerError,
    ErrorCode::CorruptMessage,
    // Only for versions that Java's consumer no longer sends.
    ErrorCode::UnsupportedCompressionType,
];

/// A topic's name and id, of which a version has only one, and a partition.
type Partition = (Str, Uuid, i32);

/// What a request expects of its response.
#[derive(Debug)]
pub struct SentRequest {
    version: i16,
    expectation: Expectation,
}

#[derive(Debug)]
enum Expectation {
    Fetch(Fetch),
    Produce(BTreeSet<Partition>),
}

#[derive(Debug)]
struct Fetch {
    /// The lowest fetch offset of each partition.
    offsets: BTreeMap<Partition, i64>,
    is_full: bool,
    is_consumer: bool,
}

impl SentRequest {
    /// Returns `None` for a request whose response is not checked.
    pub fn new(request: &dyn PeerRequest, version: i16) -> Option<SentRequest> {
        if !matches!(request.api(), ApiKey::Fetch | ApiKey::Produce) {
            return None;
        }
        // Encoding drops the fields that this version lacks.
        let frame = request.encode_frame(version, 0, None).ok()?;
        let (api, _, body) = call::parse_request(frame.slice(4..)).ok()??;
        let body = &mut Reader::new(body);
        let expectation = match api {
            ApiKey::Fetch => {
                Expectation::Fetch(Fetch::new(&FetchRequest::decode(body, version).ok()?)?)
            }
            _ => Expectation::Produce(produced(&ProduceRequest::decode(body, version).ok()?)?),
        };
        Some(SentRequest {
            version,
            expectation,
        })
    }

    /// Checks the response, without its length prefix. The error says why a client would fail.
    pub fn check(&self, frame: Bytes) -> Result<(), String> {
        let malformed = |error| format!("the response cannot be decoded: {error}");
        match &self.expectation {
            Expectation::Fetch(fetch) => {
                fetch.check(&call::decode::<FetchRequest>(frame, self.version).map_err(malformed)?)
            }
            Expectation::Produce(partitions) => {
                let response = call::decode::<ProduceRequest>(frame, self.version);
                check_produce(partitions, &response.map_err(malformed)?)
            }
        }
    }
}

/// Returns `None` for a request of the mirror, whose results follow other rules.
fn produced(request: &ProduceRequest) -> Option<BTreeSet<Partition>> {
    let partitions = request.topic_data.iter().flat_map(|topic| {
        let partitions = topic.partition_data.iter();
        partitions.map(|data| (topic.name.clone(), topic.topic_id, data.index))
    });
    request.mirror_data.is_empty().then(|| partitions.collect())
}

/// Java's producer fails on a result that it did not request, and waits for a missing one until its batch expires.
fn check_produce(sent: &BTreeSet<Partition>, response: &ProduceResponse) -> Result<(), String> {
    let mut results = BTreeSet::new();
    for topic in &response.responses {
        for result in &topic.partition_responses {
            results.insert((topic.name.clone(), topic.topic_id, result.index));
        }
    }
    if results == *sent {
        return Ok(());
    }
    Err(format!(
        "a Produce request for {sent:?} has results for {results:?}"
    ))
}

impl Fetch {
    /// Returns `None` for a fetch of the metadata log, which the quorum's client reads by other rules.
    fn new(request: &FetchRequest) -> Option<Fetch> {
        let mut offsets = BTreeMap::new();
        for topic in &request.topics {
            if topic.topic_id == Uuid::from_parts(0, 1) || &*topic.topic == "__cluster_metadata" {
                return None;
            }
            for partition in &topic.partitions {
                let key = (topic.topic.clone(), topic.topic_id, partition.partition);
                let offset = offsets.entry(key).or_insert(i64::MAX);
                *offset = partition.fetch_offset.min(*offset);
            }
        }
        Some(Fetch {
            offsets,
            is_full: matches!(request.session_epoch, -1 | 0),
            is_consumer: request.replica_id.max(request.replica_state.replica_id) < 0,
        })
    }

    fn check(&self, response: &FetchResponse) -> Result<(), String> {
        let mut results = BTreeSet::new();
        for topic in &response.responses {
            for data in &topic.partitions {
                let key = (topic.topic.clone(), topic.topic_id, data.partition_index);
                let checked = self.check_partition(data, self.offsets.get(&key).copied());
                checked.map_err(|reason| format!("the Fetch result for {key:?} {reason}"))?;
                results.insert(key);
            }
        }
        let is_refused =
            response.error_code != 0 || (response.throttle_time_ms > 0 && results.is_empty());
        if self.is_full && !is_refused && !results.iter().eq(self.offsets.keys()) {
            return Err(format!(
                "a full fetch of {:?} has results for {results:?}",
                self.offsets
            ));
        }
        Ok(())
    }

    fn check_partition(&self, data: &PartitionData, offset: Option<i64>) -> Result<(), String> {
        if self.is_consumer
            && CONSUMER_ERRORS
                .iter()
                .all(|it| it.code() != data.error_code)
        {
            return Err(format!("has the error {}", data.error_code));
        }
        // librdkafka takes the length of null records as a protocol error.
        let Some(Records::Bytes(records)) = &data.records else {
            return Err("has null records".into());
        };
        if data.error_code != 0 || records.is_empty() {
            return Ok(());
        }
        if data.high_watermark < 0 {
            return Err("has records but no high watermark".into());
        }
        check_batches(records, offset)
    }
}

/// A consumer needs one complete batch. A follower also needs rising offsets from its fetch offset on. Damaged batches
/// are left to the caller, which knows whether it has damaged a disk.
fn check_batches(records: &Bytes, offset: Option<i64>) -> Result<(), String> {
    if batches(records.clone()).next().is_none() {
        return Err(format!("has {} bytes but no complete batch", records.len()));
    }
    let mut next = offset.unwrap_or(0);
    for batch in batches(records.clone()).map_while(Result::ok) {
        let last = batch.header().last_offset().0;
        if batch.check_crc().is_err() {
            break;
        } else if last < next {
            return Err(format!("has a batch that ends at {last}, below {next}"));
        }
        next = last + 1;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use milena_protocol::fetch_response::FetchableTopicResponse;
    use milena_records::{BatchBuilder, Codec, NewRecord};

    use super::*;

    #[test]
    fn each_fatal_fetch_response_is_rejected() {
        let mut builder = BatchBuilder::new(Codec::NONE);
        builder.append(NewRecord::default()).unwrap();
        let batch = builder.build().to_bytes();
        let fetch = Fetch {
            offsets: BTreeMap::from([(("t".into(), Uuid::ZERO, 0), 0)]),
            is_full: true,
            is_consumer: true,
        };
        let with = |parts: &[&[u8]]| PartitionData {
            records: Some(Records::Bytes(parts.concat().into())),
            ..PartitionData::default()
        };
        let check = |partitions| {
            let topic = FetchableTopicResponse {
                topic: "t".into(),
                partitions,
                ..Default::default()
            };
            fetch.check(&FetchResponse {
                responses: vec![topic],
                ..FetchResponse::default()
            })
        };
        assert_eq!(check(vec![with(&[&batch, &batch[..30]])]), Ok(()));
        assert!(check(Vec::new()).is_err());
        for data in [
            with(&[&batch[..30]]),
            with(&[&batch, &batch]),
            PartitionData {
                records: None,
                ..with(&[])
            },
            PartitionData {
                partition_index: 1,
                ..with(&[])
            },
            PartitionData {
                high_watermark: -1,
                ..with(&[&batch])
            },
            PartitionData {
                error_code: ErrorCode::LeaderNotAvailable.code(),
                ..with(&[])
            },
        ] {
            assert!(check(vec![data.clone()]).is_err(), "{data:?}");
        }
    }
}
