//! The content of `_schemas` in memory, and the replay that builds it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use imbl::{OrdMap, OrdSet};
use milena_schemas::json::Json;

use super::definition::{Definition, Guid, integer};
use super::memory::memory_to_parse;
use super::record::{self, Key, Record, Skipped, missing};
use super::search::Hashes;
use super::subject::{self, GLOBAL_SCOPE};
use super::values::{Config, Level, Mode};

/// The settings that do not come from the topic.
#[derive(Debug, Clone)]
pub struct Options {
    /// The level of a subject that no configuration applies to.
    pub default_level: Level,
    /// The limit on the key and the value of one record. A topic of another registry can have a lower one.
    pub record_bytes_max: usize,
    /// Returned by `/v1/metadata/id`.
    pub cluster_id: String,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            default_level: Level::Backward,
            record_bytes_max: 4_000_000,
            cluster_id: String::new(),
        }
    }
}

/// A definition with its id. All versions with that id in one context share it.
#[derive(Debug)]
pub struct Stored {
    pub id: i32,
    pub guid: Guid,
    pub definition: Definition,
    /// In bytes, without its references.
    pub(super) memory_to_parse: usize,
    /// Computed by the first search that needs them.
    pub(super) hashes: OnceLock<Hashes>,
}

impl Stored {
    pub(super) fn new(id: i32, definition: Definition) -> Arc<Stored> {
        Arc::new(Stored {
            id,
            guid: definition.guid(),
            memory_to_parse: memory_to_parse(definition.format, definition.text.as_bytes()),
            definition,
            hashes: OnceLock::new(),
        })
    }
}

/// One version of a subject. Cloning it is cheap.
#[derive(Debug, Clone)]
pub struct Version {
    pub subject: Arc<str>,
    pub number: i32,
    /// Soft deleted: hidden from lists and checks, while its id still resolves.
    pub is_deleted: bool,
    pub schema: Arc<Stored>,
}

/// A subject and a version number.
pub(super) type VersionKey = (Arc<str>, i32);

#[derive(Debug, Clone, Default)]
pub(super) struct Context {
    /// The highest id that was ever used.
    pub max_id: i32,
    pub users: OrdSet<(i32, VersionKey)>,
    pub ids: OrdSet<(Guid, i32)>,
    /// Whether the context has a `CONTEXT` record.
    pub is_declared: bool,
}

/// Cloning is cheap, because the large collections share their nodes.
#[derive(Debug, Clone, Default)]
pub struct State {
    pub options: Options,
    pub(super) subjects: OrdMap<Arc<str>, BTreeMap<i32, Version>>,
    pub(super) contexts: BTreeMap<String, Context>,
    /// For each referenced version, the versions that refer to it.
    pub(super) referrers: OrdMap<VersionKey, BTreeSet<VersionKey>>,
    pub(super) configs: OrdMap<String, Config>,
    pub(super) modes: OrdMap<String, Mode>,
    /// No context assigns an id up to this one. See [`State::skip_ids`].
    pub(super) id_floor: i32,
    /// Whether the topic has lost its beginning, and no record shows any id since. Records may still use the lost ids.
    pub are_ids_lost: bool,
    /// The bytes of keys that another registry spelled differently. A delete needs a tombstone for each spelling.
    spellings: OrdMap<Key, Vec<Box<[u8]>>>,
}

impl State {
    pub fn new(options: Options) -> State {
        State {
            options,
            ..State::default()
        }
    }

    /// Applies the record at `offset`. An error means that the record was skipped and the state is unchanged, except
    /// that an id in it is never assigned again.
    pub fn replay(
        &mut self,
        offset: i64,
        key_bytes: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), Skipped> {
        let key_json = record::parse(key_bytes)?;
        let key = Key::decode(&key_json)?;
        match value.filter(|bytes| !bytes.is_empty() && key != Key::Noop) {
            Some(value) => {
                if let Some(expected_offset) = key_json
                    .get("seq")
                    .and_then(Json::number)
                    .filter(|seq| *seq != offset)
                {
                    return Err(Skipped::LostRace(expected_offset));
                }
                self.put(&key, &record::parse(value)?)?;
                if key_bytes != key.encode() {
                    let spellings = self.spellings.entry(key).or_default();
                    spellings.retain(|it| **it != *key_bytes);
                    spellings.push(key_bytes.into());
                }
            }
            None => {
                self.remove(&key);
                if let Some(spellings) = self.spellings.get_mut(&key) {
                    spellings.retain(|it| **it != *key_bytes);
                }
            }
        }
        Ok(())
    }

