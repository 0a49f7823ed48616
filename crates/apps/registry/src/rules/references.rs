//! Resolves references and parses stored schemas.

use std::collections::BTreeSet;

use milena_schemas::{Dependency, Limit, Schema};

use super::definition::Reference;
use super::error::{Error, Result};
use super::query::{Filter, VersionSelector};
use super::state::{State, Version};
use super::subject;

/// Direct and indirect references with their names, each after those that it refers to itself.
type Resolved<'a> = Vec<(&'a str, &'a Version)>;

struct Resolver<'a> {
    state: &'a State,
    /// If two references have one name, the first is used.
    names: BTreeSet<&'a str>,
    resolved: Resolved<'a>,
}

impl<'a> Resolver<'a> {
    fn visit(&mut self, context: &str, references: &'a [Reference], depth: usize) -> Result<()> {
        Limit::ReferenceDepth.check(depth)?;
        Limit::References.check(references.len())?;
        for reference in references {
            let target = self.state.target(context, reference, Filter::All)?;
            if self.names.insert(&reference.name) {
                Limit::References.check(self.names.len())?;
                self.visit(
                    target.context(),
                    &target.schema.definition.references,
                    depth + 1,
                )?;
                self.resolved.push((&reference.name, target));
            }
        }
        Ok(())
    }
}

pub(super) fn dependencies<'a>(resolved: &Resolved<'a>) -> Vec<Dependency<'a>> {
    resolved
        .iter()
        .map(|(name, version)| Dependency {
            name,
            text: &version.schema.definition.text,
        })
        .collect()
}

impl State {
    /// The version that a reference of a schema in `context` names.
    pub fn target(&self, context: &str, reference: &Reference, filter: Filter) -> Result<&Version> {
        let Reference {
            subject, version, ..
        } = reference;
        let selector = if *version == -1 {
            VersionSelector::Latest
        } else {
            VersionSelector::Number(*version)
        };
        let found = self.version(&subject::within(context, subject), selector, filter);
        found.map_err(|_| {
            Error::InvalidSchema(format!(
                "No schema reference found for subject \"{subject}\" and version {version}"
            ))
        })
    }

    /// The direct and indirect references of a schema in `context`, with their names.
    pub fn resolve<'a>(
        &'a self,
        context: &str,
        references: &'a [Reference],
    ) -> Result<Vec<(&'a str, &'a Version)>> {
        let mut resolver = Resolver {
            state: self,
            names: BTreeSet::new(),
            resolved: Vec::new(),
        };
        resolver.visit(context, references, 0)?;
        Ok(resolver.resolved)
    }

    /// The bytes of memory that these references add to a schema. If they do not resolve, nothing is parsed.
    pub fn memory_for_references(&self, context: &str, references: &[Reference]) -> usize {
        let resolved = self.resolve(context, references).unwrap_or_default();
        resolved
            .iter()
            .map(|(_, version)| version.schema.memory_to_parse)
            .sum()
    }

    /// The bytes of memory that [`State::parse`] needs.
    pub fn memory_for_version(&self, version: &Version) -> usize {
        let references = &version.schema.definition.references;
        version.schema.memory_to_parse + self.memory_for_references(version.context(), references)
    }

    /// The live versions that cannot be parsed, with the reasons.
    pub fn unparsable(&self) -> impl Iterator<Item = (&Version, Error)> {
        let live = self
            .in_scope(subject::GLOBAL_SCOPE)
            .filter(|it| !it.is_deleted);
        live.filter_map(|version| Some((version, self.parse(version).err()?)))
    }

    /// Parses a stored version with its references. The result is not cached.
    pub fn parse(&self, version: &Version) -> Result<Schema> {
        let definition = &version.schema.definition;
        let resolved = self.resolve(version.context(), &definition.references)?;
        Ok(Schema::parse_stored(
            definition.format,
            &definition.text,
            &dependencies(&resolved),
        )?)
    }
}
