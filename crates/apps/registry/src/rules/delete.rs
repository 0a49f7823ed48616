//! Soft and permanent deletes.

use std::collections::BTreeSet;

use super::error::{Error, Result};
use super::query::{Filter, VersionSelector};
use super::record::{Decision, Key, Record};
use super::state::{State, Version};
use super::subject::{self, DEFAULT_CONTEXT};

/// A soft-deleted version can still be read by its id, so it keeps what it refers to from being deleted permanently.
fn affected(permanent: bool) -> Filter {
    if permanent { Filter::All } else { Filter::Live }
}

impl State {
    /// Deletes one version, and answers with its number.
    pub fn delete_version(
        &self,
        subject: &str,
        selector: VersionSelector,
        permanent: bool,
    ) -> Result<Decision<i32>> {
        let version = self.version(subject, selector, Filter::All)?;
        if version.is_deleted && !permanent {
            return Err(Error::VersionSoftDeleted(subject.into(), version.number));
        }
        self.require_writable(subject)?;
        self.require_unreferenced(&[version], affected(permanent))?;
        if permanent && !version.is_deleted {
            return Err(Error::VersionNotSoftDeleted(subject.into(), version.number));
        }
        let records = if permanent {
            let mut records = self.erase(&[version]);
            if self.versions(subject, Filter::All).nth(1).is_none() {
                records.extend(self.erase_settings(subject));
            }
            records
        } else {
            vec![
                Version {
                    is_deleted: true,
                    ..version.clone()
                }
                .record(),
            ]
        };
        Ok(Decision {
            records,
            result: version.number,
        })
    }

    /// Deletes all versions of a subject, and answers with their numbers.
    pub fn delete_subject(&self, subject: &str, permanent: bool) -> Result<Decision<Vec<i32>>> {
        let last = self.versions(subject, Filter::All).next_back();
        let last = last.ok_or_else(|| Error::SubjectNotFound(subject.into()))?;
        let versions: Vec<&Version> = self.versions(subject, affected(permanent)).collect();
        if versions.is_empty() {
            return Err(Error::SubjectSoftDeleted(subject.into()));
        }
        self.require_writable(subject)?;
        self.require_unreferenced(&versions, affected(permanent))?;
        let records = if !permanent {
            // The record replaces any earlier one with this key, so it must cover the versions deleted before, too.
            let members = [("subject", subject.into()), ("version", last.number.into())];
            vec![Record::new(&Key::DeleteSubject(subject.into()), members)]
        } else if versions.iter().all(|it| it.is_deleted) {
            [self.erase(&versions), self.erase_settings(subject)].concat()
        } else {
            return Err(Error::SubjectNotSoftDeleted(subject.into()));
        };
        Ok(Decision {
            records,
            result: versions.iter().map(|it| it.number).collect(),
        })
    }

    /// Removes an empty context from the list of contexts.
    pub fn delete_context(&self, context: &str) -> Result<Decision<()>> {
        if context == DEFAULT_CONTEXT {
            return Err(Error::NotPermitted(
                "The default context cannot be deleted".into(),
            ));
        }
        if self
            .in_scope(&subject::qualify(context, ""))
            .next()
            .is_some()
        {
            return Err(Error::ContextNotEmpty(context.into()));
        }
        let tombstones = self.tombstones(&Key::Context(context.into())).into_iter();
        Ok(Decision {
            records: tombstones
                .map(|record| self.check_size(record))
                .collect::<Result<_>>()?,
            result: (),
        })
    }

    /// Versions that are deleted together may refer to each other.
    pub(super) fn require_unreferenced(&self, versions: &[&Version], filter: Filter) -> Result<()> {
        let deleted_keys: BTreeSet<_> = versions.iter().map(|it| it.version_key()).collect();
        let is_needed = |version: &&&Version| {
            self.referrers(version, filter)
                .any(|it| !deleted_keys.contains(&it.version_key()))
        };
        match versions.iter().find(is_needed) {
            Some(needed) => Err(Error::Referenced(needed.subject.to_string(), needed.number)),
            None => Ok(()),
        }
    }

    /// Tombstones for `versions`, newest first, after records that keep the highest ids from being assigned again.
    pub(super) fn erase(&self, versions: &[&Version]) -> Vec<Record> {
        // `max_id` can be higher than every id in use, and known only from records that compaction will remove.
        let highest = versions.iter().filter(|it| {
            let last = self
                .contexts
                .get(it.context())
                .and_then(|it| it.users.get_max());
            last.is_some_and(|last| last.0 == it.schema.id)
        });
        let contexts: BTreeSet<&str> = highest.map(|it| it.context()).collect();
        let mark = |context: &str| Record::max_id(context, self.max_id(context));
        let mut versions = versions.to_vec();
        versions.sort_by_key(|it| (it.schema.id, it.number));
        let tombstones = versions
            .iter()
            .rev()
            .flat_map(|it| self.tombstones(&it.key()));
        contexts.into_iter().map(mark).chain(tombstones).collect()
    }

    fn erase_settings(&self, subject: &str) -> Vec<Record> {
        let mode = self
            .modes
            .contains_key(subject)
            .then(|| Key::Mode(subject.into()));
        let config = self
            .configs
            .contains_key(subject)
            .then(|| Key::Config(subject.into()));
        mode.iter()
            .chain(&config)
            .flat_map(|key| self.tombstones(key))
            .collect()
    }
}