    fn put(&mut self, key: &Key, value: &Json) -> Result<(), Skipped> {
        let required = |key| integer(value, key)?.ok_or_else(|| missing(key));
        match key {
            Key::Schema(subject, number) => {
                return self.put_version(subject, *number, required("id")?, value);
            }
            Key::Config(scope) => {
                self.configs
                    .insert(scope.clone(), Config::from_record(value)?);
            }
            Key::Mode(scope) => {
                let mode = Mode::parse(value.text("mode").ok_or_else(|| missing("mode"))?)?;
                self.modes.insert(scope.clone(), mode);
            }
            Key::DeleteSubject(subject) => {
                // Some of Redpanda's releases omit the version, and mean all versions.
                let last = integer(value, "version")?.unwrap_or(i32::MAX);
                if let Some(versions) = self.subjects.get_mut(subject.as_str()) {
                    versions
                        .range_mut(..=last)
                        .for_each(|(_, version)| version.is_deleted = true);
                }
            }
            Key::ClearSubject(scope) => {
                let deleted: Vec<Version> = self
                    .in_scope(scope)
                    .filter(|it| it.is_deleted)
                    .cloned()
                    .collect();
                deleted
                    .iter()
                    .for_each(|it| self.remove_version(&it.subject, it.number));
            }
            Key::Context(context) => self.context_mut(context).is_declared = true,
            Key::MaxId(context) => self.reserve_id(context, record::read_max_id(value)?),
            Key::Noop => {}
        }
        Ok(())
    }

    fn remove(&mut self, key: &Key) {
        match key {
            Key::Schema(subject, number) => self.remove_version(subject, *number),
            Key::Config(scope) => {
                self.configs.remove(scope);
            }
            Key::Mode(scope) => {
                self.modes.remove(scope);
            }
            Key::Context(context) => self.context_mut(context).is_declared = false,
            Key::DeleteSubject(_) | Key::ClearSubject(_) | Key::MaxId(_) | Key::Noop => {}
        }
    }

    fn context_mut(&mut self, context: &str) -> &mut Context {
        self.contexts.entry(context.into()).or_default()
    }

    fn reserve_id(&mut self, context: &str, id: i32) {
        self.are_ids_lost = false;
        let context = self.context_mut(context);
        context.max_id = context.max_id.max(id);
    }

    /// Prevents the next `count` ids from being assigned, also in contexts that are not known.
    pub fn skip_ids(&mut self, count: i32) {
        let used = self.contexts.values().map(|context| context.max_id);
        // Imported ids can be close to the limit, and must not use up the ids of other contexts.
        let highest = used.filter(|id| *id < i32::MAX / 2).max().unwrap_or(0);
        self.id_floor = highest.max(self.id_floor).saturating_add(count);
        for context in self.contexts.values_mut() {
            if context.max_id >= i32::MAX / 2 {
                context.max_id = context.max_id.checked_add(count).unwrap_or(context.max_id);
            }
        }
    }

    /// Prevents the ids that `earlier` has seen from being assigned.
    pub fn reserve_ids_of(&mut self, earlier: &State) {
        self.id_floor = self.id_floor.max(earlier.id_floor);
        for (name, context) in &earlier.contexts {
            self.reserve_id(name, context.max_id);
        }
    }

    fn put_version(
        &mut self,
        subject: &str,
        number: i32,
        id: i32,
        value: &Json,
    ) -> Result<(), Skipped> {
        let context = subject::context(subject);
        self.reserve_id(context, id);
        value.text("schema").ok_or_else(|| missing("schema"))?;
        let definition = Definition::from_json(value)?;
        let is_deleted = value.get("deleted") == Some(&Json::Bool(true));
        let is_rewrite = self
            .version_at(subject, number)
            .is_some_and(|it| it.schema.id == id);
        let schema = match self.users(context, id).next().map(|it| &it.schema) {
            Some(known) if known.definition == definition || (is_rewrite && is_deleted) => {
                known.clone()
            }
            Some(_) => return Err(Skipped::IdConflict(id)),
            None => Stored::new(id, definition),
        };
        self.remove_version(subject, number);
        let subject = self
            .subjects
            .get_key_value(subject)
            .map_or_else(|| subject.into(), |it| it.0.clone());
        let version = Version {
            subject: subject.clone(),
            number,
            is_deleted,
            schema,
        };
        let context = self.context_mut(context);
        context.users.insert((id, version.version_key()));
        context.ids.insert((version.schema.guid, id));
        for target in version.targets() {
            self.referrers
                .entry(target)
                .or_default()
                .insert(version.version_key());
        }
        self.subjects
            .entry(subject)
            .or_default()
            .insert(number, version);
        Ok(())
    }

