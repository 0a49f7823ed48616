//! Gives each string of each request its maximum length, and bytes that are not UTF-8. The node may add a prefix to a
//! string, and replaces each such byte with three, so a string that fits into a request need not fit into a record.

use std::collections::BTreeSet;

use bytes::Bytes;
use milena_base::{ErrorCode, Uuid};
use milena_protocol::arbitrary::codecs;
use milena_protocol::dynamic::Value;
use milena_protocol::{
    ApiKey, FindCoordinatorRequest, Json, ListGroupsRequest, Message, Reader, RequestHeader,
    ResponseHeader, SaslAuthenticateRequest, SaslHandshakeRequest, Str, Type,
};
use milena_testkit::free_ports;

use super::examples::{Example, STORING, TOPIC};
use super::{assert_healthy, codec, frame, listeners};
use crate::cluster::until;
use crate::node::{Node, NodeDir};
use crate::wire::{Outcome, RESPONSE_TIMEOUT, Wire};

const STRING_BYTES_MAX: usize = i16::MAX as usize;
/// A string is padded with this character, which is replaced after the request is encoded.
const PADDING: &str = "~";
const PADDING_BYTES_MIN: usize = 8;
/// The header's client id is the first string of a request.
const CLIENT_ID: usize = 0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    Longest,
    NotUtf8,
    LongestNotUtf8,
}

impl Change {
    const ALL: [Change; 3] = [Change::Longest, Change::NotUtf8, Change::LongestNotUtf8];

    fn pad(self, text: &str) -> Str {
        let count = match self {
            Change::NotUtf8 => PADDING_BYTES_MIN,
            Change::Longest | Change::LongestNotUtf8 => STRING_BYTES_MAX - text.len(),
        };
        format!("{text}{}", PADDING.repeat(count)).into()
    }

    fn replace_padding(self, request: &mut [u8]) {
        let marker = PADDING.repeat(PADDING_BYTES_MIN);
        let mut runs = request.chunk_by_mut(u8::eq);
        let padding = runs.find(|run| run.starts_with(marker.as_bytes()));
        padding
            .expect("a string was padded")
            .fill(if self == Change::Longest { b'a' } else { 0xe4 });
    }
}

/// Adds each string in a value, with the name of its field.
fn collect_strings<'a>(
    name: &'static str,
    ty: Type,
    value: &'a mut Value,
    found: &mut Vec<(&'static str, &'a mut Str)>,
) {
    match (ty, value) {
        (_, Value::Text(text)) => found.push((name, text)),
        (Type::Array(element), Value::Array(items)) => {
            for item in items {
                collect_strings(name, *element, item, found);
            }
        }
        (Type::Struct(schema), Value::Struct(values)) => {
            for (field, value) in schema.fields.iter().zip(values) {
                collect_strings(field.name, field.ty, value, found);
            }
        }
        _ => {}
    }
}

fn first_error(json: &Json) -> Option<i16> {
    match json {
        Json::Array(items) => items.iter().find_map(first_error),
        Json::Object(members) => members.iter().find_map(|(name, value)| match value {
            Json::Int(code) if &**name == "errorCode" && *code != 0 => Some(*code as i16),
            _ => first_error(value),
        }),
        _ => None,
    }
}

/// An example request, and the listener that serves it.
#[derive(Clone, Copy, Debug)]
struct Case<'a> {
    address: &'a str,
    api: ApiKey,
    version: i16,
    rules: Option<&'a str>,
}

impl Case<'_> {
    fn decode(self, frame: Bytes) -> Json {
        let mut reader = Reader::new(frame);
        ResponseHeader::decode(&mut reader, self.api.response_header_version(self.version))
            .unwrap();
        let name = format!("{}Response", self.api.name());
        let codec = codecs().iter().find(|codec| codec.name == name).unwrap();
        codec.json(reader.rest(), self.version).unwrap().unwrap()
    }
}

struct Sweep {
    node_dir: NodeDir,
    node: Node,
    /// Only a user that has logged in gets a delegation token.
    login_address: String,
    topic_id: Uuid,
    requests: u32,
}

