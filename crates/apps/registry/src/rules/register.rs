//! Registers a schema, looks one up, and checks its compatibility.

use milena_schemas::json::Json;
use milena_schemas::{Budget, Dependency, Format, Incompatibility, Schema};

use super::contract::{self, VERSION_PROPERTY};
use super::definition::{Definition, integer};
use super::error::{Error, Result};
use super::query::{Filter, VersionSelector};
use super::record::{Decision, Key, Record, context_members};
use super::references::dependencies;
use super::reserved;
use super::state::{State, Stored, Version};
use super::subject::{self, DEFAULT_CONTEXT};
use super::values::Config;

/// The kinds of difference that the policy `LENIENT` accepts in JSON Schema.
const LENIENT: [&str; 9] = [
    "ADDITIONAL_PROPERTIES_NARROWED",
    "ADDITIONAL_PROPERTIES_REMOVED",
    "UNEVALUATED_PROPERTIES_NARROWED",
    "UNEVALUATED_PROPERTIES_REMOVED",
    "REQUIRED_PROPERTY_WITH_DEFAULT_ADDED_TO_OPEN_CONTENT_MODEL",
    "OPTIONAL_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
    "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL",
    "PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
    "PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
];

/// A schema in a request.
#[derive(Debug, Clone, Default)]
pub struct Proposal {
    /// In a registration, an empty text means the text of the latest version.
    pub definition: Definition,
    /// Required in the mode `IMPORT`, and not permitted in any other.
    pub id: Option<i32>,
    /// Outside an import, a number must be the next version, and `Latest` matches only the latest existing version.
    pub version: Option<VersionSelector>,
    /// Normalizes the schema even if the configuration does not.
    pub normalize: bool,
    /// Registers the schema without checking its compatibility.
    pub force: bool,
    /// Requests that the schema inherits the inline tags of the latest version.
    pub propagates_tags: bool,
}

impl Proposal {
    pub fn from_json(json: &Json, normalize: bool) -> Result<Proposal> {
        let has_items = |key| json.get(key).is_some_and(|it| !it.items().is_empty());
        if has_items("schemaTagsToAdd") || has_items("schemaTagsToRemove") {
            return Err(Error::NotPermitted(
                "Editing the tags of a schema is not supported".into(),
            ));
        }
        let version = integer(json, "version")?.filter(|number| *number != 0);
        let definition = Definition::from_json(json)?;
        contract::check_rule_set(&definition.rule_set)?;
        Ok(Proposal {
            definition,
            id: integer(json, "id")?.filter(|id| *id >= 0),
            version: version
                .map(|number| VersionSelector::parse(&number.to_string()))
                .transpose()?,
            normalize,
            force: false,
            propagates_tags: json.get("propagateSchemaTags") == Some(&Json::Bool(true)),
        })
    }

    /// Whether a version has the id and the number that the proposal requires, if any.
    pub fn selects(&self, version: &Version, latest: &Version) -> bool {
        let has_number = match self.version {
            None => true,
            Some(VersionSelector::Latest) => version.number == latest.number,
            Some(VersionSelector::Number(number)) => version.number == number,
        };
        has_number && self.id.is_none_or(|id| id == version.schema.id)
    }
}

/// A proposal whose text has been parsed and printed, and whose references have version numbers.
pub(super) struct Candidate {
    pub definition: Definition,
    pub schema: Schema,
}

/// Fills in metadata and rules from the previous version and from the configured defaults and overrides.
fn inherit(definition: &mut Definition, previous: Option<&Version>, config: &Config) -> Result<()> {
    let previous = previous.map(|it| &it.schema.definition);
    let merged = |specified: &Json, previous: Option<&Json>, [default, override_key]: [&str; 2]| {
        let specific = previous
            .filter(|_| *specified == Json::Null)
            .unwrap_or(specified);
        contract::merge(
            &contract::merge(config.get(default), specific),
            config.get(override_key),
        )
    };
    let metadata = merged(
        &definition.metadata,
        previous.map(|it| &it.metadata),
        ["defaultMetadata", "overrideMetadata"],
    );
    let rules = merged(
        &definition.rule_set,
        previous.map(|it| &it.rule_set),
        ["defaultRuleSet", "overrideRuleSet"],
    );
    definition.metadata = contract::metadata(&metadata)?;
    definition.rule_set = contract::rule_set(&rules)?;
    Ok(())
}

