//! What all handlers share: parameters, the body, authorization, paging, and the JSON form of a version.

use std::cell::Cell;
use std::collections::BTreeSet;

use milena_schemas::json::Json;
use milena_schemas::{Format, Limit};

use super::imports;
use super::message::{Authorize, Operation, Outcome, Resource};
use crate::rules::subject::{self, ALL_CONTEXTS, DEFAULT_CONTEXT};
use crate::rules::{
    Definition, Error, Filter, Proposal, Reference, Result, State, Version, memory_to_parse,
};

/// The memory that one request may use for parsing.
#[derive(Debug)]
pub struct MemoryLimit {
    bytes: usize,
    is_exceeded: Cell<bool>,
}

impl MemoryLimit {
    pub fn new(bytes: usize) -> MemoryLimit {
        MemoryLimit {
            bytes,
            is_exceeded: Cell::new(false),
        }
    }

    /// Whether a higher limit could have changed the response.
    pub fn is_exceeded(&self) -> bool {
        self.is_exceeded.get()
    }

    pub(super) fn require(&self, needed: usize) -> Result<()> {
        if needed <= self.bytes {
            return Ok(());
        }
        self.is_exceeded.set(true);
        Err(Error::TooLargeForMemory {
            needed,
            available: self.bytes,
        })
    }
}

pub struct Call<'a> {
    pub state: &'a State,
    pub authorize: Authorize<'a>,
    pub memory: &'a MemoryLimit,
    /// From the path prefix `/contexts/NAME`.
    pub context: Option<String>,
    pub parameters: Vec<(String, String)>,
    pub body: &'a [u8],
}