impl Sweep {
    fn start() -> Sweep {
        let [port] = free_ports();
        let login_address = format!("127.0.0.1:{port}");
        let module = "org.apache.kafka.common.security.plain.PlainLoginModule required user_alice=\"secret\";";
        let node_dir = NodeDir::new()
            .with(
                "listeners",
                &format!(
                    "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0,USERS://{login_address}"
                ),
            )
            .with(
                "listener.security.protocol.map",
                "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,USERS:SASL_PLAINTEXT",
            )
            .with("sasl.enabled.mechanisms", "PLAIN")
            .with("listener.name.users.plain.sasl.jaas.config", module)
            .with(
                "authorizer.class.name",
                "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            )
            .with("super.users", "User:ANONYMOUS;User:alice")
            .with("delegation.token.secret.key", "key")
            .with("group.initial.rebalance.delay.ms", "0")
            .with("share.coordinator.state.topic.replication.factor", "1")
            .with("share.coordinator.state.topic.min.isr", "1")
            .with("share.coordinator.state.topic.num.partitions", "1");
        let node = node_dir.start();

        let mut wire = Wire::connect(&node.address);
        wire.create_topic(TOPIC, 1, &[]);
        let topic_id = wire.topic_id(TOPIC);
        for key_type in 0..3 {
            let find = FindCoordinatorRequest {
                key_type,
                coordinator_keys: vec![format!("g:{topic_id}:0").into()],
                ..Default::default()
            };
            until("the coordinator exists", || {
                (wire.call(&find, 6).coordinators[0].error_code == 0).then_some(())
            });
        }
        Sweep {
            node_dir,
            node,
            login_address,
            topic_id,
            requests: 0,
        }
    }

    fn connect(&self, case: Case<'_>) -> Wire {
        if case.api != ApiKey::CreateDelegationToken {
            return Wire::connect(case.address);
        }
        let mut wire = Wire::connect(&self.login_address);
        let mechanism = "PLAIN".into();
        wire.call(&SaslHandshakeRequest { mechanism }, 1);
        let auth_bytes = "\0alice\0secret".into();
        wire.call(&SaslAuthenticateRequest { auth_bytes }, 2);
        wire
    }

    /// Sends the example with a change to one string. Returns that string's field, or `None` after the last string.
    fn send(
        &mut self,
        case: Case<'_>,
        index: usize,
        change: Change,
    ) -> Option<(&'static str, Outcome)> {
        self.requests += 1;
        let codec = codec(case.api);
        let example = Example {
            version: case.version,
            rules: case.rules,
            number: self.requests,
            topic_id: self.topic_id,
        };
        let mut body = example.structure(codec.schema);
        let mut client_id = Str::EMPTY;
        let mut strings = vec![("clientId", &mut client_id)];
        collect_strings("", Type::Struct(codec.schema), &mut body, &mut strings);
        let (field, text) = strings.into_iter().nth(index)?;
        *text = change.pad(text);

        let header = RequestHeader {
            request_api_key: case.api.code(),
            request_api_version: case.version,
            correlation_id: 1,
            client_id: Some(client_id),
        };
        let header = header.to_bytes(case.api.request_header_version(case.version));
        let mut request = [header.unwrap(), codec.bytes(&body, case.version, false)].concat();
        change.replace_padding(&mut request);

        let mut wire = self.connect(case);
        wire.send_raw(&frame(&request));
        Some((field, wire.outcome(RESPONSE_TIMEOUT)))
    }

    /// Waits until the example is accepted. An odd client id does not prevent that.
    fn assert_accepted(&mut self, case: Case<'_>) {
        until(&format!("{case:?} is accepted"), || {
            let Some((_, Outcome::Response(frame))) = self.send(case, CLIENT_ID, Change::NotUtf8)
            else {
                panic!("{case:?} has no response");
            };
            let response = case.decode(frame);
            let error = first_error(&response).and_then(ErrorCode::from_code);
            assert!(
                error.is_none_or(ErrorCode::is_retriable),
                "{case:?}: {response}"
            );
            error.is_none().then_some(())
        });
    }

    /// Returns the field, the change and the error code of each rejected request.
    fn change_each_string(&mut self, case: Case<'_>) -> Vec<(&'static str, Change, i16)> {
        let mut errors = Vec::new();
        for change in Change::ALL {
            let mut index = 0;
            while let Some((field, outcome)) = self.send(case, index, change) {
                index += 1;
                match outcome {
                    Outcome::Response(frame) => {
                        errors.extend(
                            first_error(&case.decode(frame)).map(|code| (field, change, code)),
                        );
                    }
                    // The response would have to repeat the string.
                    Outcome::Closed if change == Change::LongestNotUtf8 => {}
                    other => panic!("{case:?}, {field}, {change:?}: {other:?}"),
                }
            }
        }
        errors
    }

    /// Checks that the node and what it has stored are usable, also after a restart.
    fn finish(self) {
        let check = |node: &Node| {
            let mut wire = Wire::connect(&node.address);
            assert_healthy(&self.node_dir, node, &mut wire);
            until("the groups are listed", || {
                (wire.call(&ListGroupsRequest::default(), 5).error_code == 0).then_some(())
            });
        };
        check(&self.node);
        self.node.stop();
        check(&self.node_dir.start());
        println!("changed strings: {} requests", self.requests);
    }
}

/// Each API once, with the first listener that serves it and its newest version.
fn served_apis(node: &Node) -> Vec<(String, ApiKey, i16)> {
    let mut apis = Vec::new();
    for (address, served) in listeners(node) {
        apis.extend(
            served
                .into_iter()
                .map(|(api, version)| (address.clone(), api, version)),
        );
    }
    apis.sort_by_key(|(_, api, _)| *api);
    apis.dedup_by_key(|(_, api, _)| *api);
    apis
}

#[test]
fn a_string_that_cannot_be_stored_fails_only_its_request() {
    let mut sweep = Sweep::start();
    let served = served_apis(&sweep.node);
    let mut errors = Vec::new();
    for (api, rules) in STORING {
        let (address, _, version) = served.iter().find(|(_, key, _)| *key == api).unwrap();
        let case = Case {
            address,
            api,
            version: *version,
            rules: Some(rules),
        };
        sweep.assert_accepted(case);
        errors.extend(
            sweep
                .change_each_string(case)
                .into_iter()
                .map(|error| (api, error)),
        );
        sweep.assert_accepted(case);
    }

    for (api, field, change) in [
        (
            ApiKey::CreateDelegationToken,
            "principalName",
            Change::Longest,
        ),
        (
            ApiKey::IncrementalAlterConfigs,
            "value",
            Change::LongestNotUtf8,
        ),
        (ApiKey::JoinGroup, "protocolType", Change::LongestNotUtf8),
    ] {
        let expected = (api, (field, change, ErrorCode::InvalidRequest.code()));
        assert!(errors.contains(&expected), "{expected:?} in {errors:?}");
    }
    sweep.finish();
}

#[test]
fn no_string_of_any_request_breaks_the_node() {
    let mut sweep = Sweep::start();
    for (address, api, newest) in served_apis(&sweep.node) {
        // Old versions name topics, where new ones have ids.
        for version in BTreeSet::from([codec(api).min, newest]) {
            sweep.change_each_string(Case {
                address: &address,
                api,
                version,
                rules: None,
            });
        }
    }
    sweep.finish();
}
