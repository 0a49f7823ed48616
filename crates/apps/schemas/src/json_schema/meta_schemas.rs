//! The meta-schemas of the specification, which a `$ref` can name without a reference.

use std::sync::LazyLock;

use crate::json::Json;

macro_rules! files {
    ($($path:literal),* $(,)?) => {
        [$(($path, include_str!(concat!("../../meta-schemas/", $path, ".json")))),*]
    };
}

static META_SCHEMAS: LazyLock<Vec<(&str, Json)>> = LazyLock::new(|| {
    let files = files![
        "draft-04/schema",
        "draft-06/schema",
        "draft-07/schema",
        "draft/2019-09/meta/applicator",
        "draft/2019-09/meta/content",
        "draft/2019-09/meta/core",
        "draft/2019-09/meta/format",
        "draft/2019-09/meta/meta-data",
        "draft/2019-09/meta/validation",
        "draft/2019-09/schema",
        "draft/2020-12/meta/applicator",
        "draft/2020-12/meta/content",
        "draft/2020-12/meta/core",
        "draft/2020-12/meta/format-annotation",
        "draft/2020-12/meta/format-assertion",
        "draft/2020-12/meta/meta-data",
        "draft/2020-12/meta/unevaluated",
        "draft/2020-12/meta/validation",
        "draft/2020-12/schema",
    ];
    let parse = |(path, text)| (path, Json::parse(text).expect("a meta-schema is JSON"));
    files.map(parse).into()
});

/// The path of a URL at json-schema.org. Both schemes are in use for every draft.
pub fn path(uri: &str) -> Option<&str> {
    let rest = uri
        .strip_prefix("http://")
        .or(uri.strip_prefix("https://"))?;
    match rest.strip_prefix("json-schema.org/")?.trim_end_matches('#') {
        "schema" => Some("draft-04/schema"),
        path => Some(path),
    }
}

pub fn find(uri: &str) -> Option<&'static Json> {
    let path = path(uri)?;
    META_SCHEMAS
        .iter()
        .find(|(known, _)| *known == path)
        .map(|(_, schema)| schema)
}
