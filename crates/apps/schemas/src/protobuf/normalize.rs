//! Normalizes options and numbers.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::{DescriptorPool, Kind};

use super::names;
use super::parse::append;
use super::syntax::{Constant, Opt, integer};

/// Only `Exact` text is stored. The other styles can change a descriptor, and serve to find versions that have them.
#[derive(Clone, Copy, PartialEq)]
pub enum Style {
    Exact,
    /// Confluent's registry rounds numbers, removes duplicates from merged lists, and can reorder an enum's default.
    Confluent,
    /// Milena's first release also merged the items of a repeated field into one message.
    FirstRelease,
}

#[derive(Clone, Copy)]
pub struct Normalizer<'a> {
    pub pool: &'a DescriptorPool,
    pub style: Style,
}

impl Normalizer<'_> {
    pub fn number(self, word: &str) -> Option<String> {
        let is_exact = self.style == Style::Exact;
        if let Some(integer) = integer::<i128>(word) {
            return (!is_exact || word != "-0").then(|| integer.to_string());
        }
        let float = word.parse::<f64>().ok().filter(|it| it.is_finite())?;
        Some(match self.style {
            // Without an exponent or a point, protoc would read an integer that overflows or has no sign.
            Style::Exact if float.abs() >= i64::MAX as f64 => format!("{float:e}"),
            Style::Exact if float == 0.0 && float.is_sign_negative() => "-0.0".into(),
            Style::Confluent if float.fract() != 0.0 => {
                let rounded = format!("{float:.3}");
                rounded.trim_end_matches('0').trim_end_matches('.').into()
            }
            _ => float.to_string(),
        })
    }

    /// Gives custom options their full names, sorts the options, and merges the statements that set parts of one.
    pub fn options(self, mut options: Vec<Opt>, scope: &str) -> Vec<Opt> {
        for option in options.iter_mut().filter(|it| it.is_custom) {
            if let Some(extension) = names::extension(self.pool, scope, &option.name) {
                option.name = extension.full_name().into();
                option.value = option.nested_value();
                option.path.clear();
            }
        }
        options.sort_by(|a, b| a.name.cmp(&b.name));
        let mut merged = Vec::new();
        for parts in options.chunk_by(|a, b| a.name == b.name && a.is_custom == b.is_custom) {
            let first = &parts[0];
            let Some(extension) = self
                .pool
                .get_extension_by_name(&first.name)
                .filter(|_| first.is_custom)
            else {
                merged.extend_from_slice(parts);
                continue;
            };
            let mut values: Vec<Constant> = parts.iter().map(|it| it.value.clone()).collect();
            if !extension.is_list() {
                values = vec![self.merge(values, Some(extension.kind()), scope)];
            }
            let is_shadowed =
                self.style == Style::Exact && names::is_shadowed(self.pool, scope, &first.name);
            let name = format!("{}{}", if is_shadowed { "." } else { "" }, first.name);
            merged.extend(values.into_iter().map(|value| Opt {
                name: name.clone(),
                is_custom: true,
                path: Vec::new(),
                value,
            }));
        }
        merged
    }

    /// Merges the values of one field. `singular` is its type, unless the field is repeated or unknown.
    fn merge(self, parts: Vec<Constant>, singular: Option<Kind>, scope: &str) -> Constant {
        let are_messages = parts.iter().all(|it| matches!(it, Constant::Message(_)));
        if !are_messages || (singular.is_none() && self.style != Style::FirstRelease) {
            return self.join(parts);
        }
        let mut by_key: BTreeMap<String, Vec<Constant>> = BTreeMap::new();
        for part in parts {
            let Constant::Message(members) = part else {
                continue;
            };
            for (key, value) in members {
                by_key.entry(key).or_default().push(value);
            }
        }
        let members = by_key.into_iter().map(|(key, parts)| {
            let kind = singular
                .as_ref()
                .and_then(|it| self.singular_member(it, &key, scope));
            (key, self.merge(parts, kind, scope))
        });
        Constant::Message(members.collect())
    }

    fn singular_member(self, parent: &Kind, key: &str, scope: &str) -> Option<Kind> {
        if key.starts_with('[') {
            let extension = names::extension(self.pool, scope, key.trim_matches(['[', ']']))?;
            return (!extension.is_list()).then(|| extension.kind());
        }
        let field = parent.as_message()?.get_field_by_name(key)?;
        (!field.is_list() && !field.is_map()).then(|| field.kind())
    }

    fn join(self, parts: Vec<Constant>) -> Constant {
        let removes_duplicates = self.style == Style::Confluent && parts.len() > 1;
        let joined = parts.into_iter().reduce(|mut all, part| {
            append(&mut all, part);
            all
        });
        let mut joined = joined.unwrap_or(Constant::List(Vec::new()));
        if removes_duplicates && let Constant::List(items) = &mut joined {
            let mut seen = BTreeSet::new();
            items.retain(|item| seen.insert(item.clone()));
        }
        joined
    }
}
