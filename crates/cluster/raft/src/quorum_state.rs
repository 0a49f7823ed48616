//! The file `quorum-state`: the epoch of this replica, its vote, and the leader (`QuorumStateData`).
//!
//! A replica that forgot its vote in a restart could vote again in the same epoch, and two leaders could be elected.
//! The log does not record votes, so they are stored in this small JSON file before any response mentions them.
//!
//! Version 0 goes with `kraft.version` 0, in which the voters are configured, and lists them. Version 1 goes with
//! `kraft.version` 1, in which the log stores the voters, and has the directory id of the vote. The bytes are the same
//! as Apache Kafka's.

use std::fmt;

use milena_base::{BrokerId, Epoch, Uuid};
use milena_stored_json::{or_default, parse, to_bytes};
use serde::{Deserialize, Serialize};

use crate::voters::ReplicaKey;

/// Name of the file, in the metadata partition's directory.
pub const QUORUM_STATE_FILE: &str = "quorum-state";

/// The election state that a replica must persist across restarts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumState {
    pub epoch: Epoch,
    /// The leader of `epoch`, if it is known.
    pub leader: Option<BrokerId>,
    /// The replica that got this replica's vote in `epoch`. The leader may be known as well.
    pub voted: Option<ReplicaKey>,
}

/// The fields of both versions, in Apache Kafka's order. The required ones are optional here, so that an error can name
/// the one that is missing or malformed.
#[derive(Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct QuorumStateJson {
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    cluster_id: Option<String>,
    #[serde(default, deserialize_with = "or_default")]
    leader_id: Option<i32>,
    #[serde(default, deserialize_with = "or_default")]
    leader_epoch: Option<i32>,
    #[serde(default, deserialize_with = "or_default")]
    voted_id: Option<i32>,
    #[serde(default, deserialize_with = "or_default")]
    #[serde(skip_serializing_if = "Option::is_none")]
    voted_directory_id: Option<String>,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    applied_offset: Option<i64>,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    current_voters: Option<Vec<VoterJson>>,
    #[serde(default, deserialize_with = "or_default", rename = "data_version")]
    data_version: Option<i32>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct VoterJson {
    voter_id: i32,
}

/// The reason why a `quorum-state` file cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumStateError(pub String);

impl fmt::Display for QuorumStateError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the {QUORUM_STATE_FILE} file is unreadable: {}", self.0)
    }
}

impl std::error::Error for QuorumStateError {}

impl QuorumState {
    /// Whether this state may replace `before`: the epoch never falls, and a replica votes for only one node in an
    /// epoch.
    pub(crate) fn may_follow(&self, before: &QuorumState) -> bool {
        let votes = self.voted.zip(before.voted);
        let is_same_vote = votes.is_none_or(|(vote, earlier)| vote.id == earlier.id);
        self.epoch > before.epoch || (self.epoch == before.epoch && is_same_vote)
    }

    /// The bytes of the file. `voters` are the ids of the current voters, which only version 0 has.
    pub fn to_file(
        &self,
        kraft_version: i16,
        voters: impl IntoIterator<Item = BrokerId>,
    ) -> Vec<u8> {
        let id = |id: Option<BrokerId>| id.unwrap_or(BrokerId::NONE).0;
        let mut stored = QuorumStateJson {
            leader_id: Some(id(self.leader)),
            leader_epoch: Some(self.epoch.0),
            voted_id: Some(id(self.voted.map(|key| key.id))),
            ..QuorumStateJson::default()
        };

        if kraft_version == 0 {
            let voters = voters.into_iter().map(|id| VoterJson { voter_id: id.0 });
            // These fields are never read here. They are written because Kafka's version 0 has them.
            stored.cluster_id = Some(String::new());
            stored.applied_offset = Some(0);
            stored.current_voters = Some(voters.collect());
            stored.data_version = Some(0);
        } else {
            let directory = self.voted.map_or(Uuid::ZERO, ReplicaKey::directory_or_zero);
            stored.voted_directory_id = Some(directory.to_string());
            stored.data_version = Some(1);
        }
        to_bytes(&stored)
    }

