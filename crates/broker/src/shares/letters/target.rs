//! Where the dead letters of a group go.

use milena_base::{BrokerId, Now, TopicIdPartition};
use milena_protocol::Str;
use milena_protocol::create_topics_request::{CreatableTopic, CreatableTopicConfig};

use crate::events::reply::Outbox;
use crate::view::auto_create::{creation_of, with_broker_defaults};
use crate::view::{View, topics};

/// The partition that takes the letters of one partition.
pub(super) struct Target {
    pub id: TopicIdPartition,
    pub topic: Str,
    pub leader: BrokerId,
    /// `max.message.bytes`.
    pub bytes_max: usize,
}

/// Why there is none.
pub(super) enum Missing {
    /// Nothing will change that by itself.
    Never(String),
    /// It was asked for, or has no leader now.
    Now,
}

impl Target {
    /// The topic of this name, if the cluster's administrator and the topic's owner have opened it to share groups.
    pub fn of(
        view: &View,
        name: &str,
        partition: i32,
        now: Now,
        out: &mut Outbox,
    ) -> Result<Target, Missing> {
        let layers = view.layers();
        let config = layers.current();
        let prefix = config.text("errors.deadletterqueue.topic.name.prefix");
        let prefix = prefix.unwrap_or_default();
        if name.starts_with("__") || !topics::is_legal(name) || !name.starts_with(prefix) {
            let why =
                format!("{name:?} is no name for such a topic: it has to begin with {prefix:?}");
            return Err(Missing::Never(why));
        }
        let image = view.image();
        let Some(topic) = image.topics.named(name) else {
            if !config.boolean("errors.deadletterqueue.auto.create.topics.enable") {
                let why = format!("there is no topic {name}, and none is made by itself");
                return Err(Missing::Never(why));
            }
            create(view, name, now, out);
            return Err(Missing::Now);
        };
        let settings = view.topic_settings(&image, name);
        if !settings.errors_deadletterqueue_group_enable {
            let why = format!("topic {name} has errors.deadletterqueue.group.enable=false");
            return Err(Missing::Never(why));
        }
        let index = partition.rem_euclid(topic.partitions.len().max(1) as i32);
        let leader = topic.partitions.get(&index).map(|assigned| assigned.leader);
        let leader = leader.filter(|leader| *leader >= 0).ok_or(Missing::Now)?;
        Ok(Target {
            id: TopicIdPartition::new(topic.id, index),
            topic: topic.name.clone(),
            leader: BrokerId(leader),
            bytes_max: settings.max_message_bytes.max(0) as usize,
        })
    }
}

fn create(view: &View, name: &str, now: Now, out: &mut Outbox) {
    let config = |name: &'static str, value: &'static str| CreatableTopicConfig {
        name: name.into(),
        value: Some(value.into()),
    };
    let topic = CreatableTopic {
        configs: vec![
            config("errors.deadletterqueue.group.enable", "true"),
            config("message.timestamp.type", "CreateTime"),
        ],
        ..with_broker_defaults(&view.settings, name)
    };
    if let Some(request) = creation_of(view, [topic], now) {
        view.ask_controller(request, None, out);
    }
}
