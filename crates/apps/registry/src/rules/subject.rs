//! Subjects and contexts. `:.name:subject` is in the context `.name`; any other subject is in the default context.

use super::error::{Error, Result};

pub const DEFAULT_CONTEXT: &str = ".";
/// The scope whose settings apply to every context.
pub const GLOBAL_SCOPE: &str = ":.__GLOBAL:";
/// As a prefix, selects all contexts.
pub const ALL_CONTEXTS: &str = ":*:";
const SUBJECT_BYTES_MAX: usize = 4096;

/// The context, and the name inside it. The name is empty if `subject` denotes a whole context.
pub fn split(subject: &str) -> (&str, &str) {
    match subject
        .strip_prefix(':')
        .filter(|rest| rest.starts_with('.'))
    {
        Some(rest) => rest.split_once(':').unwrap_or((rest, "")),
        None => (DEFAULT_CONTEXT, subject),
    }
}

pub fn context(subject: &str) -> &str {
    split(subject).0
}

pub fn qualify(context: &str, name: &str) -> String {
    if context == DEFAULT_CONTEXT {
        name.into()
    } else {
        format!(":{context}:{name}")
    }
}

/// Removes the optional prefix of the default context.
pub fn canonical(subject: &str) -> String {
    let (context, name) = split(subject.trim_start_matches(":.:"));
    qualify(context, name)
}

/// A subject that names no context is in the context `enclosing`.
pub fn within(enclosing: &str, subject: &str) -> String {
    if subject.starts_with(":.") {
        canonical(subject)
    } else {
        qualify(enclosing, subject)
    }
}

/// Checks the scope of a setting.
pub(super) fn check_scope(scope: &str) -> Result<()> {
    let is_reserved = matches!(split(scope).1, "__GLOBAL" | "__EMPTY");
    if is_reserved || scope.len() > SUBJECT_BYTES_MAX || scope.contains(char::is_control) {
        return Err(Error::InvalidSubject(scope.into()));
    }
    Ok(())
}

/// Checks a subject under which a schema is to be registered.
pub(super) fn check(subject: &str) -> Result<()> {
    if matches!(split(subject).1, "" | "*")
        || subject.starts_with(GLOBAL_SCOPE)
        || subject.starts_with(ALL_CONTEXTS)
    {
        return Err(Error::InvalidSubject(subject.into()));
    }
    check_scope(subject)
}
