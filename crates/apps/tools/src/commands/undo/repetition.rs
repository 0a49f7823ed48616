//! Decides whether a topic that is already returned is what a further command requests. Clients change its records and
//! offsets from then on, so the options are compared. They are the field `undo` of the topic's `mirror.configs`.

use milena_client::configs::{self, Detail, TOPIC};
use milena_client::{Client, Error, Target};
use milena_config::MIRROR_CONFIGS;
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::contents::Contents;
use super::flags::Command;

const FIELD: &str = "undo";

pub(super) async fn store(
    target: &mut Client,
    command: &Command,
    contents: &Contents,
) -> Result<(), Error> {
    let name = &command.topic;
    let described = configs::describe(target, Target::Any, TOPIC, name, Detail::Value).await?;
    let entry = described.iter().find(|it| *it.name == *MIRROR_CONFIGS);
    let parsed = entry.and_then(|it| serde_json::from_str(it.value.as_ref()?).ok());
    let Some(mut stored) = parsed.filter(Value::is_object) else {
        return Err(Error::NotKnown(format!("{name} has no {MIRROR_CONFIGS}")));
    };
    stored[FIELD] = json!({"options": command.result_flags(), "loss": !contents.losses.is_empty()});
    let change = configs::set_or_delete(MIRROR_CONFIGS, Some(&stored.to_string()));
    let resources = vec![configs::resource(TOPIC, name, vec![change])];
    configs::alter(target, Target::Controller, resources, None).await
}

/// A topic that release 0.4.0 has returned counts as returned without options.
pub(super) fn require_same(command: &Command, cluster: &Cluster) -> Result<(), String> {
    let text = cluster.config(MIRROR_CONFIGS).unwrap_or_default();
    let stored: Value = serde_json::from_str(text).unwrap_or_default();
    let earlier = stored[FIELD]["options"].as_str().unwrap_or_default();
    let requested = command.result_flags();
    let difference = if earlier != requested {
        let [earlier, requested] =
            [earlier, &requested].map(|it| if it.is_empty() { "the defaults" } else { it });
        format!("with {earlier}, and not with {requested}")
    } else if stored[FIELD]["loss"] == true && !command.accepts_loss {
        "with a loss, which --accept-loss allowed".into()
    } else {
        return Ok(());
    };
    Err(format!(
        "Nothing was changed, because an earlier command has returned {} {difference}. To return it again, save its new \
         records, delete it, and repeat this command.",
        command.topic
    ))
}
