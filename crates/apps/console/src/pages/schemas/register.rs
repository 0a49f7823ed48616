//! Tests a schema for compatibility, and registers it as a new subject or version.

use maud::{Html, html};
use milena_registry::resolver::subject_path;
use milena_schemas::json::Json;
use milena_web::path;

use super::{JSON_HEADER, fetch_version, schema_text, schema_type, tabs};
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{
    Button, dropdown, error_banner, field, form, multiline_field, secondary_button,
};
use crate::schemas::RegistryApi;

pub const TAB: &str = "new-version";
pub const NEW_VERSION_PAGE: Page = Page {
    path: "/schemas/{}/new-version",
    name: None,
    show: |ctx| Box::pin(show(ctx)),
};

pub const NEW_SUBJECT_PAGE: Page = Page {
    path: "/new-schema",
    name: None,
    show: |ctx| Box::pin(show(ctx)),
};

const FORMATS: [(&str, &str); 3] = [
    ("AVRO", "Avro"),
    ("PROTOBUF", "Protobuf"),
    ("JSON", "JSON Schema"),
];
const REFERENCES_HINT: &str = r#"[{"name": "common.proto", "subject": "common", "version": 1}]"#;

/// The content of the form.
#[derive(Default)]
struct SchemaDraft {
    subject: String,
    format: String,
    schema: String,
    references: String,
}

impl SchemaDraft {
    fn from_form(ctx: &PageContext) -> SchemaDraft {
        let subject = ctx
            .params
            .first()
            .map_or(ctx.field("subject"), String::as_str);
        SchemaDraft {
            subject: subject.to_owned(),
            format: ctx.field("type").to_owned(),
            schema: ctx.text_area("schema"),
            references: ctx.field("references").to_owned(),
        }
    }

    async fn from_latest_version(
        api: &RegistryApi,
        subject: &str,
    ) -> Result<SchemaDraft, PageError> {
        let latest = fetch_version(api, subject, "").await?;
        Ok(SchemaDraft {
            subject: subject.to_owned(),
            format: schema_type(&latest).to_owned(),
            schema: schema_text(&latest),
            references: latest
                .present("references")
                .map(Json::to_string)
                .unwrap_or_default(),
        })
    }

    fn to_request(&self) -> Result<Json, PageError> {
        if self.subject.is_empty() || self.schema.trim().is_empty() {
            return Err(PageError::bad_request(
                "A subject and a schema are required.",
            ));
        }
        let references = match self.references.as_str() {
            "" => Json::Array(Vec::new()),
            text => Json::parse(text)
                .ok()
                .filter(|it| matches!(it, Json::Array(_)))
                .ok_or_else(|| {
                    PageError::bad_request(format!(
                        "The references must be a JSON array such as {REFERENCES_HINT}."
                    ))
                })?,
        };
        let format = Some(self.format.as_str()).filter(|format| !format.is_empty());
        Ok(Json::object([
            ("schemaType", format.unwrap_or(FORMATS[0].0).into()),
            ("schema", self.schema.as_str().into()),
            ("references", references),
        ]))
    }
}

async fn show(ctx: PageContext) -> Result<PageResponse, PageError> {
    let api = RegistryApi::for_session(&ctx.session)?;
    let draft = match ctx.params.first() {
        Some(subject) if ctx.form.is_none() => {
            SchemaDraft::from_latest_version(&api, subject).await?
        }
        _ => SchemaDraft::from_form(&ctx),
    };
    let result = match (&ctx.form, ctx.field("test")) {
        (None, _) => Ok(html! {}),
        (Some(_), "") => match register(&api, &draft).await {
            Ok(notice) => return ctx.redirect(notice, &path(&["schemas", &draft.subject])),
            Err(error) => Err(error),
        },
        (Some(_), _) => incompatibilities(&api, &draft).await.map(verdict),
    };
    let title = ctx.params.first().map_or("New schema", String::as_str);
    let body = |message: Html| {
        html! {
            @if let Some(subject) = ctx.params.first() { (tabs(subject, TAB)) }
            (message)
            (editor_form(&ctx, &api, &draft))
        }
    };
    match result {
        Ok(message) => PageResponse::page(title, body(message)),
        Err(error) => Ok(PageResponse::Rejected(
            error.status,
            title.into(),
            body(refusal(&api, &draft, &error).await),
        )),
    }
}

