//! The JSON in znodes. [`crate::nodes`] has their paths, and converts most of them from and to Milena's types.
//!
//! Apache Kafka's formats have gained fields with each version. So no reader checks the version, and each requires only
//! the fields that it uses.

use std::collections::BTreeMap;

use milena_stored_json::{Integer, OrDefault, list_or_empty, or_default};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::nodes::{Replicas, State};

/// `/milena`.
#[derive(Deserialize, Serialize)]
pub(crate) struct ClusterJson {
    pub cluster: String,
    pub founder: String,
    pub founderid: i32,
    /// Release 0.2.0 neither writes nor reads it.
    #[serde(default, deserialize_with = "or_default")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub onlynode: Option<OnlyNodeJson>,
    pub state: State,
    #[serde(skip_deserializing)]
    pub version: u32,
}

#[derive(Deserialize, Serialize)]
pub(crate) struct OnlyNodeJson {
    pub advertised: String,
    pub host: String,
    pub id: i32,
    pub port: u16,
}

/// `/milena/nodes/ID`.
#[derive(Deserialize, Serialize)]
pub(crate) struct RunningJson {
    pub host: String,
    pub identity: String,
    pub port: u16,
    #[serde(skip_deserializing)]
    pub version: u32,
}

/// `/milena/ids`.
#[derive(Deserialize, Serialize)]
pub(crate) struct UsedIdsJson {
    pub ids: Vec<i32>,
    #[serde(skip_deserializing)]
    pub version: u32,
}

/// `/cluster/id`.
#[derive(Deserialize, Serialize)]
pub(crate) struct ClusterIdJson {
    pub id: String,
    #[serde(skip_deserializing)]
    pub version: String,
}

/// `/controller`.
#[derive(Deserialize, Serialize)]
pub(crate) struct ControllerJson {
    #[serde(skip_deserializing)]
    pub brokerid: i32,
    #[serde(default, deserialize_with = "or_default", skip_serializing)]
    #[serde(rename = "kraftControllerEpoch")]
    pub kraft_controller_epoch: Option<i64>,
    #[serde(default, deserialize_with = "or_default")]
    pub milena: bool,
    #[serde(skip_deserializing)]
    pub timestamp: String,
    #[serde(skip_deserializing)]
    pub version: u32,
}

/// `/brokers/ids/ID`.
#[derive(Default, Deserialize, Serialize)]
pub(crate) struct BrokerJson {
    /// Each is `LISTENER://HOST:PORT`.
    #[serde(default, deserialize_with = "or_default")]
    pub endpoints: Vec<OrDefault<String>>,
    #[serde(default, deserialize_with = "or_default")]
    pub host: Option<String>,
    #[serde(skip_deserializing)]
    pub jmx_port: i32,
    #[serde(default, deserialize_with = "or_default")]
    pub listener_security_protocol_map: BTreeMap<String, OrDefault<Option<String>>>,
    /// -1 if the broker has no PLAINTEXT listener.
    #[serde(default, deserialize_with = "or_default")]
    pub port: Option<i64>,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub rack: Option<String>,
    #[serde(skip_deserializing)]
    pub timestamp: String,
    #[serde(skip_deserializing)]
    pub version: u32,
}

/// A znode below `/config`.
#[derive(Deserialize, Serialize)]
pub(crate) struct ConfigJson {
    /// Brokers write strings, but other tools also write unquoted values.
    pub config: BTreeMap<String, Value>,
    #[serde(skip_deserializing)]
    pub version: u32,
}

/// `/brokers/topics/NAME`.
#[derive(Deserialize, Serialize)]
pub struct TopicJson {
    pub adding_replicas: Option<Replicas>,
    pub partitions: Replicas,
    pub removing_replicas: Option<Replicas>,
    /// Brokers before Kafka 2.8 assigned none.
    #[serde(default, deserialize_with = "or_default")]
    pub topic_id: Option<String>,
    #[serde(skip_deserializing)]
    pub version: u32,
}

/// `/brokers/topics/NAME/partitions/INDEX/state`.
#[derive(Deserialize, Serialize)]
pub struct PartitionStateJson {
    #[serde(skip_deserializing)]
    pub controller_epoch: i32,
    pub isr: Vec<i32>,
    #[serde(skip_deserializing)]
    pub leader: i32,
    pub leader_epoch: i32,
    #[serde(default, deserialize_with = "or_default", skip_serializing)]
    pub leader_recovery_state: i64,
    #[serde(skip_deserializing)]
    pub version: u32,
}

/// `/admin/reassign_partitions`.
#[derive(Deserialize)]
pub struct ReassignmentsJson {
    #[serde(default, deserialize_with = "list_or_empty")]
    pub partitions: Vec<ReassignmentJson>,
}

#[derive(Deserialize)]
pub struct ReassignmentJson {
    pub partition: i32,
    pub replicas: Vec<i32>,
    pub topic: String,
}

/// The ACLs of one resource, below `/kafka-acl` or `/kafka-acl-extended`.
#[derive(Deserialize, Serialize)]
pub struct AclsJson {
    #[serde(default, deserialize_with = "list_or_empty")]
    pub acls: Vec<AclJson>,
    #[serde(skip_deserializing)]
    pub version: u32,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct AclJson {
    pub host: String,
    pub operation: String,
    pub permission_type: String,
    pub principal: String,
}

/// `/delegation_token/tokens/ID`. The principals are percent-encoded.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TokenJson {
    pub expiry_timestamp: Integer,
    pub issue_timestamp: Integer,
    pub max_timestamp: Integer,
    pub owner: String,
    #[serde(default, deserialize_with = "list_or_empty")]
    pub renewers: Vec<String>,
    #[serde(skip_deserializing)]
    pub token_id: String,
    #[serde(default, deserialize_with = "or_default")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token_requester: Option<String>,
    #[serde(skip_deserializing)]
    pub version: u32,
}

/// `/latest_producer_id_block`.
#[derive(Deserialize, Serialize)]
pub struct ProducerIdBlockJson {
    /// The last id of the block.
    pub block_end: Integer,
    #[serde(skip_deserializing)]
    pub block_start: String,
    #[serde(skip_deserializing)]
    pub broker: i32,
    #[serde(skip_deserializing)]
    pub version: u32,
}
