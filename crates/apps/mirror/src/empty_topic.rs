//! Creates the empty, read-only topic into which `milena undo` copies a deleted topic.
//!
//! Running clients can auto-create a topic with that name at any moment, with the wrong partition count and configs.
//! Such a topic is replaced, but it must not be deleted if it has records. So it is first marked as a mirror, which
//! makes its leaders reject producers, and is deleted only once all of them report that mark and an empty log.

use std::cell::Cell;
use std::collections::BTreeMap;

use milena_base::{ErrorCode, MirrorState, Prng, Uuid};
use milena_client::{Client, Error as ClientError, Target, topics};
use milena_config::{MIRROR_SOURCE, MirrorSource};
use milena_protocol::Str;
use tokio::time::{Instant, sleep};

use crate::catalog::{self, Listed};
use crate::configs::{self, Owned};
use crate::replicator::Side;
use crate::returns::own_configs;
use crate::shared::SETUP_PAUSE;
use crate::{Error, marks};

const TIMEOUT_MS: i32 = 10_000;

/// The topic to create.
pub struct EmptyTopic {
    /// Its mark, which also has its name.
    pub source: MirrorSource,
    pub partitions: i32,
    pub replicas: i16,
}

enum Step {
    Done,
    /// With the reason to report if the time runs out.
    Pending(String),
}

fn pending(reason: impl ToString) -> Result<Step, Error> {
    Ok(Step::Pending(reason.to_string()))
}

impl EmptyTopic {
    /// Returns once the topic exists, and all of its leaders are empty and reject producers.
    pub async fn establish(&self, target: &mut Client) -> Result<(), Error> {
        let deadline = Instant::now() + target.config().api_timeout;
        while let Step::Pending(reason) = self.step(target).await? {
            if Instant::now() > deadline {
                return Err(Error::Refused(reason));
            }
            sleep(SETUP_PAUSE).await;
        }
        Ok(())
    }

    fn name(&self) -> Str {
        Str::copy(&self.source.topic)
    }

    fn refusal(&self, reason: &str) -> Error {
        let name = &self.source.topic;
        Error::Refused(format!(
            "the existing topic {name} is kept, because {reason}"
        ))
    }

    /// Reads the topic's current state, and makes the next change that it needs.
    async fn step(&self, target: &mut Client) -> Result<Step, Error> {
        let name = self.name();
        let (_, mut listed) =
            catalog::list(Side::Target, target, &|it| it == name.as_str()).await?;
        let Some(topic) = listed.remove(&name) else {
            self.create(target).await?;
            return pending("it does not appear after its creation");
        };
        if let Some(error) = topic.error() {
            return pending(format!("its configs cannot be read: {error}"));
        }

        let mark = topic.mark();
        let marked_for = mark.source.as_ref().map(|source| &source.cluster_id);
        let is_marked = mark.state != MirrorState::Unmarked;
        if mark.state >= MirrorState::Started
            || is_marked && marked_for != Some(&self.source.cluster_id)
        {
            return Err(self.refusal("it is a mirror"));
        }

        let mut positions = marks::probe(target, std::slice::from_ref(&name)).await;
        let positions = positions.remove(&name).unwrap_or_default();
        if target
            .topic(&name)
            .is_none_or(|current| current.id != topic.id)
        {
            return pending("clients keep creating it");
        }
        if positions
            .iter()
            .flatten()
            .any(|position| position.log_end > 0)
        {
            self.set_mark(target, None).await?;
            return Err(
                self.refusal("it has records. Stop its producers, save the records, and delete it")
            );
        }

        if mark.source.as_ref() != Some(&self.source) {
            // The mark of an earlier command cannot be changed, so it is removed first.
            let value = (!is_marked).then(|| self.source.to_string());
            return self.set_mark(target, value).await;
        }

        let mut states = positions
            .iter()
            .map(|reported| reported.map(|position| position.state));
        if positions.is_empty() || !states.all(|state| state == Some(MirrorState::Marked)) {
            return pending("not all of its leaders confirm that it is empty");
        }

        // No record can arrive any more, so the topic can safely be used or replaced.
        if self.matches(target, &topic).await? {
            return Ok(Step::Done);
        }
        self.replace(target, topic.id).await?;
        pending("clients keep creating it. Stop them")
    }

