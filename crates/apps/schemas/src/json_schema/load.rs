//! Loads a JSON Schema. It works through a queue, so that chains of references use no stack.

use std::collections::{BTreeMap, BTreeSet};

use super::dialect::{Draft, Keywords};
use super::documents::{Documents, address};
use super::model::{
    ANYTHING, Array, Bounds, Criterion, Id, JsonSchema, Kind, NOTHING, Node, Number, Object, Rest,
    comparable,
};
use super::pattern::Pattern;
use crate::error::{Error, Limit, Result, invalid};
use crate::format::Dependency;
use crate::json::Json;

/// The keywords that imply a type if `type` is absent.
const IMPLIED: [(&str, &str); 4] = [
    (
        "array",
        "items prefixItems additionalItems unevaluatedItems minItems maxItems uniqueItems contains",
    ),
    (
        "object",
        "properties required minProperties maxProperties dependencies dependentRequired dependentSchemas \
         patternProperties additionalProperties unevaluatedProperties propertyNames",
    ),
    (
        "number",
        "minimum maximum exclusiveMinimum exclusiveMaximum multipleOf",
    ),
    ("string", "minLength maxLength pattern format"),
];

pub fn parse(text: &str, dependencies: &[Dependency], strict: bool) -> Result<JsonSchema> {
    let root = Json::parse(text)?.with_numbers(big_decimal);
    let referenced: Vec<(&str, Json)> = dependencies
        .iter()
        .map(|it| Ok((it.name, Json::parse(it.text)?)))
        .collect::<Result<_>>()?;
    let load = |is_tolerant| load_all(&root, Documents::new(&root, &referenced, is_tolerant)?);
    load(false).or_else(|error| match error {
        // A stored schema, or one that names no draft, can rely on the identifiers of another draft.
        Error::Invalid(_) if !strict || root.get("$schema").is_none() => {
            load(true).map_err(|_| error)
        }
        _ => Err(error),
    })
}

/// The text that would be stored, without checking any keyword.
pub fn unchecked_text(text: &str) -> Result<String> {
    match Json::parse(text)?.with_numbers(big_decimal) {
        root @ (Json::Object(_) | Json::Bool(_)) => Ok(root.to_string()),
        _ => Err(not_a_schema()),
    }
}

fn not_a_schema() -> Error {
    invalid("a schema must be an object or a boolean")
}

fn load_all<'a>(root: &'a Json, documents: Documents<'a>) -> Result<JsonSchema> {
    let mut loader = Loader {
        documents,
        nodes: vec![Node::default(), plain(Kind::Nothing)],
        ids: BTreeMap::new(),
        queue: Vec::new(),
        anchors: BTreeMap::new(),
    };
    let id = loader.node(root)?;
    while let Some((id, json)) = loader.queue.pop() {
        loader.nodes[id] = loader.load(json)?;
    }
    let fields = root.get("properties").map_or(&[][..], Json::members);
    Ok(JsonSchema {
        targets: targets(&loader.nodes)?,
        has_unevaluated: loader
            .nodes
            .iter()
            .any(|it| it.unevaluated_properties.or(it.unevaluated_items).is_some()),
        nodes: loader.nodes,
        dynamic_anchors: loader.anchors,
        root: id,
        fields: fields.iter().map(|it| it.0.clone()).collect(),
        text: root.to_string(),
    })
}

/// Prints a number like Java's `BigDecimal.toString`.
fn big_decimal(number: &str) -> Json {
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let Ok(exponent) = exponent.parse::<i32>() else {
        return Json::Number(number.into());
    };
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let all = format!("{whole}{fraction}");
    let digits = Some(all.trim_start_matches(['-', '0']))
        .filter(|it| !it.is_empty())
        .unwrap_or("0");
    let sign = if whole.starts_with('-') && digits != "0" {
        "-"
    } else {
        ""
    };
    let scale = fraction.len() as i64 - i64::from(exponent);
    let adjusted = digits.len() as i64 - 1 - scale;
    let with_point = |digits: &str, at: usize| {
        format!("{}.{}", &digits[..at], &digits[at..])
            .trim_end_matches('.')
            .to_owned()
    };
    Json::Number(if scale >= 0 && adjusted >= -6 {
        let padded = "0".repeat((-adjusted).max(0) as usize) + digits;
        format!(
            "{sign}{}",
            with_point(&padded, padded.len() - scale as usize)
        )
    } else {
        format!("{sign}{}E{adjusted:+}", with_point(digits, 1))
    })
}

