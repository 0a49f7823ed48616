//! An example of each request, built from its field table. Random requests fail their first validation, whereas these
//! name things that exist, and so reach the code that stores their strings.

use milena_base::Uuid;
use milena_protocol::dynamic::Value;
use milena_protocol::{ApiKey, Field, Preset, Schema, Str, Type};
use milena_records::Codec;

use crate::transactional::now_ms;
use crate::wire::batch;

/// The topic that must exist. It is also the value of every string without a rule.
pub const TOPIC: &str = "t";

/// Rules for all requests, as `field=value`. `#` is a number that differs in each request, `[]` is an empty array, and
/// `null` is null.
const COMMON_RULES: &str = "groupId=g# transactionalId=x# acks=1 resourceType=2 timeoutMs=1000 sessionTimeoutMs=60000 \
                            rebalanceTimeoutMs=60000 host=127.0.0.1";

/// The requests that store strings, with the rules that make them succeed.
pub const STORING: [(ApiKey, &str); 16] = [
    (
        ApiKey::CreateTopics,
        "CreatableTopic.name=t# numPartitions=1 replicationFactor=1 assignments=[] name=cleanup.policy value=delete",
    ),
    (
        ApiKey::AlterConfigs,
        "resourceType=16 resourceName=m# name=metrics",
    ),
    (
        ApiKey::IncrementalAlterConfigs,
        "resourceType=32 name=streams.rack.aware.assignment.tags value=v#",
    ),
    (
        ApiKey::IncrementalAlterConfigs,
        "name=retention.on.full value=true",
    ),
    (
        ApiKey::CreateAcls,
        "resourceName=r# principal=User:a host=* operation=3 permissionType=3",
    ),
    (
        ApiKey::AlterClientQuotas,
        "entityType=user entityName=u# key=producer_byte_rate",
    ),
    (
        ApiKey::AlterUserScramCredentials,
        "deletions=[] name=u# mechanism=1 iterations=4096",
    ),
    (
        ApiKey::CreateDelegationToken,
        "ownerPrincipalType=User principalType=User",
    ),
    (ApiKey::OffsetCommit, "memberId= groupInstanceId=null"),
    (ApiKey::JoinGroup, "memberId="),
    (
        ApiKey::ConsumerGroupHeartbeat,
        "serverAssignor=uniform topicPartitions=[]",
    ),
    (ApiKey::ShareGroupHeartbeat, ""),
    (
        ApiKey::StreamsGroupHeartbeat,
        "instanceId=null activeTasks=[] standbyTasks=[] warmupTasks=[] taskOffsets=null taskEndOffsets=null \
         sourceTopicRegex=[] repartitionSinkTopics=[] repartitionSourceTopics=[] copartitionGroups=[] name=log# \
         key=cleanup.policy value=compact",
    ),
    (ApiKey::InitProducerId, "transactionTimeoutMs=60000"),
    (ApiKey::InitializeShareGroupState, ""),
    (
        ApiKey::ControllerRegistration,
        "controllerId=2# Feature.name=metadata.version maxSupportedVersion=99",
    ),
];

pub struct Example<'a> {
    pub version: i16,
    /// Without rules, the request has all its fields, including the tagged ones.
    pub rules: Option<&'a str>,
    pub number: u32,
    pub topic_id: Uuid,
}

impl Example<'_> {
    pub fn structure(&self, schema: &Schema) -> Value {
        let values = schema.fields.iter().map(|field| {
            let is_omitted = self.rules.is_some() && field.tag_in(self.version).is_some();
            if is_omitted || !field.is_in(self.version) {
                return Value::Absent;
            }
            let rule = self.rule(&format!("{}.{}", schema.name, field.name));
            let rule = rule.or_else(|| self.rule(field.name));
            self.value(field, field.ty, rule.as_deref())
        });
        Value::Struct(values.collect())
    }

    fn rule(&self, name: &str) -> Option<String> {
        let mut rules = self
            .rules
            .into_iter()
            .chain([COMMON_RULES])
            .flat_map(str::split_whitespace);
        let value = rules.find_map(|rule| rule.strip_prefix(name)?.strip_prefix('='))?;
        Some(value.replace('#', &self.number.to_string()))
    }

    fn value(&self, field: &Field, ty: Type, rule: Option<&str>) -> Value {
        match (ty, rule) {
            (_, Some("null")) => Value::Null,
            (_, Some("[]")) => Value::Array(Vec::new()),
            (Type::Array(element), _) => Value::Array(vec![self.value(field, *element, rule)]),
            (Type::Struct(schema), _) => self.structure(schema),
            (Type::String, _) => Value::Text(Str::copy(rule.unwrap_or(TOPIC))),
            (Type::Bool, _) => Value::Bool(false),
            (Type::Float64, _) => Value::Float(1e9),
            (Type::Uuid, _) if field.name == "topicId" => Value::Uuid(self.topic_id),
            (Type::Uuid, _) => Value::Uuid(Uuid(u128::from(self.number).to_le_bytes())),
            (Type::Bytes, _) => Value::Bytes(vec![0; 32].into()),
            (Type::Records, _) => Value::Records(batch(&[b"v"], now_ms(), Codec::NONE)),
            (_, Some(number)) => Value::Int(number.parse().expect(field.name)),
            (_, None) => match field.default {
                Preset::Int(number) => Value::Int(number),
                Preset::Zero | Preset::Null => Value::Int(0),
            },
        }
    }
}
