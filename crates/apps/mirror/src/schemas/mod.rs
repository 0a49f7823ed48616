//! Copies schemas from the source's registry to the target's, with their ids and version numbers.
//!
//! A record names its schema by id, so a consumer can decode a copied record only if that id means the same in the
//! target. Each round lists the source's versions, and registers the missing ones in the mode `IMPORT`, in which the
//! caller chooses the id. A subject is in that mode only during the registration, unless the mirror is killed then
//! (`import_mode.rs`).
//!
//! Soft-deleted versions are copied too, because old records use their ids. Soft deletions are followed, because they
//! decide which version is the latest. A permanent deletion becomes a soft one, so an id never disappears from the
//! target.

mod configs;
mod import_mode;
mod pacing;
mod registry;
mod subjects;

use std::collections::{BTreeMap, BTreeSet};

use milena_base::percent;
use milena_http_client::Method;
use milena_protocol::Str;
use serde_json::{Value, json};

use crate::Error;
use configs::{Config, is_alias};
pub(crate) use configs::{NOT_COMPARED, compare_global_settings, copy_global_configs};
pub use registry::Registry;
use registry::{VersionKey, version_path};

/// The fields of a version that define it.
const FIELDS: [&str; 5] = ["schema", "schemaType", "references", "metadata", "ruleSet"];

/// After a failure, only the versions of one such chunk are read again.
const VERSIONS_PER_CHUNK: usize = 64;

/// The result of a round after which the target has every id of the source.
#[derive(Debug, Default)]
pub(crate) struct SchemaRound {
    pub imported: usize,
    pub warnings: Vec<String>,
    pub config_errors: Vec<String>,
}

/// A version that the target is known to have with the same id.
struct Copied {
    id: Value,
    is_deleted: bool,
}

impl Copied {
    fn of(version: &Value) -> Copied {
        Copied {
            id: version["id"].clone(),
            is_deleted: false,
        }
    }
}

pub(crate) struct SchemaCopier<'a> {
    source: &'a Registry,
    target: &'a Registry,
    copied: BTreeMap<VersionKey, Copied>,
    /// Copied versions that the source has deleted permanently, until they are soft-deleted in the target.
    removed: BTreeMap<VersionKey, Copied>,
    /// Versions that were read in a round that failed before their import.
    read: BTreeMap<VersionKey, Value>,
    /// The config that each subject has received in the target.
    configs: BTreeMap<String, Config>,
    /// The subjects that were seen with a config in the source. Only their configs are deleted in the target.
    configured: BTreeSet<String>,
    /// The topics whose default subjects were looked up, and those of these subjects that had a config.
    topics: BTreeSet<Str>,
    topic_subjects: BTreeSet<String>,
}