impl Call<'_> {
    pub fn parameters<'b>(&'b self, name: &'b str) -> impl Iterator<Item = &'b str> {
        self.parameters
            .iter()
            .filter(move |(key, _)| *key == name)
            .map(|(_, value)| value.as_str())
    }

    pub fn parameter<'b>(&'b self, name: &'b str) -> Option<&'b str> {
        self.parameters(name).next()
    }

    pub fn flag(&self, name: &str) -> bool {
        self.parameter(name)
            .is_some_and(|it| it.eq_ignore_ascii_case("true"))
    }

    pub fn filter(&self) -> Filter {
        if self.flag("deleted") {
            Filter::All
        } else {
            Filter::Live
        }
    }

    /// The filter of the lists that also take `deletedOnly`.
    pub fn list_filter(&self) -> Filter {
        if self.flag("deletedOnly") {
            Filter::Deleted
        } else {
            self.filter()
        }
    }

    /// A scope from the path, in the request's context. Aliases do not apply to settings.
    pub fn scope(&self, name: &str) -> String {
        subject::within(self.context.as_deref().unwrap_or(DEFAULT_CONTEXT), name)
    }

    pub fn subject(&self, name: &str) -> String {
        self.state.resolve_alias(self.scope(name))
    }

    pub fn subject_prefix(&self) -> String {
        match self.parameter("subjectPrefix") {
            Some(prefix) if prefix.starts_with(ALL_CONTEXTS) => prefix.into(),
            None if self.context.is_none() => ALL_CONTEXTS.into(),
            prefix => self.scope(prefix.unwrap_or_default()),
        }
    }

    pub fn json(&self) -> Result<Json> {
        // The format is not known yet. Plain JSON takes no more memory than Avro, which is parsed from it.
        self.memory
            .require(memory_to_parse(Format::Avro, self.body))?;

        let malformed =
            |reason: String| Error::BadRequest(format!("The request body is malformed: {reason}"));
        let text = str::from_utf8(self.body).map_err(|error| malformed(error.to_string()))?;
        if matches!(text.trim(), "" | "null") {
            return Err(Error::EmptyBody);
        }
        match Json::parse(text).map_err(|error| malformed(error.to_string()))? {
            object @ Json::Object(_) => Ok(object),
            _ => Err(malformed("expected a JSON object".into())),
        }
    }

    /// The schema in the body, after checking that the user may use what it refers to, and that it fits into memory.
    pub fn proposal(&self, subject: &str) -> Result<Proposal> {
        let proposal = Proposal::from_json(&self.json()?, self.flag("normalize"))?;
        let context = subject::context(subject);
        let references = &proposal.definition.references;
        Limit::References.check(references.len())?;

        // A new reference opens its target to the subject's readers, so access through another schema is not enough.
        let added = self.added_references(subject, references);
        self.require_references(context, &added, |version| self.can_read(&version.subject))?;
        self.require_references(context, references, |version| {
            self.can_read_version(version)
        })?;

        self.require_memory(subject, &proposal.definition)?;
        Ok(proposal)
    }

    /// The references that no live version of the subject has.
    fn added_references(&self, subject: &str, references: &[Reference]) -> Vec<Reference> {
        let live = self.state.versions(subject, Filter::Live);
        let kept: BTreeSet<_> = live.flat_map(Version::targets).collect();
        let is_added = |reference: &&Reference| {
            let target = self
                .state
                .target(subject::context(subject), reference, Filter::All);
            !target.is_ok_and(|target| kept.contains(&target.version_key()))
        };
        references.iter().filter(is_added).cloned().collect()
    }

    /// Requires DESCRIBE for each direct or indirect reference whose target is missing or not `is_allowed`. Both cases
    /// have the same error, so that it does not reveal which versions exist.
    fn require_references(
        &self,
        context: &str,
        references: &[Reference],
        is_allowed: impl Fn(&Version) -> bool,
    ) -> Result<()> {
        for reference in references {
            let target = self.state.target(context, reference, Filter::All);
            if !target.is_ok_and(&is_allowed) {
                self.require(
                    Operation::Describe,
                    &subject::within(context, &reference.subject),
                )?;
            }
        }

        // If the references do not resolve, the rules report that in their own order of checks.
        for (_, version) in self.state.resolve(context, references).unwrap_or_default() {
            if !is_allowed(version) {
                self.require(Operation::Describe, &version.subject)?;
            }
        }
        Ok(())
    }

    /// A proposed schema is compared with one stored version at a time.
    fn require_memory(&self, subject: &str, proposed: &Definition) -> Result<()> {
        let state = self.state;
        // The body also has metadata and rules, but it can hide the schema's punctuation in escapes.
        let for_text = memory_to_parse(proposed.format, proposed.text.as_bytes());
        let own = memory_to_parse(proposed.format, self.body).max(for_text);

        let referenced =
            state.memory_for_references(subject::context(subject), &proposed.references);
        let stored = state.versions(subject, self.filter());
        let largest = stored
            .map(|version| state.memory_for_version(version))
            .max();
        self.memory.require(own + referenced + largest.unwrap_or(0))
    }

    pub fn can_read_version(&self, version: &Version) -> bool {
        self.can_read(&version.subject) || self.is_readable_import(version)
    }

    /// Whether the user may read a version because a readable one refers to it.
    pub fn is_readable_import(&self, version: &Version) -> bool {
        let mut subjects = imports::importing_subjects(self.state, version);
        // This does not stop at the first match, so that the caller can load all missing ACLs with one request.
        subjects.retain(|subject| self.can_read(subject));
        !subjects.is_empty()
    }

    pub fn can_read(&self, subject: &str) -> bool {
        (self.authorize)(Operation::Describe, Resource::for_subject(subject))
    }

    pub fn require(&self, operation: Operation, scope: &str) -> Result<()> {
        let resource = Resource::for_subject(scope);
        let is_cluster_write = (operation, resource) == (Operation::Write, Resource::Cluster);
        let operation = if is_cluster_write {
            Operation::Alter
        } else {
            operation
        };
        if (self.authorize)(operation, resource) {
            return Ok(());
        }
        let operation = format!("{operation:?}").to_uppercase();
        let mut action = match resource {
            Resource::Topic(topic) => format!("{operation} the topic {topic}"),
            Resource::Cluster => format!("{operation} the cluster"),
        };
        let (_, name) = subject::split(scope);
        if !name.is_empty() {
            action += &format!(", which the subject '{scope}' requires");
        }
        Err(Error::Forbidden(action))
    }

    /// Applies `offset` and `limit`. A limit that is absent, not positive or above `limit_max` means `limit_max`.
    pub fn page<T>(
        &self,
        items: impl IntoIterator<Item = T>,
        limit_max: usize,
    ) -> Result<impl Iterator<Item = T>> {
        let number = |name: &str| {
            let value = self
                .parameter(name)
                .filter(|it| !it.is_empty())
                .map_or(Ok(0), str::parse::<i32>);
            value.map_err(|_| {
                Error::BadRequest(format!("The parameter '{name}' must be an integer"))
            })
        };
        let offset = usize::try_from(number("offset")?)
            .map_err(|_| Error::BadRequest("The parameter 'offset' cannot be negative".into()))?;
        let limit = usize::try_from(number("limit")?)
            .ok()
            .filter(|it| (1..=limit_max).contains(it));
        Ok(items
            .into_iter()
            .skip(offset)
            .take(limit.unwrap_or(limit_max)))
    }

    pub fn list<T: Into<Json>>(&self, items: impl IntoIterator<Item = T>) -> Result<Outcome> {
        Ok(Outcome::read(Json::array(self.page(items, usize::MAX)?)))
    }

    /// A version's definition, as the parameters `format` and `referenceFormat` request it.
    pub fn definition(&self, version: &Version) -> Result<Definition> {
        let mut definition = version.schema.definition.clone();
        if let Some(format) = self.parameter("format").filter(|it| !it.trim().is_empty()) {
            if format.eq_ignore_ascii_case("resolved") {
                let is_allowed = |target: &Version| self.can_read_version(target);
                self.require_references(version.context(), &definition.references, is_allowed)?;
            }
            self.memory
                .require(self.state.memory_for_version(version))?;
            definition.text = self
                .state
                .parse(version)?
                .formatted(format)?
                .unwrap_or(definition.text);
        }
        if self.parameter("referenceFormat") == Some("qualified") {
            for reference in &mut definition.references {
                reference.subject = subject::within(version.context(), &reference.subject);
            }
        }
        Ok(definition)
    }

    /// The members that describe a version.
    pub fn describe(&self, version: &Version) -> Result<Vec<(&'static str, Json)>> {
        let head = [
            ("subject", Json::from(&*version.subject)),
            ("version", version.number.into()),
            ("id", version.schema.id.into()),
            ("guid", version.schema.guid.to_string().into()),
        ];
        let deleted = [("deleted", version.is_deleted.then_some(true).into())];
        Ok(head
            .into_iter()
            .chain(self.definition(version)?.members())
            .chain(deleted)
            .collect())
    }

    /// Describes a version without the members in `omitted`.
    pub fn describe_without(&self, version: &Version, omitted: &[&str]) -> Result<Json> {
        Ok(Json::object(
            self.describe(version)?
                .into_iter()
                .filter(|it| !omitted.contains(&it.0)),
        ))
    }
}