    async fn set_mark(&self, target: &mut Client, value: Option<String>) -> Result<Step, Error> {
        let mut failures = marks::set(target, MIRROR_SOURCE, [(self.name(), value)]).await?;
        match failures.pop_first() {
            Some((_, error)) if error.is_retriable() => pending(error),
            Some((_, error)) => Err(self.refusal(&format!("its mark cannot be changed: {error}"))),
            None => pending("it does not become read-only"),
        }
    }

    /// The mirror would keep the configs that it has not set itself, so the topic must have none.
    async fn matches(&self, target: &mut Client, topic: &Listed) -> Result<bool, Error> {
        let described = configs::describe(target, &[self.name()], None).await;
        let Some((_, Ok(configs))) = described.map_err(Error::in_target)?.pop_first() else {
            return Ok(false);
        };
        let owned = Owned::read(&configs).unwrap_or_default();
        let is_copied = |key: &String| owned.operator_value(&configs, key).is_none();
        Ok(topic.partitions == self.partitions
            && topic.replicas == self.replicas as usize
            && own_configs(&configs).keys().all(is_copied))
    }

    /// Returns false if the name is in use.
    async fn create(&self, target: &mut Client) -> Result<bool, Error> {
        let mark = self.source.to_string();
        let configs = [(MIRROR_SOURCE, mark.as_str())];
        let topic = topics::new_topic(&self.source.topic, self.partitions, self.replicas, &configs);
        match topics::create(target, &topic, TIMEOUT_MS).await {
            Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => Ok(false),
            created => created.map(|()| true).map_err(Error::in_target),
        }
    }

    /// The controller accepts the name again before any client can notice the deletion. So the creation does not wait
    /// for the response to the deletion, and is repeated on a second connection meanwhile.
    async fn replace(&self, target: &mut Client, id: Uuid) -> Result<(), Error> {
        let mut creator = Client::new(target.config().clone(), Prng::new(0));
        let connect =
            async |client: &mut Client| client.connection(Target::Controller).await.map(drop);
        let connected = creator.retry("createTopics", connect).await;
        connected.map_err(Error::in_target)?;

        let is_deleting = Cell::new(true);
        let deletion = async {
            let deleted = self.delete(target, id).await;
            is_deleting.set(false);
            deleted
        };
        let creation = async {
            loop {
                let is_last_attempt = !is_deleting.get();
                if self.create(&mut creator).await? || is_last_attempt {
                    return Ok(());
                }
            }
        };
        let (deleted, created) = tokio::join!(deletion, creation);
        deleted.and(created)
    }

    async fn delete(&self, target: &mut Client, id: Uuid) -> Result<(), Error> {
        let ids = BTreeMap::from([(self.name(), id)]);
        let delete = async |target: &mut Client| {
            let results = topics::delete_once(target, &ids).await?;
            results
                .iter()
                .filter(|it| it.error_code != ErrorCode::UnknownTopicId.code())
                .try_for_each(|it| ClientError::check(it.error_code, it.error_message.as_deref()))
        };
        let Err(error) = target.retry("deleteTopics", delete).await else {
            return Ok(());
        };
        let reason = match error.code() {
            Some(ErrorCode::PolicyViolation) => {
                "it is protected. Remove it from topic.policy.protected.pattern first"
            }
            Some(ErrorCode::TopicAuthorizationFailed) => "this user may not delete it",
            // The deletion may still take effect, so the topic must not accept records.
            _ => return Err(Error::in_target(error)),
        };
        self.set_mark(target, None).await?;
        Err(self.refusal(reason))
    }
}
