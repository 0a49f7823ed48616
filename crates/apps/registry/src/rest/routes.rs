//! The table of routes.

use milena_schemas::Format;
use milena_schemas::json::Json;

use super::call::{Call, MemoryLimit};
use super::message::{Authorize, BODY_BYTES_MAX, Outcome, Request, Response};
use super::{schemas, settings, subjects};
use crate::rules::{Error, Result, State};

/// Receives the segments that the route's asterisks matched. Missing ones are empty.
type Handler = fn(&Call, [&str; 2]) -> Result<Outcome>;

const ROUTES: &[(&str, &str, Handler)] = &[
    ("GET", "schemas/ids/*", schemas::by_id),
    ("GET", "schemas/ids/*/schema", schemas::text_by_id),
    ("GET", "schemas/ids/*/subjects", schemas::subjects_of_id),
    ("GET", "schemas/ids/*/versions", schemas::versions_of_id),
    ("GET", "schemas/guids/*", schemas::by_guid),
    ("GET", "schemas/guids/*/ids", schemas::ids_of_guid),
    ("GET", "schemas/types", types),
    ("GET", "schemas", schemas::list),
    ("GET", "subjects", subjects::list),
    ("POST", "subjects/*", subjects::look_up),
    ("DELETE", "subjects/*", subjects::delete),
    ("GET", "subjects/*/metadata", subjects::by_metadata),
    ("GET", "subjects/*/versions", subjects::versions),
    ("POST", "subjects/*/versions", subjects::register),
    ("GET", "subjects/*/versions/*", subjects::version),
    ("DELETE", "subjects/*/versions/*", subjects::delete_version),
    ("GET", "subjects/*/versions/*/schema", subjects::text),
    (
        "GET",
        "subjects/*/versions/*/referencedby",
        subjects::referenced_by,
    ),
    ("POST", "compatibility/subjects/*/versions", subjects::check),
    (
        "POST",
        "compatibility/subjects/*/versions/*",
        subjects::check,
    ),
    ("GET", "config", settings::config),
    ("PUT", "config", settings::set_config),
    ("DELETE", "config", settings::delete_config),
    ("GET", "config/*", settings::config),
    ("PUT", "config/*", settings::set_config),
    ("DELETE", "config/*", settings::delete_config),
    ("GET", "mode", settings::mode),
    ("PUT", "mode", settings::set_mode),
    ("DELETE", "mode", settings::delete_mode),
    ("GET", "mode/*", settings::mode),
    ("PUT", "mode/*", settings::set_mode),
    ("DELETE", "mode/*", settings::delete_mode),
    ("GET", "contexts", settings::contexts),
    ("DELETE", "contexts/*", settings::delete_context),
    ("GET", "associations/resources/*/*", associations),
    ("GET", "v1/metadata/id", cluster_id),
    ("GET", "v1/metadata/version", version),
    ("GET", "", root),
    ("POST", "", root),
];

/// Handles one request against the current state. An error response never comes with records. `HEAD` is handled as
/// `GET`, and the HTTP server omits the body.
pub fn handle(state: &State, request: &Request, authorize: Authorize) -> Outcome {
    handle_within(state, request, authorize, &MemoryLimit::new(usize::MAX))
}

/// Like [`handle`], but fails instead of parsing schemas that would exceed the limit.
pub fn handle_within(
    state: &State,
    request: &Request,
    authorize: Authorize,
    memory: &MemoryLimit,
) -> Outcome {
    route(state, request, authorize, memory).unwrap_or_else(|error| Outcome {
        records: Vec::new(),
        response: Response::error(&error),
    })
}

fn route(
    state: &State,
    request: &Request,
    authorize: Authorize,
    memory: &MemoryLimit,
) -> Result<Outcome> {
    if request.body.len() > BODY_BYTES_MAX {
        return Err(Error::BodyTooLarge(BODY_BYTES_MAX));
    }
    let segments = request.segments();
    let (context, segments) = match &segments[..] {
        [first, name, rest @ ..] if first == "contexts" && !rest.is_empty() => {
            (Some(settings::context_name(name)?), rest)
        }
        all => (None, all),
    };
    let method = if request.method == "HEAD" {
        "GET"
    } else {
        request.method
    };
    let mut error = Error::UnknownRoute;
    for (allowed, pattern, handler) in ROUTES {
        let Some(arguments) = arguments(pattern, segments) else {
            continue;
        };
        if *allowed == method {
            let parameters = form_urlencoded::parse(request.query.as_bytes())
                .into_owned()
                .collect();
            return handler(
                &Call {
                    state,
                    authorize,
                    memory,
                    context,
                    parameters,
                    body: request.body,
                },
                arguments,
            );
        }
        error = Error::MethodNotAllowed;
    }
    Err(error)
}

fn arguments<'a>(pattern: &str, segments: &'a [String]) -> Option<[&'a str; 2]> {
    let mut segments = segments.iter();
    let mut arguments = [""; 2];
    let mut slots = arguments.iter_mut();
    for part in pattern.split_terminator('/') {
        let segment = segments.next()?;
        if part == "*" {
            *slots.next()? = segment;
        } else if part != segment {
            return None;
        }
    }
    segments.next().is_none().then_some(arguments)
}

fn root(_: &Call, _: [&str; 2]) -> Result<Outcome> {
    Ok(Outcome::read("{}"))
}

/// Confluent's serializers request the subjects that are associated with a topic. Without any, they use its name.
fn associations(_: &Call, _: [&str; 2]) -> Result<Outcome> {
    Ok(Outcome::read("[]"))
}

fn types(_: &Call, _: [&str; 2]) -> Result<Outcome> {
    Ok(Outcome::read(Json::array(Format::ALL.map(Format::name))))
}

fn cluster_id(call: &Call, _: [&str; 2]) -> Result<Outcome> {
    let id = call.state.options.cluster_id.as_str();
    let clusters = Json::object([
        ("kafka-cluster", id.into()),
        ("schema-registry-cluster", "schema-registry".into()),
    ]);
    let scope = Json::object([("path", Json::Array(Vec::new())), ("clusters", clusters)]);
    Ok(Outcome::read(Json::object([
        ("scope", scope),
        ("id", "".into()),
    ])))
}

fn version(_: &Call, _: [&str; 2]) -> Result<Outcome> {
    let members = [
        ("version", env!("CARGO_PKG_VERSION").into()),
        ("commitId", "unknown".into()),
    ];
    Ok(Outcome::read(Json::object(members)))
}
