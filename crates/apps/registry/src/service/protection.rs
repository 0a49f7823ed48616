//! Keeps the schemas of protected topics, whose records cannot be decoded without them.

use std::collections::BTreeSet;
use std::sync::Arc;

use milena_base::ApiError;

use super::Service;
use super::snapshot::Snapshot;
use super::writing::Change;
use crate::rest::{Outcome, Resource};
use crate::rules::{Error, Record, Result, subject};

impl Service {
    /// Evaluates a change, and rejects it if it permanently deletes a schema of a protected topic. The records decide
    /// that, because an alias or the mode `IMPORT` also deletes subjects that the path does not name.
    pub(super) async fn decide(
        &self,
        snapshot: &Arc<Snapshot>,
        change: &Change<'_>,
    ) -> Result<Outcome> {
        let outcome = self
            .evaluate(snapshot, &change.request, change.access)
            .await?;
        let topics = BTreeSet::from_iter(outcome.records.iter().filter_map(erased_topic));
        // A registration only replaces deleted versions of the same schema.
        if topics.is_empty() || change.request.method == "POST" {
            return Ok(outcome);
        }
        let policy = self.store.topic_policy().await?;
        for topic in topics {
            let verdict =
                policy.check_unprotected(&topic, "its schemas cannot be deleted permanently");
            verdict.map_err(|violation| {
                Error::NotPermitted(ApiError::from(violation).message.unwrap_or_default())
            })?;
        }
        Ok(outcome)
    }
}

/// The topic that loses a schema by this record, in any context.
fn erased_topic(record: &Record) -> Option<String> {
    let erased = record.erased_subject()?;
    let (_, name) = subject::split(&erased);
    match Resource::for_subject(name) {
        Resource::Topic(topic) => Some(topic.to_owned()),
        Resource::Cluster => None,
    }
}