    /// Parses a file of either version.
    pub fn from_file(bytes: &[u8]) -> Result<QuorumState, QuorumStateError> {
        let invalid = |message: &str| QuorumStateError(message.to_owned());
        let stored: QuorumStateJson =
            parse(bytes).map_err(|error| QuorumStateError(error.to_string()))?;

        let version = required(stored.data_version, "data_version")?;
        if !(0..=1).contains(&version) {
            return Err(QuorumStateError(format!(
                "unsupported data_version {version}; expected 0 or 1"
            )));
        }
        let epoch = required(stored.leader_epoch, "leaderEpoch")?;
        if epoch < 0 {
            return Err(invalid("leaderEpoch is negative"));
        }

        // The file has −1 if there is no leader or no vote.
        let id = |field, name| required(field, name).map(|id| (id >= 0).then_some(BrokerId(id)));
        let directory = match &stored.voted_directory_id {
            Some(text) => text
                .parse()
                .map_err(|_| invalid("votedDirectoryId is not a valid UUID"))?,
            None => Uuid::ZERO,
        };
        Ok(QuorumState {
            epoch: Epoch(epoch),
            leader: id(stored.leader_id, "leaderId")?,
            voted: id(stored.voted_id, "votedId")?.map(|id| ReplicaKey::new(id, directory)),
        })
    }
}

fn required(field: Option<i32>, name: &str) -> Result<i32, QuorumStateError> {
    field.ok_or_else(|| QuorumStateError(format!("{name} is not a 32-bit integer")))
}

#[cfg(test)]
mod tests {
    use super::*;

    // Apache Kafka 4.4.0 wrote both texts.
    const V0: &str = r#"{"clusterId":"","leaderId":1,"leaderEpoch":1,"votedId":-1,"appliedOffset":0,"currentVoters":[{"voterId":1}],"data_version":0}"#;
    const V1: &str = r#"{"leaderId":1,"leaderEpoch":2,"votedId":-1,"votedDirectoryId":"AAAAAAAAAAAAAAAAAAAAAA","data_version":1}"#;

    #[test]
    fn quorum_state_files_match_kafkas_encoding() {
        for (text, kraft_version, epoch) in [(V0, 0, 1), (V1, 1, 2)] {
            let state = QuorumState::from_file(text.as_bytes()).unwrap();
            assert_eq!(state.epoch, Epoch(epoch));
            assert_eq!(state.leader, Some(BrokerId(1)));
            assert_eq!(state.voted, None);
            let file = state.to_file(kraft_version, [BrokerId(1)]);
            assert_eq!(String::from_utf8(file).unwrap(), text);
        }
    }

    #[test]
    fn a_stored_vote_keeps_its_directory_id() {
        let state = QuorumState {
            epoch: Epoch(7),
            leader: None,
            voted: Some(ReplicaKey::new(BrokerId(3), Uuid::from_parts(5, 6))),
        };
        assert_eq!(QuorumState::from_file(&state.to_file(1, [])), Ok(state));
    }

    #[test]
    fn a_second_vote_or_an_earlier_epoch_violates_the_invariant() {
        let state = |epoch, voted| QuorumState {
            epoch: Epoch(epoch),
            leader: None,
            voted: Some(ReplicaKey::new(BrokerId(voted), Uuid::ZERO)),
        };
        assert!(state(6, 3).may_follow(&state(5, 2)));
        assert!(!state(5, 3).may_follow(&state(5, 2)));
        assert!(!state(4, 2).may_follow(&state(5, 2)));
    }

    #[test]
    fn corrupt_quorum_state_files_are_rejected() {
        for cut in 0..V0.len() {
            assert!(
                QuorumState::from_file(&V0.as_bytes()[..cut]).is_err(),
                "{cut}"
            );
        }
        let future = V0.replace("\"data_version\":0", "\"data_version\":2");
        assert!(QuorumState::from_file(future.as_bytes()).is_err());
        let negative = V0.replace("\"leaderEpoch\":1", "\"leaderEpoch\":-1");
        assert!(QuorumState::from_file(negative.as_bytes()).is_err());
    }

    #[test]
    fn only_the_version_the_epoch_and_the_ids_are_required() {
        let read = |text: &str| QuorumState::from_file(text.as_bytes());
        for (old, new) in [
            ("clusterId", "unknown"),
            ("appliedOffset", "votedDirectoryId"),
            (r#"[{"voterId":1}]"#, "7"),
        ] {
            assert_eq!(read(&V0.replace(old, new)), read(V0), "{new}");
        }

        for required in ["data_version", "leaderEpoch", "leaderId", "votedId"] {
            let expected = QuorumStateError(format!("{required} is not a 32-bit integer"));
            assert_eq!(read(&V1.replace(required, "unknown")), Err(expected));
        }
    }
}
