//! Finds the stored version that a proposed schema stands for.
//!
//! Other registries and earlier releases stored other texts for the same schema, and some that cannot be parsed here.
//! A serializer must still find each of them, or it stops.

use md5::{Digest, Md5};
use milena_schemas::Schema;
use milena_schemas::json::Json;

use super::contract::{self, VERSION_PROPERTY};
use super::definition::{Definition, Reference};
use super::error::{Error, Result};
use super::query::Filter;
use super::register::Proposal;
use super::state::{State, Version};
use super::values::Config;

type Hash = [u8; 16];

fn hash(text: impl AsRef<[u8]>) -> Hash {
    Md5::digest(text).into()
}

/// The hashes of a stored schema's other forms.
#[derive(Debug)]
pub(super) struct Hashes {
    /// The text as this registry would print it, which differs if another registry stored it.
    printed: Option<Hash>,
    comparable: Option<Hash>,
}

pub(super) struct Search {
    /// Has the references, metadata and rules to look for.
    pub definition: Definition,
    /// Why the schema cannot be parsed, if it cannot.
    pub error: Option<Error>,
    /// Whether a version matches if it has the bytes that were sent, even if they are not among `texts`.
    pub matches_sent_text: bool,
    /// The texts that may have been stored, in order of precedence.
    texts: Vec<String>,
    /// The definition before it was printed and normalized.
    sent: Definition,
    comparable: Option<Hash>,
}

/// Compares metadata. If only one side records its version, the version is ignored.
fn is_same_metadata(a: &Json, b: &Json) -> bool {
    let has_version = |it| contract::property(it, VERSION_PROPERTY).is_some();
    a == b
        || (has_version(a) != has_version(b)
            && contract::with_version(a, None) == contract::with_version(b, None))
}

/// Java's serializers send an Avro schema without references, with the referenced types in its text.
fn has_references(version: &Version, references: &[Reference]) -> bool {
    references.is_empty() || version.schema.definition.references == references
}

impl State {
    pub(super) fn search(
        &self,
        subject: &str,
        proposal: &Proposal,
        config: &Config,
    ) -> Result<Search> {
        let sent = self.with_versions(subject, proposal, Filter::All);
        let sent = sent.unwrap_or_else(|_| proposal.definition.clone());
        Ok(match self.candidate(subject, proposal, config, false) {
            Ok(candidate) => Search {
                texts: candidate
                    .schema
                    .known_texts(self.normalizes(subject, proposal, config))?,
                comparable: candidate.schema.comparable_text().map(hash),
                definition: candidate.definition,
                error: None,
                matches_sent_text: true,
                sent,
            },
            Err(error) => Search {
                texts: Schema::unchecked_text(sent.format, &sent.text)
                    .into_iter()
                    .collect(),
                comparable: None,
                definition: sent.clone(),
                error: Some(error),
                matches_sent_text: true,
                sent,
            },
        })
    }

    fn hashes<'a>(&self, version: &'a Version) -> &'a Hashes {
        let Definition { format, text, .. } = &version.schema.definition;
        version
            .schema
            .hashes
            .get_or_init(|| match self.parse(version) {
                Ok(schema) => Hashes {
                    printed: Some(hash(schema.text())),
                    comparable: schema.comparable_text().map(hash),
                },
                Err(_) => Hashes {
                    printed: Schema::unchecked_text(*format, text).ok().map(hash),
                    comparable: None,
                },
            })
    }

    /// Looks for the printed texts, then for the bytes that were sent, and then for an equivalent schema. In each step,
    /// the newest of `versions` comes first.
    pub(super) fn find<'a>(
        &self,
        versions: impl DoubleEndedIterator<Item = &'a Version>,
        search: &Search,
    ) -> Option<&'a Version> {
        let Search {
            definition, sent, ..
        } = search;
        let has_contract = |version: &&Version| {
            let stored = &version.schema.definition;
            stored.format == definition.format
                && stored.rule_set == definition.rule_set
                && is_same_metadata(&stored.metadata, &definition.metadata)
        };
        let versions: Vec<&Version> = versions.rev().filter(has_contract).collect();
        let newest = |references: &[Reference], matches: &dyn Fn(&Version) -> bool| {
            versions
                .iter()
                .copied()
                .find(|it| has_references(it, references) && matches(it))
        };
        let by_text = |text: &String| {
            let printed = Some(hash(text));
            newest(&definition.references, &|it| {
                it.schema.definition.text == *text || self.hashes(it).printed == printed
            })
        };
        let by_bytes = || {
            newest(&sent.references, &|it| {
                search.matches_sent_text && it.schema.definition.text == sent.text
            })
        };
        let by_equivalence = || {
            let comparable = Some(search.comparable?);
            newest(&definition.references, &|it| {
                self.hashes(it).comparable == comparable
            })
        };
        search
            .texts
            .iter()
            .find_map(by_text)
            .or_else(by_bytes)
            .or_else(by_equivalence)
    }
}
