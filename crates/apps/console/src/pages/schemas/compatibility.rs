//! Shows and changes the compatibility level of a subject or of the whole registry.

use maud::Html;
use milena_registry::resolver::subject_path;
use milena_schemas::json::Json;

use super::JSON_HEADER;
use crate::page::{PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{Button, dropdown, form};
use crate::schemas::RegistryApi;

const LEVELS: [&str; 7] = [
    "BACKWARD",
    "BACKWARD_TRANSITIVE",
    "FORWARD",
    "FORWARD_TRANSITIVE",
    "FULL",
    "FULL_TRANSITIVE",
    "NONE",
];
const LEVEL_KEY: &str = "compatibilityLevel";

/// Without a subject, the path of the global configuration.
fn config_path(subject: Option<&str>) -> String {
    subject.map_or("/config".into(), |subject| {
        subject_path(subject).replacen("/subjects", "/config", 1)
    })
}

/// The level in effect, which a subject may inherit.
pub async fn fetch_level(api: &RegistryApi, subject: Option<&str>) -> Result<String, PageError> {
    let config = api
        .get(&format!("{}?defaultToGlobal=true", config_path(subject)))
        .await?;
    Ok(config.text(LEVEL_KEY).unwrap_or_default().to_owned())
}

/// The form that the page at `path` passes to [`set_level`].
pub fn level_form(
    ctx: &PageContext,
    api: &RegistryApi,
    subject: Option<&str>,
    level: &str,
    path: &str,
) -> Html {
    let level = ctx.entered("level", level);
    let options = LEVELS.map(|level| (level, level));
    let arguments = format!(r#"-X PUT {JSON_HEADER} -d '{{"compatibility": "{{level}}"}}'"#);
    let line = api.curl_command(&config_path(subject), &arguments, &[("level", level)]);
    let fields = dropdown("Compatibility level", "level", &options, level);
    form(ctx, path, Button::Normal("Set level"), fields, line)
}

pub async fn set_level(
    ctx: &PageContext,
    api: &RegistryApi,
    subject: Option<&str>,
    path: &str,
) -> Result<PageResponse, PageError> {
    let level = ctx.field("level");
    if !LEVELS.contains(&level) {
        return Err(PageError::bad_request(format!(
            "{level:?} is not a compatibility level."
        )));
    }
    let request = Json::object([("compatibility", level.into())]);
    api.send("PUT", &config_path(subject), Some(request))
        .await?;
    ctx.redirect(format!("The compatibility level was set to {level}."), path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_subject_has_the_path_of_the_global_configuration() {
        assert_eq!(config_path(None), "/config");
        assert_eq!(config_path(Some("subjects")), "/config/subjects");
        assert_eq!(config_path(Some("subjects-key")), "/config/subjects%2Dkey");
    }
}
