//! Generates error responses. Most APIs have either one top-level error code, or one per entry of the request's list.
//! APIs of any other form (a code in only some versions, two lists, or `refusal own` in the schema) have hand-written
//! error responses.

use crate::emit::expr::is_option;
use crate::emit::line;
use crate::model::{Field, Kind, Message, Struct, Type};
use crate::names;

const CODE: &str = "ErrorCode";
/// The fields that identify an entry's topic, partition, group and so on. An error response copies them.
const IDENTIFYING_FIELDS: &[&str] = &[
    "Name",
    "Topic",
    "TopicName",
    "TopicId",
    "GroupId",
    "TransactionalId",
    "ProducerId",
    "ResourceType",
    "ResourceName",
    "Index",
    "Partition",
    "PartitionIndex",
];

/// Generates `ErrorResponse` for each request whose response has one of the two forms.
pub fn requests(out: &mut String, messages: &[Message]) {
    let mut table = String::new();
    for request in messages.iter().filter(|m| m.kind == Kind::Request) {
        let api = request.name.strip_suffix("Request");
        let api = api.unwrap_or(&request.name);
        let response = messages.iter().find(|m| m.name == format!("{api}Response"));
        let response = response.filter(|response| !response.has_custom_error_response);
        let Some(expression) = response.and_then(|response| error_response(request, response))
        else {
            continue;
        };
        line(
            out,
            format_args!(
                "#[allow(unused_variables, clippy::all)] impl ErrorResponse for {api}Request {{ fn error_response(&self, error: ErrorCode) -> {api}Response {{ let error_code = error.code(); let q = self; {expression} }} }}"
            ),
        );
        table += &format!("crate::arbitrary::Refusal::of::<{api}Request>(),\n");
    }
    line(
        out,
        format_args!(
            "#[cfg(feature = \"arbitrary\")]\npub(crate) static REFUSALS: &[crate::arbitrary::Refusal] = &[\n{table}];"
        ),
    );
}

fn error_response(request: &Message, response: &Message) -> Option<String> {
    let q = &request.structs[0];
    let r = &response.structs[0];
    match r.fields.iter().find(|field| field.name == CODE) {
        Some(code) if code.versions != response.versions => None,
        Some(_) => Some(with_code(response, r, "")),
        None => with_entries(request, q, response, r, ""),
    }
}

fn with_code(response: &Message, r: &Struct, identifiers: &str) -> String {
    let module = names::snake(&response.name);
    let expression = format!(
        "{module}::{} {{ {identifiers}error_code, ..Default::default() }}",
        r.name
    );
    // An error message that some versions cannot represent is left unchanged.
    let is_message = |f: &Field| {
        f.name == "ErrorMessage" && is_option(f) && (f.ignorable || f.versions == response.versions)
    };
    if r.fields.iter().any(is_message) {
        format!(
            "{{ let mut r = {expression}; if let Some(text) = authorization_message(error) {{ r.error_message = Some(Str::from_static(text)); }} r }}"
        )
    } else {
        expression
    }
}

/// The response entry for the request entry `q`.
fn entry(request: &Message, q: &Type, response: &Message, r: &Struct) -> Option<String> {
    let mut identifiers = String::new();
    let scalar = q;
    let q = match q {
        Type::Struct(name) => Some(request.find(name)),
        _ => None,
    };
    let fits =
        |f: &&Field| IDENTIFYING_FIELDS.contains(&&*f.name) && (q.is_some() || f.ty == *scalar);
    for field in r.fields.iter().filter(fits) {
        let source = match q {
            Some(q) => {
                q.fields
                    .iter()
                    .find(|source| source.name == field.name && source.ty == field.ty)?;
                format!("q.{}", names::field(&field.name))
            }
            None => "q".to_string(),
        };
        identifiers += &format!("{}: {source}.clone(), ", names::field(&field.name));
    }
    if r.fields.iter().any(|field| field.name == CODE) {
        // An entry without a name may be identified by a nested list.
        let lists = |q: &Struct| {
            let same = |f: &Field| q.fields.iter().any(|source| source.name == f.name);
            r.fields.iter().any(|f| element(f).is_some() && same(f))
        };
        let unnamed = identifiers.is_empty() && q.is_some_and(lists);
        return (!unnamed).then(|| with_code(response, r, &identifiers));
    }
    with_entries(request, q?, response, r, &identifiers)
}

/// The error response of a structure whose error codes are in a list of entries.
fn with_entries(
    request: &Message,
    q: &Struct,
    response: &Message,
    r: &Struct,
    identifiers: &str,
) -> Option<String> {
    // A tagged list only annotates the entries of a request.
    let request_list = only_list(q.fields.iter().filter(|field| field.tag.is_none()))?;
    let response_list = only_list(r.fields.iter())?;
    let Type::Struct(name) = element(response_list)? else {
        return None;
    };
    let always = request_list.versions == request.versions && request_list.nullable.is_empty();
    let entry = entry(
        request,
        element(request_list)?,
        response,
        response.find(name),
    )?;
    let module = names::snake(&response.name);
    let list = names::field(&response_list.name);
    let request_field = names::field(&request_list.name);
    always.then(|| {
        format!(
            "{module}::{} {{ {identifiers}{list}: q.{request_field}.iter().map(|q| {entry}).collect(), ..Default::default() }}",
            r.name
        )
    })
}

fn element(field: &Field) -> Option<&Type> {
    match &field.ty {
        Type::Array(element) => Some(element),
        _ => None,
    }
}

fn only_list<'a>(fields: impl Iterator<Item = &'a Field>) -> Option<&'a Field> {
    let mut lists = fields.filter(|field| element(field).is_some());
    let only = lists.next();
    only.filter(|_| lists.next().is_none())
}

/// `Failable` of a response, and of each of its entries that has an error code somewhere.
pub fn emit_failable(out: &mut String, message: &Message, s: &Struct) {
    if message.kind != Kind::Response || !can_fail(message, s) {
        return;
    }
    let body = if s.fields.iter().any(|field| field.name == CODE) {
        let identifying = s
            .fields
            .iter()
            .filter(|f| IDENTIFYING_FIELDS.contains(&&*f.name));
        let copied = identifying.map(|f| format!("{0}: self.{0}, ", names::field(&f.name)));
        let copied: String = copied.collect();
        format!("Self {{ {copied}error_code: error.code(), ..Default::default() }}")
    } else {
        let lists = s.fields.iter().filter(|f| has_code(message, f));
        let statements = lists.map(|f| {
            let list = names::field(&f.name);
            format!("s.{list} = s.{list}.into_iter().map(|e| e.failed(error)).collect(); ")
        });
        let statements: String = statements.collect();
        format!("let mut s = self; {statements}s")
    };
    line(
        out,
        format_args!(
            "impl Failable for {} {{ fn failed(self, error: ErrorCode) -> Self {{ {body} }} }}",
            s.name
        ),
    );
}

fn can_fail(message: &Message, s: &Struct) -> bool {
    let code = s.fields.iter().any(|field| field.name == CODE);
    code || s.fields.iter().any(|field| has_code(message, field))
}

/// Whether it is a list of entries with error codes.
fn has_code(message: &Message, field: &Field) -> bool {
    match element(field) {
        Some(Type::Struct(name)) if field.nullable.is_empty() => {
            can_fail(message, message.find(name))
        }
        _ => false,
    }
}