impl<'a> SchemaCopier<'a> {
    pub fn new([source, target]: &'a [Registry; 2]) -> SchemaCopier<'a> {
        SchemaCopier {
            source,
            target,
            copied: BTreeMap::new(),
            removed: BTreeMap::new(),
            read: BTreeMap::new(),
            configs: BTreeMap::new(),
            configured: BTreeSet::new(),
            topics: BTreeSet::new(),
            topic_subjects: BTreeSet::new(),
        }
    }

    /// The number of versions that are known to be copied.
    pub fn versions(&self) -> usize {
        self.copied.len()
    }

    /// Reads the listed versions that are not copied.
    async fn read_new(
        &mut self,
        listed: BTreeSet<VersionKey>,
    ) -> Result<BTreeMap<VersionKey, Value>, Error> {
        self.read.retain(|key, _| listed.contains(key));
        let is_new =
            |key: &VersionKey| !self.copied.contains_key(key) && !self.read.contains_key(key);
        let keys: Vec<VersionKey> = listed.into_iter().filter(is_new).collect();
        for keys in keys.chunks(VERSIONS_PER_CHUNK) {
            let found = self.read_source(keys.iter(), |version| version).await?;
            for (key, version) in keys.iter().zip(found) {
                let missing = || {
                    Error::Registry(format!(
                        "the source lists version {} of subject {}, but does not return it",
                        key.1, key.0
                    ))
                };
                self.read.insert(key.clone(), version.ok_or_else(missing)?);
            }
        }
        Ok(std::mem::take(&mut self.read))
    }

    /// The number of versions that the target lacks, and those that conflict with its own. It changes nothing.
    pub async fn plan(&mut self) -> Result<(usize, Vec<String>), Error> {
        let mut missing = 0;
        let mut conflicts = Vec::new();
        let mut versions = self.read_new(self.source.list().await?).await?;
        self.resolve_aliases(&mut versions).await?;
        for (key, version) in versions {
            let is_conflict = match self.has_version(&key, &version).await? {
                Some(is_same) => !is_same,
                None => {
                    missing += 1;
                    self.has_other_schema(&key, &version).await?
                }
            };
            conflicts.extend(is_conflict.then(|| conflict(&key, &version).to_string()));
        }
        Ok((missing, conflicts))
    }

    /// Whether the target's version has the same schema and id, or `None` if the target lacks it.
    async fn has_version(&self, key: &VersionKey, version: &Value) -> Result<Option<bool>, Error> {
        let Some(existing) = self.target.version(key).await? else {
            return Ok(None);
        };
        // Registries format a schema differently, so only a lookup shows whether other text is the same schema.
        let is_same = FIELDS.iter().all(|field| existing[field] == version[field]) || {
            let path = format!("/subjects/{}?deleted=true", percent::encode(&key.0));
            let found = self
                .target
                .call(Method::POST, &path, Some(&definition(version)))
                .await?;
            found.is_some_and(|found| found["id"] == version["id"])
        };
        Ok(Some(is_same && existing["id"] == version["id"]))
    }

    /// Whether the target uses the version's id for another schema.
    async fn has_other_schema(&self, key: &VersionKey, version: &Value) -> Result<bool, Error> {
        let context = key
            .0
            .strip_prefix(":.")
            .and_then(|rest| rest.split_once(':'));
        let context = percent::encode(&format!(
            ":.{}:",
            context.map_or("", |(context, _)| context)
        ));
        let path = format!(
            "/schemas/ids/{}/versions?deleted=true&subject={context}",
            version["id"]
        );
        let users = self.target.get(&path).await?.unwrap_or_default();
        let Some(subject) = users[0]["subject"].as_str() else {
            return Ok(false);
        };
        let path = format!("/subjects/{}?deleted=true", percent::encode(subject));
        let found = self
            .target
            .call(Method::POST, &path, Some(&definition(version)))
            .await?;
        Ok(found.is_none_or(|found| found["id"] != version["id"]))
    }

    /// Copies the versions that the target lacks, with the configs of their subjects, and then follows deletions. A full
    /// round follows all configs and deletions, even if no version is new. `topics` are the mirrored ones.
    pub async fn copy(&mut self, is_full: bool, topics: &[Str]) -> Result<SchemaRound, Error> {
        let listed = self.source.list().await?;
        self.find_removed(&listed);
        self.forget_replaced().await?;
        let mut versions = self.read_new(listed).await?;
        let changed = subjects_of(&versions);
        // The operator may have deleted such a subject in the target, with its config.
        self.configs.retain(|subject, _| !changed.contains(subject));

        let redirected = self.resolve_aliases(&mut versions).await?;
        self.remove_aliases(subjects_of(&versions)).await?;
        let imported = self.import_all(&versions).await;
        if imported.is_ok() {
            self.copied.extend(redirected);
        }

        let mut warnings = Vec::from_iter(self.find_unlisted(topics).await);
        let config_errors = self.copy_configs(is_full, &mut warnings).await;
        let imported = imported?;
        if is_full || !changed.is_empty() {
            warnings.extend(self.follow_deletions().await?);
        }
        Ok(SchemaRound {
            imported,
            warnings,
            config_errors,
        })
    }

    async fn read_source(
        &self,
        keys: impl Iterator<Item = &VersionKey>,
        extract: fn(Value) -> Value,
    ) -> Result<Vec<Option<Value>>, Error> {
        let paths = keys.map(|key| format!("{}?deleted=true", version_path(key)));
        self.source.get_all(paths.collect(), extract).await
    }

    /// A soft and a permanent deletion usually fall between the same two rounds. Only the other versions of a subject
    /// prove that, because a changed ACL or an emptied registry also hides a whole subject.
    fn find_removed(&mut self, listed: &BTreeSet<VersionKey>) {
        let subjects: BTreeSet<&str> = listed.iter().map(|key| &key.0[..]).collect();
        let unlisted = self.copied.extract_if(.., |key, _| !listed.contains(key));
        self.removed.extend(unlisted);
        self.removed.retain(|key, copied| {
            !copied.is_deleted && !listed.contains(key) && subjects.contains(&key.0[..])
        });
    }

    /// After a permanent deletion, a subject uses its last numbers again for other schemas. That can happen between two
    /// rounds, so the id of each subject's last copied version is read again.
    async fn forget_replaced(&mut self) -> Result<(), Error> {
        let last: BTreeMap<&str, &VersionKey> =
            self.copied.keys().map(|key| (&key.0[..], key)).collect();
        let ids = self
            .read_source(last.values().copied(), |version| version["id"].clone())
            .await?;
        let replaced = last
            .into_values()
            .zip(ids)
            .filter(|(key, id)| id.as_ref() != Some(&self.copied[*key].id));
        let replaced: BTreeSet<String> = replaced.map(|(key, _)| key.0.clone()).collect();
        self.copied
            .retain(|(subject, _), _| !replaced.contains(subject));
        Ok(())
    }

    /// Returns the number of versions that it registered. One that fails does not keep the others back.
    async fn import_all(&mut self, versions: &BTreeMap<VersionKey, Value>) -> Result<usize, Error> {
        let mut imported = BTreeMap::<&str, usize>::new();
        let mut failure = None;
        for key in import_order(versions) {
            match self.import(key, &versions[key]).await {
                Ok(is_new) => {
                    *imported.entry(&key.0).or_default() += usize::from(is_new);
                    self.copied.insert(key.clone(), Copied::of(&versions[key]));
                }
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        for subject in imported.keys() {
            if let Err(error) = self.target.end_import(subject).await {
                self.copied.retain(|(other, _), _| other != subject);
                failure = failure.or(Some(error));
            }
        }
        failure.map_or(Ok(imported.values().sum()), Err)
    }

    /// Returns false if the target already has the version.
    async fn import(&self, key: &VersionKey, version: &Value) -> Result<bool, Error> {
        let subject = percent::encode(&key.0);
        let id = &version["id"];
        if let Some(is_same) = self.has_version(key, version).await? {
            let is_same = is_same || self.has_unnormalized(key, version).await?;
            return is_same
                .then_some(false)
                .ok_or_else(|| conflict(key, version));
        }

        let mut body = definition(version);
        body["id"] = id.clone();
        body["version"] = key.1.into();
        let mode_path = format!("/mode/{subject}");
        self.begin_import(&key.0).await?;
        let path = format!("/subjects/{subject}/versions");
        let registered = self.target.require(Method::POST, &path, Some(&body)).await;
        self.target.call(Method::DELETE, &mode_path, None).await?;
        let registered = registered.map_err(|error| {
            import_failure(key, version, &format!("{error}. If another schema has that id, delete its subjects permanently in the target"))
        })?;
        (registered["id"] == *id)
            .then_some(true)
            .ok_or_else(|| conflict(key, version))
    }

    /// With `normalize`, a lookup misses the versions that were registered before it was set, except during an import.
    async fn has_unnormalized(&self, key: &VersionKey, version: &Value) -> Result<bool, Error> {
        if self.target.config(&key.0).await?.get("normalize") != Some(&Value::Bool(true))
            || self
                .target
                .version(key)
                .await?
                .is_none_or(|it| it["id"] != version["id"])
        {
            return Ok(false);
        }
        self.begin_import(&key.0).await?;
        let found = self.has_version(key, version).await;
        self.target.end_import(&key.0).await?;
        Ok(found? == Some(true))
    }

    async fn begin_import(&self, subject: &str) -> Result<(), Error> {
        let path = format!("/mode/{}?force=true", percent::encode(subject));
        let body = json!({"mode": "IMPORT"});
        self.target
            .require(Method::PUT, &path, Some(&body))
            .await
            .map(drop)
    }

    /// Soft-deletes the versions that are deleted in the source. Returns a warning for each that the target keeps.
    async fn follow_deletions(&mut self) -> Result<Vec<String>, Error> {
        let subjects = subjects_of(&self.copied);
        let live = self
            .source
            .versions_of(subjects.into_iter().collect(), false)
            .await?;

        // A version cannot be deleted before those that reference it, so passes follow while they delete any.
        loop {
            let mut warnings = Vec::new();
            let mut has_deleted = false;
            for (key, copied) in self.copied.iter_mut().chain(&mut self.removed) {
                let is_redirected = self.configs.get(&key.0).is_some_and(is_alias);
                if copied.is_deleted || is_redirected || live.contains(key) {
                    continue;
                }
                match self
                    .target
                    .call(Method::DELETE, &version_path(key), None)
                    .await
                {
                    Ok(_) => {
                        copied.is_deleted = true;
                        has_deleted = true;
                    }
                    Err(error) => warnings.push(format!(
                        "A schema version is deleted only in the source: {error}"
                    )),
                }
            }
            if warnings.is_empty() || !has_deleted {
                return Ok(warnings);
            }
        }
    }
}

fn subjects_of<T>(versions: &BTreeMap<VersionKey, T>) -> BTreeSet<String> {
    versions
        .keys()
        .map(|(subject, _)| subject.clone())
        .collect()
}

fn definition(version: &Value) -> Value {
    let fields = FIELDS.into_iter().filter(|field| !version[field].is_null());
    Value::Object(
        fields
            .map(|field| (field.into(), version[field].clone()))
            .collect(),
    )
}

fn import_failure((subject, number): &VersionKey, version: &Value, reason: &str) -> Error {
    let id = &version["id"];
    Error::Registry(format!(
        "version {number} of subject {subject} has the id {id} in the source, but {reason}"
    ))
}

fn conflict(key: &VersionKey, version: &Value) -> Error {
    let reason =
        "the target has another schema or id for it. Delete the subject permanently in the target";
    import_failure(key, version, reason)
}

/// Orders the versions so that each follows those that it references. Their ids do not show that, because they can
/// have been imported, and each context has its own.
fn import_order(versions: &BTreeMap<VersionKey, Value>) -> Vec<&VersionKey> {
    let mut order = Vec::new();
    let mut visited = BTreeSet::new();
    // The flag is set once the references of the version are on the stack.
    let mut stack: Vec<(&VersionKey, bool)> =
        versions.keys().rev().map(|key| (key, false)).collect();
    while let Some((key, is_expanded)) = stack.pop() {
        if is_expanded {
            order.push(key);
        } else if visited.insert(key) {
            stack.push((key, true));
            let references = versions[key]["references"].as_array().into_iter().flatten();
            let referenced = references.filter_map(|reference| {
                versions.get_key_value(&referenced_key(&key.0, reference)?)
            });
            stack.extend(referenced.map(|(key, _)| (key, false)));
        }
    }
    order
}

/// A reference that names no context is in that of its referrer, whose subject is then `:.CONTEXT:NAME`.
fn referenced_key(referrer: &str, reference: &Value) -> Option<VersionKey> {
    let subject = reference["subject"].as_str()?;
    let context = referrer
        .strip_prefix(":.")
        .and_then(|rest| rest.split_once(':'));
    let subject = match context {
        Some((context, _)) if !subject.starts_with(":.") => format!(":.{context}:{subject}"),
        _ => subject.trim_start_matches(":.:").into(),
    };
    Some((subject, reference["version"].as_i64()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_follows_its_references_in_any_context() {
        let version = |subject: &str, references: &[&str]| {
            let references = references
                .iter()
                .map(|subject| json!({"subject": subject, "version": 1}));
            (
                (subject.to_string(), 1),
                json!({"references": references.collect::<Value>()}),
            )
        };
        let versions = BTreeMap::from([
            version(":.x:a", &["b"]),
            version(":.x:b", &[":.:d", "already-copied"]),
            version("b", &["b"]),
            version("d", &[]),
        ]);
        let order: Vec<&str> = import_order(&versions)
            .iter()
            .map(|key| &key.0[..])
            .collect();
        assert_eq!(order, ["d", ":.x:b", ":.x:a", "b"]);
    }
}
