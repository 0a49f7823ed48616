//! Chooses the configs of a returning topic: one that is copied back into the cluster that once had it.
//!
//! That happens in `milena undo`, whose source is a restored copy of the cluster, and in a failback from a promoted
//! standby. The usual rules would set the source's defaults on the topic, such as a retention that no operator chose.
//! So a returning topic gets the configs that were set on it before, and inherits the others from its cluster again. It
//! is refused if most of its records would then expire at once.

use std::collections::BTreeMap;

use milena_base::MirrorState;
use milena_base::list_offsets::LATEST;
use milena_client::{Client, Error as ClientError, now_millis};
use milena_config::{MIRROR_CONFIGS, MirrorMark, REGISTRY_OWNED};
use milena_protocol::Str;

use crate::configs::{
    self, CLEANUP_POLICY, Changes, Owned, PRODUCER_KEYS, RETENTION_KEYS, RETENTION_MS, TopicConfigs,
};
use crate::promotion::offsets_at;
use crate::session::Session;
use crate::settings::Purpose;
use crate::shared::Shared;
use crate::stored::ConfigsJson;
use crate::topics::Timing;
use crate::{Compiled, Config, Error};

type OwnConfigs = BTreeMap<String, String>;

/// Whether a returning topic gets this config. Throttles name the brokers of one reassignment. A registry marks its
/// topic itself, and the `false` that has allowed the deletion would prevent that.
pub fn is_returned_config(key: &str) -> bool {
    !MirrorMark::has_key(key)
        && key != REGISTRY_OWNED
        && !key.ends_with(".replication.throttled.replicas")
}

/// The configs that an operator has set on a topic, or a mirror has copied.
pub(crate) fn own_configs(configs: &TopicConfigs) -> OwnConfigs {
    let own = configs
        .iter()
        .filter(|(key, value)| value.is_set_on_topic && is_returned_config(key));
    own.map(|(key, value)| (key.clone(), value.text.clone()))
        .collect()
}

/// The configs that a promoted topic had in the cluster that it was copied from, with the changes since the promotion.
fn configs_before_move(source: &TopicConfigs, target: &TopicConfigs) -> Option<OwnConfigs> {
    let mut own = ConfigsJson::read(&source.get(MIRROR_CONFIGS)?.text).source?;
    let owned = Owned::read(source)?;
    for (key, value) in source.iter().filter(|(key, _)| !configs::is_local(key)) {
        let must_match =
            RETENTION_KEYS.contains(&key.as_str()) || PRODUCER_KEYS.contains(&key.as_str());
        if let Some(text) = owned.operator_value(source, key) {
            own.insert(key.clone(), text.into());
        } else if !value.is_set_on_topic {
            if owned.has_key(key) {
                own.remove(key);
            }
            // The first mirror left this inherited only because the defaults were equal, so one of them has changed.
            if must_match
                && target
                    .get(key)
                    .is_some_and(|it| it.default_text() != Some(&value.text))
            {
                own.entry(key.clone()).or_insert_with(|| value.text.clone());
            }
        }
    }
    Some(own)
}

/// The changes after which the target has exactly these configs.
pub(crate) fn plan(own: &OwnConfigs, target: &TopicConfigs) -> Changes {
    let current = own_configs(target);
    // A broker does not describe an internal key until it is set.
    let differing = own
        .keys()
        .chain(current.keys())
        .filter(|key| own.get(*key) != current.get(*key));
    differing
        .map(|key| (key.clone(), own.get(key).cloned()))
        .collect()
}

/// Copies the configs of a topic that has started, and no records. A promotion does so only after the last record.
pub fn update_configs<'a>(config: &'a Config, name: &'a Str) -> Compiled<'a, Result<(), Error>> {
    Box::pin(async move {
        let shared = Shared::for_copying(config, Purpose::Promote);
        let mut session = Session::new(&shared);
        let catalog = session.discover().await?;
        let names = std::slice::from_ref(name);
        let mut failures = session
            .copy_configs(&catalog, names, Timing::Immediately)
            .await?;
        failures
            .pop_first()
            .map_or(Ok(()), |(_, error)| Err(Error::in_target(error)))
    })
}

impl Session<'_> {
    /// The configs that a topic gets if it returns to its former cluster.
    pub(crate) fn former_configs(
        &self,
        source: &TopicConfigs,
        target: &TopicConfigs,
    ) -> Option<OwnConfigs> {
        let [source_cluster, target_cluster] = &self.cluster_ids;
        if *source_cluster == milena_backup::copy_id(target_cluster) {
            return Some(own_configs(source));
        }
        let mark = MirrorMark::read(|key| Some(&source.get(key)?.text[..]));
        let is_failback = mark.state == MirrorState::Promoted
            && mark
                .source
                .is_some_and(|it| it.cluster_id == *target_cluster);
        // A former standby that protects the topic again has to follow the source's defaults.
        let is_standby = self.shared.selection().settings.is_standby;
        configs_before_move(source, target).filter(|_| is_failback && !is_standby)
    }

    /// Fails if the target would delete most records of a returning topic at once, after these changes.
    pub(crate) async fn check_expiry(
        &mut self,
        name: &Str,
        target: &TopicConfigs,
        changes: &Changes,
    ) -> Result<Option<ClientError>, Error> {
        let value = |key: &str| match changes.get(key) {
            Some(Some(text)) => Some(text.clone()),
            Some(None) => target.get(key)?.inherited.clone(),
            None => Some(target.get(key)?.text.clone()),
        };
        let expiry = Expiry::find(&mut self.source, name, value).await?;
        let refusal = expiry.filter(Expiry::is_refused).map(|expiry| {
            format!("{expiry}. Set a longer retention.ms on the topic in the target, which the mirror keeps")
        });
        Ok(refusal.map(ClientError::Config))
    }
}