/// For each node, the end of its chain of references.
fn targets(nodes: &[Node]) -> Result<Vec<Id>> {
    let follow = |id: Id| {
        let mut target = id;
        let mut steps = 0;
        while let Kind::Reference(next) = nodes[target].kind {
            target = next;
            steps += 1;
            Limit::ReferenceDepth.check(steps)?;
        }
        Ok(target)
    };
    (0..nodes.len()).map(follow).collect()
}

fn invalid_keyword(key: &str, expected: &str) -> Error {
    invalid(format!("\"{key}\" must be {expected}"))
}

struct Loader<'a> {
    documents: Documents<'a>,
    nodes: Vec<Node>,
    ids: BTreeMap<usize, Id>,
    queue: Vec<(Id, &'a Json)>,
    anchors: BTreeMap<usize, BTreeMap<String, Id>>,
}

/// The memory of a copy of the value.
fn footprint(value: &Json) -> usize {
    let members = value.members().iter();
    let members = members.map(|(key, value)| size_of::<String>() + key.len() + footprint(value));
    let children: usize = members.chain(value.items().iter().map(footprint)).sum();
    match value {
        // The comparable form has no exponent, so 1e308 becomes 309 digits.
        Json::Number(text) if text.contains(['e', 'E']) => size_of::<Json>() + text.len() + 324,
        Json::Number(text) | Json::String(text) => size_of::<Json>() + text.len(),
        _ => size_of::<Json>() + children,
    }
}

