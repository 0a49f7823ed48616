//! The fetch session (KIP-227) of a broker's long poll. With it, idle partitions cost no bytes.

use std::collections::BTreeMap;

use milena_base::{ErrorCode, Uuid};
use milena_protocol::fetch_request::ForgottenTopic;
use milena_protocol::{FetchRequest, FetchResponse, Str};

/// The fetch offset, leader epoch and size limit of each partition.
type Partitions = BTreeMap<(Str, Uuid, i32), (i64, i32, i32)>;

#[derive(Debug, Default)]
pub(super) struct FetchSession {
    /// 0 if the broker has granted none.
    id: i32,
    /// Of the next request. 0 replaces the session.
    epoch: i32,
    version_max: i16,
    partitions: Partitions,
}

impl FetchSession {
    /// Reduces a full request to its differences from the previous one.
    pub fn compress(&mut self, request: &mut FetchRequest, version_max: i16) {
        let mut partitions = Partitions::new();
        for topic in &request.topics {
            partitions.extend(topic.partitions.iter().map(|it| {
                let value = (
                    it.fetch_offset,
                    it.current_leader_epoch,
                    it.partition_max_bytes,
                );
                ((topic.topic.clone(), topic.topic_id, it.partition), value)
            }));
        }
        let known = std::mem::replace(&mut self.partitions, partitions);
        // A session identifies its topics either by name or by id.
        if std::mem::replace(&mut self.version_max, version_max) != version_max {
            self.epoch = 0;
        }
        request.session_id = self.id;
        request.session_epoch = self.epoch;
        if self.epoch == 0 {
            return;
        }
        for topic in &mut request.topics {
            topic.partitions.retain(|it| {
                let key = (topic.topic.clone(), topic.topic_id, it.partition);
                known.get(&key) != self.partitions.get(&key)
            });
        }
        request.topics.retain(|topic| !topic.partitions.is_empty());
        let forgotten = known
            .into_keys()
            .filter(|key| !self.partitions.contains_key(key));
        let forgotten = forgotten.map(|(topic, topic_id, partition)| ForgottenTopic {
            topic,
            topic_id,
            partitions: vec![partition],
        });
        request.forgotten_topics_data = forgotten.collect();
    }

    /// Takes the response, or `None` if the request failed. Returns whether the broker has only lost the session, which
    /// is no failure of the partitions.
    pub fn on_response(&mut self, response: Option<&FetchResponse>) -> bool {
        let Some(response) = response else {
            self.epoch = 0;
            return false;
        };
        if response.error_code == 0 && response.session_id != 0 {
            self.id = response.session_id;
            self.epoch = self.epoch.checked_add(1).unwrap_or(1);
            return false;
        }
        let was_incremental = std::mem::take(&mut self.epoch) != 0;
        self.id = 0;
        let lost = [
            ErrorCode::FetchSessionIdNotFound,
            ErrorCode::InvalidFetchSessionEpoch,
        ];
        was_incremental && lost.iter().any(|code| code.code() == response.error_code)
    }
}

#[cfg(test)]
mod tests {
    use milena_protocol::fetch_request::{FetchPartition, FetchTopic};

    use super::*;

    /// The epoch, and the partitions that are sent and forgotten.
    fn send(session: &mut FetchSession, offsets: &[(i32, i64)]) -> (i32, Vec<i32>, Vec<i32>) {
        let partitions = offsets
            .iter()
            .map(|&(partition, fetch_offset)| FetchPartition {
                partition,
                fetch_offset,
                ..FetchPartition::default()
            });
        let mut request = FetchRequest {
            topics: vec![FetchTopic {
                partitions: partitions.collect(),
                ..FetchTopic::default()
            }],
            ..FetchRequest::default()
        };
        session.compress(&mut request, i16::MAX);
        let sent = request.topics.iter().flat_map(|topic| &topic.partitions);
        let forgotten = request.forgotten_topics_data.iter();
        (
            request.session_epoch,
            sent.map(|it| it.partition).collect(),
            forgotten.flat_map(|it| it.partitions.clone()).collect(),
        )
    }

    #[test]
    fn only_changes_are_sent_until_the_session_is_lost() {
        let mut session = FetchSession::default();
        let response = |session_id, code: ErrorCode| FetchResponse {
            session_id,
            error_code: code.code(),
            ..FetchResponse::default()
        };
        let granted = response(7, ErrorCode::None);
        assert_eq!(
            send(&mut session, &[(0, 5), (1, 5)]),
            (0, vec![0, 1], vec![])
        );
        assert!(!session.on_response(Some(&granted)));
        assert_eq!(send(&mut session, &[(0, 5), (1, 5)]), (1, vec![], vec![]));
        session.on_response(Some(&granted));
        assert_eq!(
            send(&mut session, &[(1, 6), (2, 0)]),
            (2, vec![1, 2], vec![0])
        );
        assert!(session.on_response(Some(&response(0, ErrorCode::FetchSessionIdNotFound))));
        assert_eq!(send(&mut session, &[(1, 6)]), (0, vec![1], vec![]));
        session.on_response(Some(&response(0, ErrorCode::None)));
        assert_eq!(send(&mut session, &[(1, 6)]), (0, vec![1], vec![]));
        session.on_response(Some(&granted));
        session.on_response(None);
        assert_eq!(send(&mut session, &[(1, 6)]), (0, vec![1], vec![]));
    }
}
