//! The routes under `/config`, `/mode` and `/contexts`.

use milena_schemas::json::Json;

use super::call::Call;
use super::message::{Operation, Outcome, Response};
use crate::rules::subject::{self, DEFAULT_CONTEXT};
use crate::rules::{Error, Mode, Result};

fn authorized(call: &Call, operation: Operation, name: &str) -> Result<String> {
    let scope = call.scope(name);
    call.require(operation, &scope)?;
    Ok(scope)
}

pub fn config(call: &Call, [name, _]: [&str; 2]) -> Result<Outcome> {
    let scope = authorized(call, Operation::Describe, name)?;
    let config = if call.flag("defaultToGlobal") {
        call.state.config_in_effect(&scope)
    } else if call.flag("storedOnly") {
        call.state.stored_config(&scope)
    } else {
        call.state.config(&scope)?
    };
    Ok(Outcome::read(Json::object(config.members())))
}

pub fn set_config(call: &Call, [name, _]: [&str; 2]) -> Result<Outcome> {
    let scope = authorized(call, Operation::Alter, name)?;
    let decision = call.state.set_config(&scope, &call.json()?)?;
    Ok(Outcome::with_records(
        decision.records,
        decision.result.to_request(),
    ))
}

pub fn delete_config(call: &Call, [name, _]: [&str; 2]) -> Result<Outcome> {
    let decision = call
        .state
        .delete_config(&authorized(call, Operation::Alter, name)?)?;
    Ok(Outcome::with_records(
        decision.records,
        Json::object(decision.result.members()),
    ))
}

fn mode_json(mode: Option<Mode>) -> Json {
    Json::object([("mode", mode.map(Mode::name).into())])
}

pub fn mode(call: &Call, [name, _]: [&str; 2]) -> Result<Outcome> {
    let scope = authorized(call, Operation::Describe, name)?;
    let mode = if call.flag("defaultToGlobal") {
        call.state.mode_in_effect(&scope)
    } else {
        call.state.mode(&scope)?
    };
    Ok(Outcome::read(mode_json(Some(mode))))
}

pub fn set_mode(call: &Call, [name, _]: [&str; 2]) -> Result<Outcome> {
    let scope = authorized(call, Operation::Alter, name)?;
    let mode = match call.json()?.get("mode") {
        Some(Json::Null) => None,
        value => Some(Mode::parse(
            value.and_then(Json::as_str).unwrap_or_default(),
        )?),
    };
    let decision = call.state.set_mode(&scope, mode, call.flag("force"))?;
    Ok(Outcome::with_records(decision.records, mode_json(mode)))
}

pub fn delete_mode(call: &Call, [name, _]: [&str; 2]) -> Result<Outcome> {
    let scope = authorized(call, Operation::Alter, name)?;
    let decision = call.state.delete_mode(&scope, call.flag("recursive"))?;
    Ok(Outcome::with_records(
        decision.records,
        mode_json(decision.result),
    ))
}

/// Accepts `name`, `.name` and `:.name:`.
pub fn context_name(text: &str) -> Result<String> {
    let name = text.trim_matches(':');
    if name.contains(':') {
        return Err(Error::BadRequest(format!(
            "The context '{text}' cannot contain a colon"
        )));
    }
    Ok(format!(".{}", name.strip_prefix('.').unwrap_or(name)))
}

pub fn contexts(call: &Call, _: [&str; 2]) -> Result<Outcome> {
    let prefix = call.parameter("contextPrefix").unwrap_or_default();
    let is_visible = |it: &&str| *it == DEFAULT_CONTEXT || call.can_read(&subject::qualify(it, ""));
    call.list(
        call.state
            .contexts()
            .filter(is_visible)
            .filter(|it| it.starts_with(prefix)),
    )
}

pub fn delete_context(call: &Call, [name, _]: [&str; 2]) -> Result<Outcome> {
    call.require(Operation::Alter, "")?;
    let decision = call.state.delete_context(&context_name(name)?)?;
    Ok(Outcome {
        records: decision.records,
        response: Response {
            status: 204,
            body: String::new(),
        },
    })
}
