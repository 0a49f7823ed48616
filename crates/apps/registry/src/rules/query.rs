//! Reads subjects, versions and ids.

use std::collections::BTreeMap;
use std::ops::Bound;

use super::definition::Guid;
use super::error::{Error, Result};
use super::state::{State, Version};
use super::subject::{self, ALL_CONTEXTS, DEFAULT_CONTEXT};

/// Which versions a read sees.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Filter {
    Live,
    All,
    Deleted,
}

impl Filter {
    pub fn accepts(self, version: &Version) -> bool {
        self == Filter::All || version.is_deleted == (self == Filter::Deleted)
    }
}

/// A version in a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VersionSelector {
    Latest,
    Number(i32),
}

impl VersionSelector {
    pub fn parse(text: &str) -> Result<VersionSelector> {
        match text.trim().parse() {
            Ok(-1) => Ok(VersionSelector::Latest),
            Ok(number @ 1..) => Ok(VersionSelector::Number(number)),
            _ if text.trim().eq_ignore_ascii_case("latest") => Ok(VersionSelector::Latest),
            _ => Err(Error::InvalidVersion(text.into())),
        }
    }

    pub fn number(self) -> i32 {
        match self {
            VersionSelector::Latest => -1,
            VersionSelector::Number(number) => number,
        }
    }
}

impl State {
    /// The numbers of subjects and of versions in all contexts, without the deleted ones.
    pub fn counts(&self) -> (usize, usize) {
        let live = self
            .subjects
            .values()
            .map(|all| all.values().filter(|it| !it.is_deleted).count());
        live.fold((0, 0), |(subjects, versions), count| {
            (subjects + count.min(1), versions + count)
        })
    }

    /// The versions of a subject, oldest first.
    pub fn versions<'a>(
        &'a self,
        subject: &str,
        filter: Filter,
    ) -> impl DoubleEndedIterator<Item = &'a Version> + use<'a> {
        let all = self
            .subjects
            .get(subject)
            .into_iter()
            .flat_map(BTreeMap::values);
        all.filter(move |version| filter.accepts(version))
    }

    /// Fails if the subject has no version that the filter accepts.
    pub fn require_subject(&self, subject: &str, filter: Filter) -> Result<()> {
        let latest = self.versions(subject, filter).next_back();
        latest
            .map(drop)
            .ok_or_else(|| Error::SubjectNotFound(subject.into()))
    }

    /// The subjects that start with `prefix`, in order. A prefix selects one context, unless it starts with
    /// [`ALL_CONTEXTS`]. With [`Filter::Deleted`], a subject counts only if all of its versions are deleted.
    pub fn subjects<'a>(
        &'a self,
        prefix: &'a str,
        filter: Filter,
    ) -> impl Iterator<Item = &'a str> {
        let any_context = prefix.strip_prefix(ALL_CONTEXTS);
        let start = if any_context.is_some() { "" } else { prefix };
        let names = self
            .subjects
            .range::<_, str>((Bound::Included(start), Bound::Unbounded))
            .map(|it| &**it.0);
        let matches = move |subject: &&str| match any_context {
            Some(name) => subject::split(subject).1.starts_with(name),
            None => subject::context(subject) == subject::context(prefix),
        };
        let is_live = |subject: &str| self.require_subject(subject, Filter::Live).is_ok();
        let names = names
            .take_while(move |it| it.starts_with(start))
            .filter(matches);
        names.filter(move |it| filter == Filter::All || is_live(it) == (filter == Filter::Live))
    }

    /// With [`Filter::All`], the latest version is a deleted one only if there is no other.
    pub fn version(
        &self,
        subject: &str,
        selector: VersionSelector,
        filter: Filter,
    ) -> Result<&Version> {
        let found = match selector {
            VersionSelector::Number(number) => self.version_at(subject, number),
            VersionSelector::Latest => self
                .versions(subject, Filter::Live)
                .next_back()
                .or_else(|| self.versions(subject, filter).next_back()),
        };
        if let Some(version) = found.filter(|it| filter.accepts(it)) {
            return Ok(version);
        }
        self.require_subject(subject, filter)?;
        Err(Error::VersionNotFound(selector.number()))
    }

    /// The default context, and then the others in order.
    pub fn contexts(&self) -> impl Iterator<Item = &str> {
        let exists = self
            .contexts
            .iter()
            .filter(|(_, it)| it.is_declared || !it.users.is_empty());
        let others = exists
            .map(|it| it.0.as_str())
            .filter(|name| *name != DEFAULT_CONTEXT);
        [DEFAULT_CONTEXT].into_iter().chain(others)
    }

    /// The subjects with the same name in the other contexts, if `subject` is in the default context. Reads fall back
    /// to them, so that a client can read linked schemas without knowing their context.
    pub fn same_name_subjects<'a>(&'a self, subject: &'a str) -> impl Iterator<Item = String> {
        let is_plain = !subject.is_empty() && subject::context(subject) == DEFAULT_CONTEXT;
        let contexts = self.contexts().skip(1).take_while(move |_| is_plain);
        contexts
            .map(move |context| subject::qualify(context, subject))
            .filter(|it| self.subjects.contains_key(it.as_str()))
    }

    /// A version that has this id. `hint` is a subject or a context, and it selects the context of the id. If it is a
    /// subject that names no context, a subject of that name in any context is preferred to any other subject.
    pub fn by_id(&self, id: i32, hint: Option<&str>) -> Result<&Version> {
        let hint = hint.unwrap_or_default();
        let in_subject = |subject: &str| {
            self.versions(subject, Filter::All)
                .rfind(|it| it.schema.id == id)
        };
        let found = in_subject(hint)
            .or_else(|| self.same_name_subjects(hint).find_map(|it| in_subject(&it)));
        let found = found.or_else(|| self.users(subject::context(hint), id).next());
        found.ok_or_else(|| Error::SchemaNotFound(Some(id.to_string())))
    }

    /// The ids of a GUID in one context. There can be several after an import.
    pub(super) fn ids_in<'a>(
        &'a self,
        context: &str,
        guid: Guid,
    ) -> impl DoubleEndedIterator<Item = i32> + use<'a> {
        let ids = self
            .contexts
            .get(context)
            .map(|it| it.ids.range((guid, i32::MIN)..=(guid, i32::MAX)));
        ids.into_iter().flatten().map(|(_, id)| *id)
    }

    /// All versions with this GUID, in the order of context and id.
    pub fn by_guid(&self, guid: Guid) -> impl Iterator<Item = &Version> {
        self.contexts().flat_map(move |context| {
            self.ids_in(context, guid)
                .flat_map(move |id| self.users(context, id))
        })
    }

    /// The highest id that was ever used in a context, or 0.
    pub fn max_id(&self, context: &str) -> i32 {
        self.contexts.get(context).map_or(0, |it| it.max_id)
    }

    /// The versions that refer directly to `target`.
    pub fn referrers<'a>(
        &'a self,
        target: &Version,
        filter: Filter,
    ) -> impl Iterator<Item = &'a Version> + use<'a> {
        let keys = self
            .referrers
            .get(&target.version_key())
            .into_iter()
            .flatten();
        keys.filter_map(|(subject, number)| self.version_at(subject, *number))
            .filter(move |it| filter.accepts(it))
    }
}