/// The records of a topic that are older than a retention.
#[derive(Clone, Copy, Debug)]
pub struct Expiry {
    retention_ms: i64,
    expired: i64,
    total: i64,
}

impl std::fmt::Display for Expiry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Expiry {
            retention_ms,
            expired,
            total,
        } = self;
        write!(
            f,
            "{expired} of its {total} offsets are older than retention.ms={retention_ms}, and would expire at once"
        )
    }
}

impl Expiry {
    /// Returns `None` if no record of the source would expire in a topic whose configs `value` looks up.
    pub async fn find(
        source: &mut Client,
        name: &Str,
        value: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<Expiry>, Error> {
        let deletes = value(CLEANUP_POLICY).is_some_and(|it| configs::has_policy(&it, "delete"));
        let retention_ms = value(RETENTION_MS).and_then(|it| it.trim().parse::<i64>().ok());
        let Some(retention_ms) =
            retention_ms.filter(|ms| deletes && (0..now_millis()).contains(ms))
        else {
            return Ok(None);
        };
        let names = std::slice::from_ref(name);
        // Compaction can leave the log start offset far below the first record, which the time 0 finds.
        let starts = offsets_at(source, names, 0, false).await?;
        let end_offsets = offsets_at(source, names, LATEST, false).await?;
        let kept = offsets_at(source, names, now_millis() - retention_ms, false).await?;
        let mut expiry = Expiry {
            retention_ms,
            expired: 0,
            total: 0,
        };
        for (key, end) in end_offsets {
            let start = starts.get(&key).copied().filter(|it| *it >= 0);
            let start = start.unwrap_or(end);
            let first_kept = kept.get(&key).copied().filter(|it| *it >= 0);
            expiry.expired += first_kept.unwrap_or(end) - start;
            expiry.total += end - start;
        }
        Ok(Some(expiry).filter(|it| it.expired > 0))
    }

    /// The oldest records of every topic are about to expire, so only the loss of most of them is refused.
    pub fn is_refused(&self) -> bool {
        self.expired > self.total / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configs::Value;

    fn topic(own: &[(&str, &str)]) -> TopicConfigs {
        let defaults = [
            ("retention.ms", "7"),
            ("segment.ms", "1"),
            ("flush.ms", "1"),
            ("min.insync.replicas", "1"),
            (MIRROR_CONFIGS, ""),
        ];
        let values = defaults.map(|(key, default)| {
            let set = own.iter().find(|(name, _)| *name == key);
            let text = set.map_or(default, |(_, text)| text).into();
            (
                key.into(),
                Value {
                    text,
                    is_set_on_topic: set.is_some(),
                    inherited: Some(default.into()),
                },
            )
        });
        values.into()
    }

    #[test]
    fn a_failback_returns_the_former_configs_with_later_changes_but_no_copied_default() {
        let stored = r#"{"version":1,"configs":[["retention.ms","365"],["segment.ms","5"],["flush.ms","9"]],
            "source":{"segment.ms":"5","flush.ms":"9","min.insync.replicas":"2"}}"#;
        let standby = topic(&[
            ("retention.ms", "365"),
            ("segment.ms", "6"),
            (MIRROR_CONFIGS, stored),
        ]);
        let primary = topic(&[]);
        let changes = plan(&configs_before_move(&standby, &primary).unwrap(), &primary);
        let expected = [("min.insync.replicas", "2"), ("segment.ms", "6")];
        assert_eq!(
            changes,
            Changes::from(expected.map(|(key, value)| (key.into(), Some(value.into()))))
        );
    }

    #[test]
    fn former_configs_are_known_only_if_the_list_has_them() {
        let count = |stored: &str| {
            let former = configs_before_move(&topic(&[(MIRROR_CONFIGS, stored)]), &topic(&[]));
            former.map(|configs| configs.len())
        };
        assert_eq!(
            count(r#"{"configs":[],"version":1}"#),
            None,
            "release 0.3.0"
        );
        assert_eq!(count(r#"{"configs":[],"source":{},"version":1}"#), Some(0));
        assert_eq!(count(r#"{"source":{"flush.ms":"9"},"version":2}"#), Some(1));
        assert_eq!(count(r#"{"source":{"flush.ms":9},"version":1}"#), None);
    }
}