/// For an incompatible schema, the registry's message repeats the schema and lists the reasons in Java's notation.
async fn refusal(api: &RegistryApi, draft: &SchemaDraft, error: &PageError) -> Html {
    if error.status == 409
        && let Ok(reasons @ Some(_)) = incompatibilities(api, draft).await
    {
        return verdict(reasons);
    }
    error_banner(error)
}

fn editor_form(ctx: &PageContext, api: &RegistryApi, draft: &SchemaDraft) -> Html {
    let (action, subject) = match ctx.params.first() {
        Some(subject) => (path(&["schemas", subject, TAB]), subject.as_str()),
        None => (NEW_SUBJECT_PAGE.path.to_owned(), "SUBJECT"),
    };
    let fields = html! {
        @if ctx.params.is_empty() { (field("Subject", "subject", &draft.subject, "orders-value")) }
        (dropdown("Type", "type", &FORMATS, &draft.format))
        div.wide { (field("References", "references", &draft.references, REFERENCES_HINT)) }
        div.tall { (multiline_field("Schema", "schema", &draft.schema, "")) }
        // The first button is the one that the Enter key presses.
        (secondary_button("test", "Test compatibility"))
    };
    let target = format!("{}/versions", subject_path(subject));
    let line = api.curl_command(&target, &format!("{JSON_HEADER} -d @request.json"), &[]);
    form(ctx, &action, Button::Normal("Register"), fields, line)
}

async fn register(api: &RegistryApi, draft: &SchemaDraft) -> Result<String, PageError> {
    let target = format!("{}/versions", subject_path(&draft.subject));
    let versions = async || api.get(&target).await.ok();
    let before = versions().await;
    let registered = api.send("POST", &target, Some(draft.to_request()?)).await?;
    let id = super::json_field(&registered, "id");
    Ok(if before.is_some() && before == versions().await {
        format!("The subject already has this schema, with id {id}.")
    } else {
        format!("The schema was registered with id {id}.")
    })
}

/// Checks against the versions that the subject's level requires, as a registration does. Returns `None` if the
/// schema is compatible.
async fn incompatibilities(
    api: &RegistryApi,
    draft: &SchemaDraft,
) -> Result<Option<Vec<String>>, PageError> {
    let target = format!(
        "/compatibility{}/versions?verbose=true",
        subject_path(&draft.subject)
    );
    let verdict = api.send("POST", &target, Some(draft.to_request()?)).await?;
    let messages = verdict.get("messages").map(Json::items).unwrap_or_default();
    let reasons = messages
        .iter()
        .filter_map(Json::as_str)
        .filter_map(extract_reason);
    Ok((verdict.get("is_compatible") != Some(&true.into())).then(|| reasons.collect()))
}

fn verdict(incompatibilities: Option<Vec<String>>) -> Html {
    html! {
        @if let Some(reasons) = incompatibilities {
            div."trouble" role="alert" { b { "The schema is not compatible." } ul { @for reason in reasons { li { (reason) } } } }
        } @else {
            p.notice role="status" { "The schema is compatible. It was not registered." }
        }
    }
}

/// Extracts the sentence from a message in Confluent's format, and omits the messages that only repeat the request.
fn extract_reason(message: &str) -> Option<String> {
    if message.starts_with("{oldSchema:") || message.starts_with("{validateFields:") {
        return None;
    }
    if let Some(version) = message.strip_prefix("{oldSchemaVersion: ") {
        return Some(format!(
            "It was compared with version {}.",
            version.trim_end_matches('}')
        ));
    }
    let description = message
        .split_once("description:'")
        .and_then(|(_, rest)| rest.split_once("', additionalInfo:'"));
    Some(description.map_or(message.to_owned(), |(text, details)| {
        format!("{text} ({}).", details.trim_end_matches("'}"))
    }))
}