    fn remove_version(&mut self, subject: &str, number: i32) {
        let Some(versions) = self.subjects.get_mut(subject) else {
            return;
        };
        let Some(version) = versions.remove(&number) else {
            return;
        };
        if versions.is_empty() {
            self.subjects.remove(subject);
        }
        let context = subject::context(subject);
        let id = version.schema.id;
        self.context_mut(context)
            .users
            .remove(&(id, version.version_key()));
        if self.users(context, id).next().is_none() {
            self.context_mut(context)
                .ids
                .remove(&(version.schema.guid, id));
        }
        for target in version.targets() {
            let referrers = self.referrers.entry(target.clone()).or_default();
            referrers.remove(&version.version_key());
            if referrers.is_empty() {
                self.referrers.remove(&target);
            }
        }
    }

    pub(super) fn version_at(&self, subject: &str, number: i32) -> Option<&Version> {
        self.subjects.get(subject)?.get(&number)
    }

    /// All versions that have this id in this context, including the soft-deleted ones.
    pub fn users<'a>(
        &'a self,
        context: &str,
        id: i32,
    ) -> impl Iterator<Item = &'a Version> + use<'a> {
        let first = (id, (Arc::default(), i32::MIN));
        let users = self
            .contexts
            .get(context)
            .map(|it| it.users.range(first..))
            .into_iter()
            .flatten();
        users
            .take_while(move |it| it.0 == id)
            .filter_map(|(_, (subject, number))| self.version_at(subject, *number))
    }

    /// All versions of a subject, of a context, or of every context.
    pub(super) fn in_scope<'a>(&'a self, scope: &'a str) -> impl Iterator<Item = &'a Version> {
        let (context, name) = subject::split(scope);
        let is_inside =
            move |subject: &str| scope == GLOBAL_SCOPE || subject::context(subject) == context;
        let all_subjects = name.is_empty().then(|| {
            self.subjects
                .iter()
                .filter(move |&(name, _)| is_inside(name))
                .map(|(_, subject)| subject)
        });
        let single = self.subjects.get(scope).filter(|_| !name.is_empty());
        all_subjects
            .into_iter()
            .flatten()
            .chain(single)
            .flat_map(BTreeMap::values)
    }

    /// The tombstones for a key, in each of its spellings.
    pub(super) fn tombstones(&self, key: &Key) -> Vec<Record> {
        let others = self
            .spellings
            .get(key)
            .into_iter()
            .flatten()
            .map(|it| it.to_vec());
        others
            .chain([key.encode()])
            .map(|key| Record { key, value: None })
            .collect()
    }
}

impl Version {
    pub fn context(&self) -> &str {
        subject::context(&self.subject)
    }

    pub(crate) fn version_key(&self) -> VersionKey {
        (self.subject.clone(), self.number)
    }

    pub(super) fn key(&self) -> Key {
        Key::Schema(self.subject.to_string(), self.number)
    }

    /// The versions that it refers to directly.
    pub(crate) fn targets(&self) -> impl Iterator<Item = VersionKey> {
        let references = self.schema.definition.references.iter();
        references.map(|it| {
            (
                subject::within(self.context(), &it.subject).into(),
                it.version,
            )
        })
    }

    pub(super) fn record(&self) -> Record {
        let head = [
            ("subject", Json::from(&*self.subject)),
            ("version", self.number.into()),
            ("id", self.schema.id.into()),
        ];
        // The oldest registries know only Avro, and reject a record that names a type.
        let is_needed =
            |(key, value): &(&str, Json)| (*key, value.as_str()) != ("schemaType", Some("AVRO"));
        let members = head
            .into_iter()
            .chain(self.schema.definition.members())
            .filter(is_needed);
        Record::new(
            &self.key(),
            members.chain([("deleted", self.is_deleted.into())]),
        )
    }
}
