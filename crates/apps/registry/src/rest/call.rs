//! What all handlers share: parameters, the body, authorization, paging, and the JSON form of a version.

use milena_schemas::Limit;
use milena_schemas::json::Json;

use super::message::{Authorize, Operation, Outcome, Resource};
use crate::rules::subject::{self, ALL_CONTEXTS, DEFAULT_CONTEXT};
use crate::rules::{Definition, Error, Filter, Proposal, Reference, Result, State, Version};

pub struct Call<'a> {
    pub state: &'a State,
    pub authorize: Authorize<'a>,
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
        let malformed =
            |reason: String| Error::BadRequest(format!("The request body is malformed: {reason}"));
        let text = str::from_utf8(self.body).map_err(|error| malformed(error.to_string()))?;
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        if matches!(text.trim(), "" | "null") {
            return Err(Error::EmptyBody);
        }
        match Json::parse(text).map_err(|error| malformed(error.to_string()))? {
            object @ Json::Object(_) => Ok(object),
            _ => Err(malformed("expected a JSON object".into())),
        }
    }

    /// The schema in the body, after checking that the user may read what it refers to.
    pub fn proposal(&self, subject: &str) -> Result<Proposal> {
        let proposal = Proposal::from_json(&self.json()?, self.flag("normalize"))?;
        self.require_references(subject::context(subject), &proposal.definition.references)?;
        Ok(proposal)
    }

    fn require_references(&self, context: &str, references: &[Reference]) -> Result<()> {
        Limit::References.check(references.len())?;
        // Direct references are authorized before they are resolved, so that an error does not reveal which exist.
        for reference in references {
            self.require(
                Operation::Describe,
                &subject::within(context, &reference.subject),
            )?;
        }
        // If the references do not resolve, the rules report that in their own order of checks.
        let resolved = self.state.resolve(context, references).unwrap_or_default();
        resolved
            .iter()
            .try_for_each(|(_, version)| self.require(Operation::Describe, &version.subject))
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
        Err(Error::Forbidden(match resource {
            Resource::Topic(topic) => format!("{operation} the topic {topic}"),
            Resource::Cluster => format!("{operation} the cluster"),
        }))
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
                self.require_references(version.context(), &definition.references)?;
            }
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