impl<'a> Loader<'a> {
    fn add(&mut self, node: Node) -> Id {
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    fn node(&mut self, json: &'a Json) -> Result<Id> {
        match json {
            Json::Bool(allows) => return Ok(if *allows { ANYTHING } else { NOTHING }),
            Json::Object(_) => {}
            _ => return Err(not_a_schema()),
        }
        let id = *self.ids.entry(address(json)).or_insert(self.nodes.len());
        if id == self.nodes.len() {
            self.add(Node::default());
            self.queue.push((id, json));
        }
        Ok(id)
    }

    fn child(&mut self, json: Keywords<'a>, key: &str) -> Result<Option<Id>> {
        json.get(key).map(|child| self.node(child)).transpose()
    }

    fn children(&mut self, json: Keywords<'a>, key: &str) -> Result<Vec<Id>> {
        array(json, key)?
            .iter()
            .map(|child| self.node(child))
            .collect()
    }

    /// Loads the dynamic anchors of a resource, because a reference in any other resource can reach them.
    fn enter(&mut self, resource: usize) -> Result<()> {
        if !self.anchors.contains_key(&resource) {
            let mut anchors = BTreeMap::new();
            for (name, json) in self.documents.dynamic_anchors(resource) {
                anchors.insert(name.to_owned(), self.node(json)?);
            }
            self.anchors.insert(resource, anchors);
        }
        Ok(())
    }

    fn references(&mut self, json: Keywords<'a>) -> Result<Vec<Node>> {
        let mut parts = Vec::new();
        for keyword in ["$ref", "$dynamicRef", "$recursiveRef"] {
            let Some(uri) = json.text(keyword) else {
                continue;
            };
            let target = self.documents.find(json.json, uri)?.ok_or_else(|| {
                invalid(format!(
                    "the $ref {uri} is neither in the schema nor among its references"
                ))
            })?;
            // A reference is dynamic only if its static target has the anchor.
            let anchor = match keyword {
                "$dynamicRef" => target
                    .text("$dynamicAnchor")
                    .filter(|it| uri.split('#').nth(1) == Some(it)),
                "$recursiveRef" => {
                    (target.get("$recursiveAnchor") == Some(&Json::Bool(true))).then_some("")
                }
                _ => None,
            };
            parts.push(Node {
                dynamic_anchor: anchor.map(Into::into),
                ..plain(Kind::Reference(self.node(target)?))
            });
        }
        Ok(parts)
    }

    fn load(&mut self, object: &'a Json) -> Result<Node> {
        let (resource, json) = self.documents.scope(object);
        self.enter(resource)?;
        let mut parts = self.references(json)?;
        let mut unevaluated = [None; 2];
        if parts.is_empty() || json.dialect.has_siblings() {
            parts.extend(self.parts(json)?);
            unevaluated = [
                self.child(json, "unevaluatedProperties")?,
                self.child(json, "unevaluatedItems")?,
            ];
        }
        let node = if parts.len() > 1 {
            plain(Kind::Combined(
                Criterion::All,
                parts.into_iter().map(|it| self.add(it)).collect(),
            ))
        } else {
            parts.pop().unwrap_or_default()
        };
        Ok(Node {
            resource: Some(resource),
            unevaluated_properties: unevaluated[0],
            unevaluated_items: unevaluated[1],
            has_default: json.get("default").is_some(),
            is_connect_bytes: json.text("connect.type") == Some("bytes"),
            ..node
        })
    }

    fn parts(&mut self, json: Keywords<'a>) -> Result<Vec<Node>> {
        // A `$ref` can point into a constant, so one value can be copied once for each level around it.
        let constants = json.get("enum").into_iter().chain(json.get("const"));
        self.documents.count(constants.map(footprint).sum())?;
        let mut kinds = Vec::new();
        if json.get("enum").is_some() {
            kinds.push(Kind::Enum(
                array(json, "enum")?.iter().map(comparable).collect(),
            ));
        }
        kinds.extend(
            json.get("const")
                .map(|value| Kind::Const(comparable(value))),
        );
        for criterion in [Criterion::All, Criterion::Any, Criterion::One] {
            if json.get(criterion.keyword()).is_some() {
                kinds.push(Kind::Combined(
                    criterion,
                    self.alternatives(json, criterion.keyword())?,
                ));
            }
        }
        kinds.extend(self.child(json, "not")?.map(Kind::Not));
        if let Some(condition) = self.child(json, "if")? {
            let branches = [self.child(json, "then")?, self.child(json, "else")?];
            let [then, otherwise] = branches.map(|it| it.unwrap_or(ANYTHING));
            kinds.push(Kind::Conditional([condition, then, otherwise]));
        }
        kinds.extend(
            json.get("type")
                .map(|name| self.declared_type(json, name))
                .transpose()?,
        );
        let mut parts: Vec<Node> = kinds.into_iter().map(plain).collect();
        for (name, keywords) in IMPLIED.into_iter().filter(|_| json.get("type").is_none()) {
            if keywords.split(' ').any(|key| json.get(key).is_some()) {
                parts.push(Node {
                    is_inferred: true,
                    ..plain(self.typed(json, name)?)
                });
            }
        }
        Ok(parts)
    }

    fn alternatives(&mut self, json: Keywords<'a>, key: &str) -> Result<Vec<Id>> {
        let mut seen = BTreeSet::new();
        // A repeated branch of `oneOf` changes its meaning, but a repeated branch of the other keywords does not.
        let distinct = array(json, key)?
            .iter()
            .filter(|it| key == "oneOf" || seen.insert(*it));
        distinct.map(|child| self.node(child)).collect()
    }

    fn declared_type(&mut self, json: Keywords<'a>, declared: &Json) -> Result<Kind> {
        let Json::Array(_) = declared else {
            return self.typed(
                json,
                declared
                    .as_str()
                    .ok_or_else(|| invalid_keyword("type", "a string or an array"))?,
            );
        };
        let mut branches = Vec::new();
        for name in names(declared, "type")? {
            let kind = self.typed(json, &name)?;
            branches.push(self.add(plain(kind)));
        }
        Ok(Kind::Combined(Criterion::Any, branches))
    }

    fn typed(&mut self, json: Keywords<'a>, name: &str) -> Result<Kind> {
        Ok(match name {
            "null" => Kind::Null,
            "boolean" => Kind::Boolean,
            "string" => {
                let pattern = json.get("pattern").map(|it| {
                    it.as_str()
                        .ok_or_else(|| invalid_keyword("pattern", "a string"))
                });
                Kind::String {
                    length: bounds(json, "minLength", "maxLength")?,
                    pattern: pattern.transpose()?.map(Pattern::new),
                }
            }
            "number" | "integer" => Kind::Number(Box::new(numeric(json, name == "integer")?)),
            "object" => Kind::Object(Box::new(self.object(json)?)),
            "array" => Kind::Array(Box::new(self.array(json)?)),
            _ => return Err(invalid(format!("{name} is not a type"))),
        })
    }

    fn rest(&mut self, json: Keywords<'a>, additional: &str, unevaluated: &str) -> Result<Rest> {
        Ok(Rest {
            is_declared: json.get(additional).is_some(),
            additional: self.child(json, additional)?.filter(|id| *id != ANYTHING),
            unevaluated: self.child(json, unevaluated)?.filter(|id| *id != ANYTHING),
        })
    }

    fn object(&mut self, json: Keywords<'a>) -> Result<Object> {
        let mut object = Object {
            is_beside_reference: json.text("$ref").is_some(),
            rest: self.rest(json, "additionalProperties", "unevaluatedProperties")?,
            required: json
                .get("required")
                .map(|it| names(it, "required"))
                .transpose()?
                .unwrap_or_default(),
            size: bounds(json, "minProperties", "maxProperties")?,
            names: self.child(json, "propertyNames")?,
            ..Object::default()
        };
        for (name, schema) in members(json, "properties")? {
            object.properties.insert(name.clone(), self.node(schema)?);
        }
        for (pattern, schema) in members(json, "patternProperties")? {
            object
                .patterns
                .push((Pattern::new(pattern), self.node(schema)?));
        }
        for key in ["dependencies", "dependentRequired", "dependentSchemas"] {
            for (name, dependency) in members(json, key)? {
                if let Json::Array(_) = dependency {
                    object
                        .dependent_keys
                        .insert(name.clone(), names(dependency, key)?);
                } else {
                    object
                        .dependent_schemas
                        .insert(name.clone(), self.node(dependency)?);
                }
            }
        }
        Ok(object)
    }

    fn array(&mut self, json: Keywords<'a>) -> Result<Array> {
        let (items, tuple, additional) = match (json.get("prefixItems"), json.get("items")) {
            (Some(_), _) => (None, self.children(json, "prefixItems")?, "items"),
            (None, Some(Json::Array(_))) => {
                (None, self.children(json, "items")?, "additionalItems")
            }
            _ => (self.child(json, "items")?, Vec::new(), "additionalItems"),
        };
        let is_tuple = additional == "items" || matches!(json.get("items"), Some(Json::Array(_)));
        Ok(Array {
            is_tuple,
            evaluates_contained: json.dialect.draft != Some(Draft::V2019),
            items,
            tuple,
            rest: self.rest(json, additional, "unevaluatedItems")?,
            size: bounds(json, "minItems", "maxItems")?,
            is_unique: json.get("uniqueItems") == Some(&Json::Bool(true)),
            contains: self.child(json, "contains")?,
            contained: bounds(json, "minContains", "maxContains")?,
        })
    }
}

fn plain(kind: Kind) -> Node {
    Node {
        kind,
        ..Node::default()
    }
}

fn array<'a>(json: Keywords<'a>, key: &str) -> Result<&'a [Json]> {
    match json.get(key) {
        Some(Json::Array(items)) => Ok(items),
        _ => Err(invalid_keyword(key, "an array")),
    }
}

