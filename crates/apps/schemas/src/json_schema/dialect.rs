//! The keywords that each draft has.

use super::meta_schemas;
use crate::json::Json;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Draft {
    V4,
    V6,
    V7,
    V2019,
    V2020,
}

/// The keywords that draft 4 lacks, by the draft that introduced them.
fn introduced(keyword: &str) -> Draft {
    match keyword {
        "$id" | "const" | "contains" | "propertyNames" => Draft::V6,
        "if" => Draft::V7,
        "$anchor"
        | "$recursiveAnchor"
        | "$recursiveRef"
        | "dependentRequired"
        | "dependentSchemas"
        | "maxContains"
        | "minContains"
        | "unevaluatedItems"
        | "unevaluatedProperties" => Draft::V2019,
        "$dynamicAnchor" | "$dynamicRef" | "prefixItems" => Draft::V2020,
        _ => Draft::V4,
    }
}

/// The keywords of the validation vocabulary, which a custom meta-schema can omit.
const VALIDATION: &str = "const dependentRequired enum exclusiveMaximum exclusiveMinimum maxContains maxItems \
    maxLength maxProperties maximum minContains minItems minLength minProperties minimum multipleOf pattern required \
    type uniqueItems";

#[derive(Debug, Clone, Copy, Default)]
pub struct Dialect {
    /// Without a known `$schema`, the rules of draft 7 apply, as in Confluent's registry, with all later keywords.
    pub draft: Option<Draft>,
    pub omits_validation: bool,
}

impl Dialect {
    /// The dialect of a meta-schema of the specification.
    pub fn standard(uri: &str) -> Option<Dialect> {
        let draft = match meta_schemas::path(uri)? {
            "draft-04/schema" => Draft::V4,
            "draft-06/schema" => Draft::V6,
            "draft-07/schema" => Draft::V7,
            "draft/2019-09/schema" => Draft::V2019,
            "draft/2020-12/schema" => Draft::V2020,
            _ => return None,
        };
        Some(Dialect {
            draft: Some(draft),
            omits_validation: false,
        })
    }

    /// The dialect that a custom meta-schema describes.
    pub fn custom(meta_schema: &Json) -> Option<Dialect> {
        let omits_validation = meta_schema.get("$vocabulary").is_some_and(|all| {
            !all.members()
                .iter()
                .any(|it| it.0.ends_with("/vocab/validation"))
        });
        Some(Dialect {
            omits_validation,
            ..Dialect::standard(meta_schema.text("$schema")?)?
        })
    }

    /// Whether the keywords beside `$ref` apply.
    pub fn has_siblings(self) -> bool {
        self.draft >= Some(Draft::V2019)
    }

    fn has(self, keyword: &str) -> bool {
        self.draft.is_none_or(|draft| introduced(keyword) <= draft)
            && !(self.omits_validation && VALIDATION.split(' ').any(|it| it == keyword))
    }
}

/// A schema object, without the keywords that its dialect lacks.
#[derive(Clone, Copy)]
pub struct Keywords<'a> {
    pub json: &'a Json,
    pub dialect: Dialect,
}

impl<'a> Keywords<'a> {
    pub fn get(self, keyword: &str) -> Option<&'a Json> {
        self.json.get(keyword).filter(|_| self.dialect.has(keyword))
    }

    pub fn text(self, keyword: &str) -> Option<&'a str> {
        self.get(keyword)?.as_str()
    }
}
