//! DeleteTopics. Version 5 adds error messages, and version 6 can name topics by id.
//!
//! One record removes a topic with all its partitions. The brokers delete their logs when they read it, so a deletion
//! does not wait for a broker that is down.
//!
//! Most of this module resolves names and ids to a set of distinct topics, because a second record for the same topic
//! could not be replayed. As in Kafka, a topic that is named twice is rejected.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{ApiError, ErrorCode, Uuid};
use milena_config::keys;
use milena_protocol::delete_topics_response::DeletableTopicResult;
use milena_protocol::{DeleteTopicsRequest, DeleteTopicsResponse, RemoveTopicRecord, Str};
use milena_quota::Allowance;

use crate::controller::charge_quota;
use crate::decision::{Decision, RecordList};
use crate::error_text::with_default_text;
use crate::{Controller, RequestContext, registry_topic, remote_metadata};

/// The deduplicated topics of a request, and the errors for invalid entries.
#[derive(Default)]
struct RequestedTopics {
    names: BTreeSet<Str>,
    duplicate_names: BTreeSet<Str>,
    ids: BTreeSet<Uuid>,
    duplicate_ids: BTreeSet<Uuid>,
    results: Vec<DeletableTopicResult>,
}

impl RequestedTopics {
    fn from_request(request: &DeleteTopicsRequest) -> RequestedTopics {
        let mut requested = RequestedTopics::default();
        for name in &request.topic_names {
            requested.add_name(name);
        }
        for topic in &request.topics {
            match (&topic.name, topic.topic_id.is_zero()) {
                (None, true) => {
                    let text = "Neither topic name nor id were specified.";
                    requested.reject(None, Uuid::ZERO, invalid(text));
                }
                (None, false) => requested.add_id(topic.topic_id),
                (Some(name), true) => requested.add_name(name),
                (Some(name), false) => {
                    let text = "You may not specify both topic name and topic id.";
                    requested.reject(Some(name), topic.topic_id, invalid(text));
                }
            }
        }

        for name in requested.duplicate_names.clone() {
            requested.names.remove(&name);
            requested.reject(Some(&name), Uuid::ZERO, invalid("Duplicate topic name."));
        }
        for id in requested.duplicate_ids.clone() {
            requested.ids.remove(&id);
            requested.reject(None, id, invalid("Duplicate topic id."));
        }
        requested
    }

    fn add_name(&mut self, name: &Str) {
        if !self.names.insert(name.clone()) {
            self.duplicate_names.insert(name.clone());
        }
    }

    fn add_id(&mut self, id: Uuid) {
        if !self.ids.insert(id) {
            self.duplicate_ids.insert(id);
        }
    }

    fn reject(&mut self, name: Option<&Str>, topic_id: Uuid, error: ApiError) {
        self.results.push(DeletableTopicResult {
            name: name.cloned(),
            topic_id,
            error_code: error.code.code(),
            error_message: error.message.map(Into::into),
        });
    }
}

fn invalid(text: &str) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, text)
}

impl Controller {
    pub(crate) fn delete_topics(
        &self,
        request: &DeleteTopicsRequest,
        ctx: &RequestContext,
        allowance: &mut Option<Allowance>,
    ) -> Result<Decision, ApiError> {
        if !self.layers.fixed().get(keys::DELETE_TOPIC_ENABLE) {
            // Clients before version 3 do not know TOPIC_DELETION_DISABLED.
            if ctx.version < 3 {
                return Err(invalid("Topic deletion is disabled."));
            }
            return Err(ApiError::from(ErrorCode::TopicDeletionDisabled));
        }

        let mut requested = RequestedTopics::from_request(request);
        let image = &self.state.image;
        let mut found = Vec::from_iter(self.resolve(&mut requested));
        // A registry's topic depends on the results of the others.
        found.sort_by_key(|(id, _)| registry_topic::is_registry_topic(image, *id));

        let mut records = RecordList::default();
        let check = self.policy_check();
        let verdicts = Vec::from_iter(found.iter().map(|(_, name)| check.deletion(name)));
        let mut deleted = BTreeSet::new();
        for ((topic_id, name), verdict) in found.into_iter().zip(verdicts) {
            let topic = self.state.topic(topic_id);
            let partitions = topic.map_or(0, |topic| topic.partitions.len());
            let checked = verdict
                .map_err(ApiError::from)
                .and_then(|()| remote_metadata::check_deletion(image, &name))
                .and_then(|()| registry_topic::check_deletion(image, topic_id, &name, &deleted));
            if let Err(error) = checked.and_then(|()| charge_quota(allowance, partitions)) {
                requested.reject(Some(&name), topic_id, error);
                continue;
            }

            deleted.insert(topic_id);
            records.push(RemoveTopicRecord { topic_id }, 0);
            requested.results.push(DeletableTopicResult {
                name: Some(name),
                topic_id,
                error_code: ErrorCode::None.code(),
                error_message: None,
            });
        }

        let response = DeleteTopicsResponse {
            responses: requested.results,
            ..DeleteTopicsResponse::default()
        };
        Ok(Decision::records(records).with_response(response).atomic())
    }

    /// The topics that exist. The others get an error.
    fn resolve(&self, requested: &mut RequestedTopics) -> BTreeMap<Uuid, Str> {
        let mut found = BTreeMap::new();
        for id in std::mem::take(&mut requested.ids) {
            match self.state.topic(id) {
                Some(topic) => drop(found.insert(id, topic.name.clone())),
                None => {
                    let unknown = with_default_text(ErrorCode::UnknownTopicId);
                    requested.reject(None, id, unknown);
                }
            }
        }

        for name in std::mem::take(&mut requested.names) {
            let Some(id) = self.state.image.topics.id(&name) else {
                let unknown = with_default_text(ErrorCode::UnknownTopicOrPartition);
                requested.reject(Some(&name), Uuid::ZERO, unknown);
                continue;
            };
            if requested.duplicate_ids.contains(&id) || found.remove(&id).is_some() {
                requested.duplicate_ids.insert(id);
                let text = "The provided topic name maps to an ID that was already supplied.";
                requested.reject(Some(&name), id, invalid(text));
                continue;
            }
            found.insert(id, name);
        }
        found
    }
}
