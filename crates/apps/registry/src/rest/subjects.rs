//! The routes under `/subjects` and `/compatibility`.

use std::collections::BTreeSet;

use milena_schemas::json::Json;

use super::call::Call;
use super::message::{Operation, Outcome};
use crate::rules::{Error, Filter, Result, Version, VersionSelector};

fn authorized(call: &Call, operation: Operation, name: &str) -> Result<String> {
    let subject = call.subject(name);
    call.require(operation, &subject)?;
    Ok(subject)
}

/// Searches a subject, and then the readable subjects of the same name in other contexts.
fn search<'a>(
    call: &Call<'a>,
    name: &str,
    find: impl Fn(&str) -> Result<&'a Version>,
) -> Result<&'a Version> {
    let subject = authorized(call, Operation::Describe, name)?;
    find(&subject).or_else(|error| {
        let mut others = call
            .state
            .same_name_subjects(&subject)
            .filter(|it| call.can_read(it));
        others.find_map(|it| find(&it).ok()).ok_or(error)
    })
}

fn find<'a>(call: &Call<'a>, [name, selector]: [&str; 2], filter: Filter) -> Result<&'a Version> {
    let selector = VersionSelector::parse(selector)?;
    search(call, name, |subject| {
        call.state.version(subject, selector, filter)
    })
}

/// Like [`find`], but also finds an import in a subject that the user may not read.
fn find_readable<'a>(call: &Call<'a>, path: [&str; 2]) -> Result<&'a Version> {
    let [name, selector] = path;
    let selector = VersionSelector::parse(selector)?;
    let Err(denial) = authorized(call, Operation::Describe, name) else {
        return find(call, path, call.filter());
    };
    let found = call
        .state
        .version(&call.subject(name), selector, call.filter());
    found
        .ok()
        .filter(|version| call.is_readable_import(version))
        .ok_or(denial)
}

/// Looks up the request's schema among the subject's versions that the user may read as imports. A miss has no reason,
/// because that could reveal something about the other versions.
fn look_up_import<'a>(call: &Call<'a>, subject: &str, filter: Filter) -> Option<&'a Version> {
    let versions = call.state.versions(subject, filter);
    let mut imports: Vec<&Version> = versions
        .filter(|version| call.is_readable_import(version))
        .collect();
    let latest = *imports.last()?;

    let proposal = call.proposal(subject).ok()?;
    imports.retain(|version| proposal.selects(version, latest));
    call.state.look_up_among(subject, &proposal, &imports).ok()
}

pub fn list(call: &Call, _: [&str; 2]) -> Result<Outcome> {
    let prefix = call.subject_prefix();
    call.list(
        call.state
            .subjects(&prefix, call.list_filter())
            .filter(|it| call.can_read(it)),
    )
}

pub fn versions(call: &Call, [name, _]: [&str; 2]) -> Result<Outcome> {
    let subject = authorized(call, Operation::Describe, name)?;
    let as_negative = call.flag("deletedAsNegative");
    let filter = if as_negative {
        Filter::All
    } else {
        call.list_filter()
    };
    call.state.require_subject(
        &subject,
        if filter == Filter::Live {
            filter
        } else {
            Filter::All
        },
    )?;
    let number = |it: &Version| {
        if as_negative && it.is_deleted {
            it.number.saturating_neg()
        } else {
            it.number
        }
    };
    call.list(call.state.versions(&subject, filter).map(number))
}

pub fn version(call: &Call, path: [&str; 2]) -> Result<Outcome> {
    call.describe_without(find_readable(call, path)?, &[])
        .map(Outcome::read)
}

pub fn text(call: &Call, path: [&str; 2]) -> Result<Outcome> {
    Ok(Outcome::read(
        call.definition(find_readable(call, path)?)?.text,
    ))
}