fn members<'a>(json: Keywords<'a>, key: &str) -> Result<&'a [(String, Json)]> {
    match json.get(key) {
        Some(Json::Object(members)) => Ok(members),
        None => Ok(&[]),
        _ => Err(invalid_keyword(key, "an object")),
    }
}

fn names(list: &Json, key: &str) -> Result<BTreeSet<String>> {
    let names: Option<_> = list
        .items()
        .iter()
        .map(|it| it.as_str().map(String::from))
        .collect();
    names
        .filter(|_| matches!(list, Json::Array(_)))
        .ok_or_else(|| invalid_keyword(key, "an array of strings"))
}

fn number(json: Keywords, key: &str) -> Result<Option<f64>> {
    json.get(key)
        .map(|it| it.number().ok_or_else(|| invalid_keyword(key, "a number")))
        .transpose()
}

fn bounds(json: Keywords, min: &str, max: &str) -> Result<Bounds> {
    Ok(Bounds {
        min: number(json, min)?,
        max: number(json, max)?,
    })
}

fn numeric(json: Keywords, is_integer: bool) -> Result<Number> {
    let inclusive = bounds(json, "minimum", "maximum")?;
    // In draft 4, the exclusive keywords are flags on the inclusive ones.
    let exclusive = |key, inclusive: Option<f64>| match json.get(key) {
        Some(Json::Bool(is_exclusive)) => Ok(inclusive.filter(|_| *is_exclusive)),
        _ => number(json, key),
    };
    let exclusive = Bounds {
        min: exclusive("exclusiveMinimum", inclusive.min)?,
        max: exclusive("exclusiveMaximum", inclusive.max)?,
    };
    let multiple_of = number(json, "multipleOf")?;
    if multiple_of.is_some_and(|factor| factor <= 0.0) {
        return Err(invalid_keyword("multipleOf", "positive"));
    }
    Ok(Number {
        is_integer,
        inclusive,
        exclusive,
        multiple_of,
    })
}
