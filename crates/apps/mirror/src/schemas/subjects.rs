//! Copies the configs of subjects, and handles the subjects that are aliases.
//!
//! A subject's config can make it an alias of another. The registry then redirects all requests for its versions, so
//! the mirror would read and change the wrong subject. But the alias can have versions of its own, whose ids old
//! records use. Those are read through `/schemas`, which is not redirected, and the alias is removed in the target
//! while they are imported.

use std::collections::{BTreeMap, BTreeSet};

use milena_protocol::Str;
use serde_json::Value;

use super::configs::{Config, is_alias};
use super::registry::VersionKey;
use super::{Copied, SchemaCopier};
use crate::Error;

impl SchemaCopier<'_> {
    /// Replaces the versions that were read through an alias with the subject's own that the target lacks, because old
    /// records use their ids. Returns the replaced ones.
    pub(super) async fn resolve_aliases(
        &self,
        versions: &mut BTreeMap<VersionKey, Value>,
    ) -> Result<BTreeMap<VersionKey, Copied>, Error> {
        let foreign = versions
            .iter()
            .filter(|(key, version)| version["subject"] != key.0);
        let subjects = foreign.map(|(key, _)| key.0.clone()).collect();
        let mut aliases = self.source.configs(subjects).await?;
        aliases.retain(|_, config| is_alias(config));
        let mut redirected = BTreeMap::new();
        for (key, version) in versions.extract_if(.., |key, _| aliases.contains_key(&key.0)) {
            redirected.insert(key, Copied::of(&version));
        }
        for subject in aliases.keys() {
            let copied = self.target.own_versions(subject).await?;
            let mut own = self.source.own_versions(subject).await?;
            own.retain(|key, version| copied.get(key).is_none_or(|it| it["id"] != version["id"]));
            versions.extend(own);
        }
        Ok(redirected)
    }

    /// Lets imports reach these subjects. [`SchemaCopier::copy_configs`] restores the aliases that the source has.
    pub(super) async fn remove_aliases(&self, subjects: BTreeSet<String>) -> Result<(), Error> {
        for (subject, config) in self.target.configs(subjects).await? {
            if is_alias(&config) {
                self.target.replace_config(&subject, &Config::new()).await?;
            }
        }
        Ok(())
    }

    /// No request lists the subjects that have only a config, as most aliases do. So the default subjects of each topic
    /// are looked up once. Returns a warning if that fails.
    pub(super) async fn find_unlisted(&mut self, topics: &[Str]) -> Option<String> {
        let new = topics
            .iter()
            .filter(|topic| self.topics.insert(Str::clone(topic)));
        let subjects = new.flat_map(|topic| [format!("{topic}-key"), format!("{topic}-value")]);
        let subjects = subjects.collect();
        match self.source.configs(subjects).await {
            Ok(mut found) => {
                found.retain(|_, config| !config.is_empty());
                self.topic_subjects.extend(found.into_keys());
                None
            }
            Err(error) => Some(format!(
                "The configs of subjects without versions are not copied: {error}"
            )),
        }
    }

    /// Copies the configs that are not copied yet, and in a full round those that have changed. Returns the failures,
    /// which keep no record back, and are retried in the next round.
    pub(super) async fn copy_configs(
        &mut self,
        is_full: bool,
        warnings: &mut Vec<String>,
    ) -> Vec<String> {
        let listed = self.copied.keys().map(|(subject, _)| subject);
        let mut subjects = BTreeSet::from_iter(listed.chain(&self.topic_subjects).cloned());
        self.configs.retain(|subject, _| subjects.contains(subject));
        subjects.retain(|subject| is_full || !self.configs.contains_key(subject));
        let found = match self.source.configs(subjects).await {
            Ok(found) => found,
            Err(error) => return vec![format!("cannot read the configs of the subjects: {error}")],
        };
        let mut errors = Vec::new();
        for (subject, config) in found {
            if self.configs.remove(&subject).as_ref() != Some(&config)
                && let Err(error) = self.copy_config(&subject, &config, warnings).await
            {
                errors.push(format!(
                    "cannot copy the config of subject {subject}: {error}"
                ));
                continue;
            }
            self.configs.insert(subject, config);
        }
        errors
    }

    /// A config that the source was never seen to have may be the operator's, so it is kept.
    async fn copy_config(
        &mut self,
        subject: &str,
        config: &Config,
        warnings: &mut Vec<String>,
    ) -> Result<(), Error> {
        if !config.is_empty() {
            self.target.replace_config(subject, config).await?;
            self.configured.insert(subject.into());
        } else if self.configured.contains(subject) {
            self.target.replace_config(subject, config).await?;
            self.configured.remove(subject);
        } else if !self.target.config(subject).await?.is_empty() {
            warnings.push(format!(
                "Subject {subject} has a config only in the target. Delete it there if it is outdated"
            ));
        }
        Ok(())
    }
}