fn describe(found: &Incompatibility, reader: &str, writer: &str) -> String {
    let Incompatibility { kind, path, reason } = found;
    format!(
        "{{errorType:'{kind}', description:'At path {path}, {reason}', \
         additionalInfo:'the reader is the {reader} schema and the writer is the {writer} schema'}}"
    )
}

fn describe_unparsable(version: &Version, error: &Error) -> String {
    format!(
        "{{errorType:'OLD_SCHEMA_UNPARSABLE', description:'Version {} cannot be compared ({error})', \
         additionalInfo:'delete that version, or register the new one with force=true'}}",
        version.number
    )
}

impl State {
    pub(super) fn normalizes(&self, subject: &str, proposal: &Proposal, config: &Config) -> bool {
        (proposal.normalize || config.flag("normalize") == Some(true))
            && !self.mode_in_effect(subject).is_import()
    }

    /// The proposed definition, in which each reference has the number of a version that passes the filter.
    pub(super) fn with_versions(
        &self,
        subject: &str,
        proposal: &Proposal,
        filter: Filter,
    ) -> Result<Definition> {
        let mut definition = proposal.definition.clone();
        if definition.text.trim().is_empty() {
            return Err(Error::InvalidSchema("Empty schema".into()));
        }
        for reference in &mut definition.references {
            reference.version = self
                .target(subject::context(subject), reference, filter)?
                .number;
        }
        Ok(definition)
    }

    /// If `is_new`, the schema is validated strictly and cannot refer to a deleted version.
    pub(super) fn candidate(
        &self,
        subject: &str,
        proposal: &Proposal,
        config: &Config,
        is_new: bool,
    ) -> Result<Candidate> {
        let filter = if is_new { Filter::Live } else { Filter::All };
        let mut definition = self.with_versions(subject, proposal, filter)?;
        let resolved = self.resolve(subject::context(subject), &definition.references)?;
        let dependencies = dependencies(&resolved);
        let is_strict = is_new && config.flag("validateNewSchemas") != Some(false);
        let schema = if is_strict {
            parse_strictly(&definition, &dependencies)?
        } else {
            Schema::parse_stored(definition.format, &definition.text, &dependencies)?
        };
        if is_new && config.flag("validateFields") == Some(true) {
            schema.validate_fields()?;
        }
        if self.normalizes(subject, proposal, config) {
            definition.text = schema.normalized_text()?;
            definition.references.sort();
            definition.references.dedup();
        } else {
            definition.text = schema.text().into();
        }
        Ok(Candidate { definition, schema })
    }

    /// Finds the version of a subject that has the proposed schema.
    pub fn look_up(&self, subject: &str, proposal: &Proposal, filter: Filter) -> Result<&Version> {
        self.require_subject(subject, filter)?;
        let versions: Vec<&Version> = self.versions(subject, filter).collect();
        self.look_up_among(subject, proposal, &versions)
    }