pub fn referenced_by(call: &Call, path: [&str; 2]) -> Result<Outcome> {
    let referrers = call
        .state
        .referrers(find(call, path, Filter::All)?, call.filter());
    let ids: BTreeSet<i32> = referrers
        .filter(|it| call.can_read(&it.subject))
        .map(|it| it.schema.id)
        .collect();
    call.list(ids)
}

pub fn by_metadata(call: &Call, [name, _]: [&str; 2]) -> Result<Outcome> {
    let subject = authorized(call, Operation::Describe, name)?;
    call.state.require_subject(&subject, call.filter())?;
    let matches = |version: &&Version| {
        let mut requested = call.parameters("key").zip(call.parameters("value"));
        let properties = version.schema.definition.metadata.get("properties");
        properties.is_some_and(|it| requested.all(|(key, value)| it.text(key) == Some(value)))
    };
    let found = call.state.versions(&subject, call.filter()).rfind(matches);
    call.describe_without(found.ok_or(Error::SchemaNotFound(None))?, &[])
        .map(Outcome::read)
}

pub fn look_up(call: &Call, [name, _]: [&str; 2]) -> Result<Outcome> {
    if let Err(denial) = authorized(call, Operation::Describe, name) {
        let import = look_up_import(call, &call.subject(name), call.filter()).ok_or(denial)?;
        return call.describe_without(import, &[]).map(Outcome::read);
    }

    let found = search(call, name, |subject| {
        call.state
            .look_up(subject, &call.proposal(subject)?, call.filter())
    })?;
    call.describe_without(found, &[]).map(Outcome::read)
}

pub fn register(call: &Call, [name, _]: [&str; 2]) -> Result<Outcome> {
    let subject = call.subject(name);
    if let Err(denial) = call.require(Operation::Write, &subject) {
        // A serializer registers each import of its schema, even if the import exists.
        let import = look_up_import(call, &subject, Filter::Live).ok_or(denial)?;
        return call
            .describe_without(import, &["subject"])
            .map(Outcome::read);
    }

    let mut proposal = call.proposal(&subject)?;
    proposal.force = call.flag("force");
    if proposal.force {
        // Skipping the check has the same effect as setting the level `NONE`.
        call.require(Operation::Alter, &subject)?;
    }
    let decision = call.state.register(&subject, &proposal)?;
    if proposal.id.is_some() && !decision.records.is_empty() {
        call.require(Operation::Alter, "")?;
    }
    let body = call.describe_without(&decision.result, &["subject"])?;
    Ok(Outcome::with_records(decision.records, body))
}

pub fn check(call: &Call, [name, selector]: [&str; 2]) -> Result<Outcome> {
    let subject = authorized(call, Operation::Describe, name)?;
    let against = Some(selector)
        .filter(|it| !it.is_empty())
        .map(VersionSelector::parse)
        .transpose()?;
    let is_verbose = call.flag("verbose");
    let messages = match call
        .proposal(&subject)
        .and_then(|it| call.state.check(&subject, &it, against))
    {
        Err(error @ Error::InvalidSchema(_)) if is_verbose => vec![error.to_string()],
        other => other?,
    };
    let verdict = ("is_compatible", messages.is_empty().into());
    Ok(Outcome::read(Json::object([
        verdict,
        ("messages", is_verbose.then(|| Json::array(messages)).into()),
    ])))
}

pub fn delete(call: &Call, [name, _]: [&str; 2]) -> Result<Outcome> {
    let subject = authorized(call, Operation::Alter, name)?;
    let decision = call
        .state
        .delete_subject(&subject, call.flag("permanent"))?;
    Ok(Outcome::with_records(
        decision.records,
        Json::array(decision.result),
    ))
}

pub fn delete_version(call: &Call, [name, selector]: [&str; 2]) -> Result<Outcome> {
    let subject = authorized(call, Operation::Alter, name)?;
    let decision = call.state.delete_version(
        &subject,
        VersionSelector::parse(selector)?,
        call.flag("permanent"),
    )?;
    Ok(Outcome::with_records(decision.records, decision.result))
}