    /// Like [`State::look_up`], for some of the subject's versions, oldest first.
    pub fn look_up_among<'a>(
        &self,
        subject: &str,
        proposal: &Proposal,
        versions: &[&'a Version],
    ) -> Result<&'a Version> {
        if proposal.definition.text.trim().is_empty() {
            return Err(Error::SchemaNotFound(None));
        }
        let config = self.config_in_effect(subject);
        let mut search = self.search(subject, proposal, &config)?;
        if let Some(found) = self.find(versions.iter().copied(), &search) {
            return Ok(found);
        }
        let latest = self.versions(subject, Filter::Live).next_back();
        inherit(&mut search.definition, latest, &config)?;
        self.find(versions.iter().copied(), &search)
            .ok_or(search.error.unwrap_or(Error::SchemaNotFound(None)))
    }

    /// Returns the reasons why a proposal is incompatible with one version, or with all versions that the subject's
    /// level covers. A subject without versions accepts every valid schema.
    pub fn check(
        &self,
        subject: &str,
        proposal: &Proposal,
        against: Option<VersionSelector>,
    ) -> Result<Vec<String>> {
        let live = self.versions(subject, Filter::Live).rev();
        let earlier: Vec<&Version> = match against {
            None => live.collect(),
            Some(VersionSelector::Latest) => live.take(1).collect(),
            Some(selector) => vec![
                self.version(subject, selector, Filter::Live)
                    .map_err(|_| Error::VersionNotFound(selector.number()))?,
            ],
        };
        let config = self.config_in_effect(subject);
        let candidate = self.candidate(subject, proposal, &config, true)?;
        self.compatibility_errors(&candidate, &config, &earlier)
    }

    /// The reasons why a schema cannot follow the `earlier` versions, which start with the newest.
    fn compatibility_errors(
        &self,
        new: &Candidate,
        config: &Config,
        earlier: &[&Version],
    ) -> Result<Vec<String>> {
        let validates_fields = config.flag("validateFields") == Some(true);
        let mut messages = Vec::new();
        if validates_fields {
            messages = reserved::conflicts(new, earlier.first().map(|it| &it.schema.definition));
        }
        messages.extend(self.incompatibilities(new, config, earlier.iter().copied())?);
        if !messages.is_empty() {
            let level = config.level().unwrap_or_default().name();
            messages.push(format!(
                "{{validateFields: '{validates_fields}', compatibility: '{level}'}}"
            ));
        }
        Ok(messages)
    }

    /// The check ends at the first version that is incompatible or cannot be compared.
    fn incompatibilities<'a>(
        &self,
        new: &Candidate,
        config: &Config,
        earlier: impl Iterator<Item = &'a Version>,
    ) -> Result<Vec<String>> {
        let level = config.level().unwrap_or_default();
        let group = |it: &Definition| {
            contract::property(&it.metadata, config.get("compatibilityGroup").as_str()?)
                .map(String::from)
        };
        let policy = config
            .get("compatibilityPolicy")
            .as_str()
            .unwrap_or_default();
        let is_lenient =
            policy.eq_ignore_ascii_case("LENIENT") && new.definition.format == Format::Json;
        let is_relevant =
            |found: &&Incompatibility| !is_lenient || !LENIENT.contains(&found.kind.as_str());
        let budget = &mut Budget::for_compatibility();
        let earlier = earlier.filter(|it| group(&it.schema.definition) == group(&new.definition));
        for version in earlier.take(level.versions_checked()) {
            let definition = &version.schema.definition;
            let old = match self.parse(version) {
                Ok(old) => old,
                Err(error) => return Ok(vec![describe_unparsable(version, &error)]),
            };
            let referenced = self.resolve(version.context(), &definition.references)?;
            let referenced = referenced
                .iter()
                .map(|(_, version)| version.schema.definition.text.len());
            budget.spend((definition.text.len() + referenced.sum::<usize>()) / 8)?;
            let mut messages = Vec::new();
            if level.is_backward() {
                let found = new.schema.check_reads(&old, budget)?;
                messages.extend(
                    found
                        .iter()
                        .filter(is_relevant)
                        .map(|it| describe(it, "new", "old")),
                );
            }
            if level.is_forward() {
                let found = old.check_reads(&new.schema, budget)?;
                messages.extend(
                    found
                        .iter()
                        .filter(is_relevant)
                        .map(|it| describe(it, "old", "new")),
                );
            }
            if !messages.is_empty() {
                messages.push(format!("{{oldSchemaVersion: {}}}", version.number));
                messages.push(format!("{{oldSchema: '{:.2000}'}}", definition.text));
                return Ok(messages);
            }
        }
        Ok(Vec::new())
    }

    /// Registers a schema. If the subject already has it, the answer is that version, and there are no records.
    pub fn register(&self, subject: &str, proposal: &Proposal) -> Result<Decision<Version>> {
        subject::check(subject)?;
        let config = self.config_in_effect(subject);
        let mut proposal = proposal.clone();
        let latest = self.versions(subject, Filter::Live).next_back();
        if let Some(latest) = latest.filter(|_| proposal.definition.text.trim().is_empty()) {
            let Definition {
                format,
                text,
                references,
                ..
            } = latest.schema.definition.clone();
            proposal.definition = Definition {
                format,
                text,
                references,
                ..proposal.definition
            };
        }
        let existing = self.find_existing(subject, &proposal, &config)?;
        if let Some(latest) = latest.filter(|_| proposal.propagates_tags) {
            self.require_no_tags_to_propagate(latest, existing)?;
        }
        if let Some(existing) = existing {
            return Ok(Decision {
                records: Vec::new(),
                result: existing.clone(),
            });
        }
        self.require_writable(subject)?;
        let is_import = self.mode_in_effect(subject).is_import();
        if is_import != proposal.id.is_some() {
            let mode = if is_import { "read-write" } else { "import" };
            return Err(Error::NotPermitted(format!(
                "Subject {subject} is not in {mode} mode"
            )));
        }
        let (definition, number) = if is_import {
            let definition = self.import_definition(subject, &proposal, &config)?;
            (
                definition,
                self.version_number(subject, proposal.version, true)?,
            )
        } else {
            self.check_new_version(subject, &proposal, &config)?
        };
        let id = self.id_for(subject::context(subject), &definition, proposal.id)?;
        self.append(Version {
            subject: subject.into(),
            number,
            is_deleted: false,
            schema: Stored::new(id, definition),
        })
    }

    /// Tags cannot be copied into another schema. Dropping them instead could turn off a rule that encrypts a field.
    fn require_no_tags_to_propagate(
        &self,
        latest: &Version,
        existing: Option<&Version>,
    ) -> Result<()> {
        let is_repeat = existing.is_some_and(|version| version.number == latest.number);
        if is_repeat || !self.parse(latest)?.has_tags() {
            return Ok(());
        }
        Err(Error::NotPermitted(format!(
            "Propagating the tags of version {} is not supported: add them to the new schema, and turn off \
             propagate.schema.tags",
            latest.number
        )))
    }

    /// An import stores a text that cannot be parsed as it is, so that it can copy whatever another registry has.
    fn import_definition(
        &self,
        subject: &str,
        proposal: &Proposal,
        config: &Config,
    ) -> Result<Definition> {
        let sent = self.with_versions(subject, proposal, Filter::All)?;
        if let Ok(candidate) = self.candidate(subject, proposal, config, false) {
            return self.with_known_text(subject, candidate);
        }
        // Earlier releases stored such a schema in its printed form, if its syntax was valid.
        let printed = Schema::unchecked_text(sent.format, &sent.text);
        let mut users = proposal
            .id
            .into_iter()
            .flat_map(|id| self.users(subject::context(subject), id));
        Ok(match (printed, users.next()) {
            (Ok(text), Some(known)) if known.schema.definition.text == text => {
                Definition { text, ..sent }
            }
            _ => sent,
        })
    }

    /// The definition and the number of a new version, if it is valid and compatible.
    fn check_new_version(
        &self,
        subject: &str,
        proposal: &Proposal,
        config: &Config,
    ) -> Result<(Definition, i32)> {
        let mut candidate = self.candidate(subject, proposal, config, true)?;
        let number = self.version_number(subject, proposal.version, false)?;
        let earlier: Vec<&Version> = self.versions(subject, Filter::Live).rev().collect();
        let definition = &mut candidate.definition;
        inherit(definition, earlier.first().copied(), config)?;
        if proposal.version.is_some()
            || contract::property(&definition.metadata, VERSION_PROPERTY).is_some()
        {
            definition.metadata = contract::with_version(&definition.metadata, Some(number))?;
        }
        if !proposal.force {
            let messages = self.compatibility_errors(&candidate, config, &earlier)?;
            if !messages.is_empty() {
                let subject = subject.into();
                return Err(Error::Incompatible { subject, messages });
            }
        }
        if self.normalizes(subject, proposal, config) {
            return Ok((candidate.definition, number));
        }
        Ok((self.with_known_text(subject, candidate)?, number))
    }

    /// If an earlier release stored this schema with another text in any subject, that text and its id are used again.
    fn with_known_text(&self, subject: &str, candidate: Candidate) -> Result<Definition> {
        let Candidate { definition, schema } = candidate;
        let texts = schema.known_texts(false)?.into_iter();
        let mut known = texts.map(|text| Definition {
            text,
            ..definition.clone()
        });
        let has_id = |it: &Definition| {
            self.ids_in(subject::context(subject), it.guid())
                .next()
                .is_some()
        };
        Ok(known.find(has_id).unwrap_or(definition))
    }

    /// The live version that makes a registration a repeat. A repeat succeeds in every mode.
    fn find_existing(
        &self,
        subject: &str,
        proposal: &Proposal,
        config: &Config,
    ) -> Result<Option<&Version>> {
        let Some(latest) = self.versions(subject, Filter::Live).next_back() else {
            return Ok(None);
        };
        let mut search = self.search(subject, proposal, config)?;
        // If a subject has only the text that is not normalized, Confluent's registry adds the normalized one.
        search.matches_sent_text =
            search.error.is_some() || !self.normalizes(subject, proposal, config);
        let eligible = || {
            let live = self.versions(subject, Filter::Live);
            live.filter(|version| proposal.selects(version, latest))
        };
        let settings = [
            "defaultMetadata",
            "overrideMetadata",
            "defaultRuleSet",
            "overrideRuleSet",
        ];
        let is_literal =
            proposal.id.is_some() || settings.iter().all(|key| *config.get(key) == Json::Null);
        let literal = is_literal.then(|| self.find(eligible(), &search)).flatten();
        if literal.is_some() || proposal.id.is_some() {
            return Ok(literal);
        }
        inherit(&mut search.definition, Some(latest), config)?;
        match (self.find(eligible(), &search), search.error) {
            (None, Some(error)) => Err(error),
            (found, _) => Ok(found),
        }
    }

    fn version_number(
        &self,
        subject: &str,
        requested: Option<VersionSelector>,
        is_import: bool,
    ) -> Result<i32> {
        let last = self
            .versions(subject, Filter::All)
            .next_back()
            .map_or(0, |it| it.number);
        match (requested, last.checked_add(1)) {
            (Some(VersionSelector::Number(number)), next) if is_import || Some(number) == next => {
                Ok(number)
            }
            (Some(VersionSelector::Number(_)), _) => Err(Error::InvalidSchema(
                "Version is not one more than previous version".into(),
            )),
            (_, next) => next.ok_or_else(|| {
                Error::NotPermitted(format!("Subject {subject} has no version numbers left"))
            }),
        }
    }

    fn id_for(
        &self,
        context: &str,
        definition: &Definition,
        requested: Option<i32>,
    ) -> Result<i32> {
        // Definitions are compared in full, because MD5 collisions can be constructed and the hash omits the type.
        let is_same = |id| {
            self.users(context, id)
                .next()
                .map(|it| it.schema.definition == *definition)
        };
        match requested {
            Some(id) if is_same(id) == Some(false) => Err(Error::NotPermitted(format!(
                "Overwrite new schema with id {id} is not permitted."
            ))),
            Some(id) => Ok(id),
            None if self.are_ids_lost => Err(Error::NotPermitted(
                "The registry's topic has lost its records, so a new id could be one that records still use. Restore \
                 the topic, or import the schemas with their ids. See docs/operations/backup.md"
                    .into(),
            )),
            None => {
                let known = self
                    .ids_in(context, definition.guid())
                    .rfind(|id| is_same(*id) == Some(true));
                let id = known.or(self.max_id(context).max(self.id_floor).checked_add(1));
                id.ok_or_else(|| {
                    Error::NotPermitted(format!("The context {context} has no ids left"))
                })
            }
        }
    }

    fn append(&self, version: Version) -> Result<Decision<Version>> {
        let context = version.context();
        let id = version.schema.id;
        if self
            .version_at(&version.subject, version.number)
            .is_some_and(|it| it.schema.id != id)
        {
            let (subject, number) = version.version_key();
            return Err(Error::NotPermitted(format!(
                "Version {number} of subject {subject} already has another schema"
            )));
        }
        let mut records = Vec::new();
        let is_declared = self.contexts.get(context).is_some_and(|it| it.is_declared);
        if context != DEFAULT_CONTEXT && !is_declared {
            records.push(Record::new(
                &Key::Context(context.into()),
                context_members(context),
            ));
        }
        records.push(self.check_size(version.record())?);
        // The new version replaces deleted versions with the same id. It is written first, so the id always resolves.
        for old in self.versions(&version.subject, Filter::Deleted) {
            if old.schema.id == id
                && old.number < version.number
                && self.referrers(old, Filter::All).next().is_none()
            {
                records.extend(self.tombstones(&old.key()));
            }
        }
        Ok(Decision {
            records,
            result: version,
        })
    }
}

/// Parses a new schema. Older registries validate less, so the error names the setting that would accept the schema.
fn parse_strictly(definition: &Definition, dependencies: &[Dependency]) -> Result<Schema> {
    let Definition { format, text, .. } = definition;
    match Schema::parse(*format, text, dependencies).map_err(Error::from) {
        Err(Error::InvalidSchema(reason))
            if Schema::parse_stored(*format, text, dependencies).is_ok() =>
        {
            Err(Error::InvalidSchema(format!(
                "{reason}. To accept this schema, set validateNewSchemas=false in the subject's or the global config"
            )))
        }
        result => result,
    }
}
