//! Loads a JSON Schema. It works through a queue, so that chains of references use no stack.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::model::{
    ANYTHING, Array, Bounds, Criterion, Id, JsonSchema, Kind, NOTHING, Node, Number, Object,
    Pattern, Rest, comparable,
};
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

pub fn parse(text: &str, dependencies: &[Dependency]) -> Result<JsonSchema> {
    let root = Json::parse(text)?.with_numbers(big_decimal);
    let referenced: Vec<Json> = dependencies
        .iter()
        .map(|it| Json::parse(it.text))
        .collect::<Result<_>>()?;
    let nothing = Node {
        kind: Kind::Nothing,
        ..Node::default()
    };
    let mut loader = Loader {
        nodes: vec![Node::default(), nothing],
        ..Loader::default()
    };
    loader.index(&root, "")?;
    for (dependency, json) in dependencies.iter().zip(&referenced) {
        loader.index(json, &resolve("", dependency.name))?;
    }
    let id = loader.node(&root)?;
    while let Some((id, json)) = loader.queue.pop() {
        loader.nodes[id] = loader.load(json)?;
    }
    let mut nodes = loader.nodes;
    shorten_references(&mut nodes)?;
    Ok(JsonSchema {
        nodes,
        root: id,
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

fn shorten_references(nodes: &mut [Node]) -> Result<()> {
    for id in 0..nodes.len() {
        let (mut target, mut steps) = (id, 0);
        while let Kind::Reference(next) = nodes[target].kind {
            (target, steps) = (next, steps + 1);
            Limit::ReferenceDepth.check(steps)?;
        }
        if target != id {
            nodes[id].kind = Kind::Reference(target);
        }
    }
    Ok(())
}

/// Resolves a URI reference against a base. The result is only ever used as a key in a table.
fn resolve(base: &str, reference: &str) -> String {
    let reference = reference.trim_end_matches('#');
    if reference.is_empty() || reference.starts_with('#') {
        return format!("{base}{reference}");
    }
    if reference
        .split('/')
        .next()
        .is_some_and(|first| first.contains(':'))
    {
        return reference.into();
    }
    let mut parts: Vec<&str> = base.split('/').collect();
    parts.pop();
    if reference.starts_with('/') {
        parts.truncate(if base.contains("://") { 3 } else { 0 });
    }
    for part in reference
        .split('/')
        .filter(|part| !matches!(*part, "" | "."))
    {
        if part == ".." && parts.last().is_some_and(|last| *last != "..") {
            parts.pop();
        } else {
            parts.push(part);
        }
    }
    parts.join("/")
}

/// Decodes one segment of a JSON pointer in a URI fragment.
fn unescape(segment: &str) -> String {
    let decoded = percent_encoding::percent_decode_str(segment).decode_utf8_lossy();
    decoded.replace("~1", "/").replace("~0", "~")
}

/// Identifies a value by its place in the documents, which do not move while they are loaded.
fn address(json: &Json) -> usize {
    std::ptr::from_ref(json).addr()
}

fn wrong(key: &str, what: &str) -> Error {
    invalid(format!("\"{key}\" must be {what}"))
}

#[derive(Default)]
struct Loader<'a> {
    nodes: Vec<Node>,
    ids: BTreeMap<usize, Id>,
    queue: Vec<(Id, &'a Json)>,
    /// Documents by reference name, and subschemas by `$id` or anchor.
    by_uri: BTreeMap<String, &'a Json>,
    /// The base URI of each object that has a `$ref`.
    bases: BTreeMap<usize, Rc<str>>,
    /// The members of the objects that pointers have passed through.
    members: BTreeMap<usize, BTreeMap<&'a str, &'a Json>>,
    expanded_bytes: usize,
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
    fn count(&mut self, bytes: usize) -> Result<()> {
        self.expanded_bytes += bytes;
        Limit::ExpandedBytes.check(self.expanded_bytes)
    }

    fn index(&mut self, json: &'a Json, base: &str) -> Result<()> {
        Limit::NameBytes.check(base.len())?;
        self.by_uri.entry(base.into()).or_insert(json);
        self.index_inside(json, &base.into())
    }

    fn index_inside(&mut self, json: &'a Json, base: &Rc<str>) -> Result<()> {
        let mut base = base.clone();
        if let Some(id) = json.text("$id").or(json.text("id")) {
            let uri = resolve(&base, id);
            Limit::NameBytes.check(uri.len())?;
            self.count(2 * uri.len())?;
            base = uri.split('#').next().unwrap_or_default().into();
            self.by_uri.entry(uri).or_insert(json);
        }
        if let Some(anchor) = json.text("$anchor").or(json.text("$dynamicAnchor")) {
            self.count(base.len() + anchor.len())?;
            self.by_uri
                .entry(format!("{base}#{anchor}"))
                .or_insert(json);
        }
        if reference(json).is_some() {
            self.bases.insert(address(json), base.clone());
        }
        let mut children = json.members().iter().map(|it| &it.1).chain(json.items());
        children.try_for_each(|child| self.index_inside(child, &base))
    }

    fn find(&mut self, from: &Json, reference: &str) -> Option<&'a Json> {
        let base = self.bases.get(&address(from))?;
        let (document, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        let is_pointer = fragment.is_empty() || fragment.starts_with('/');
        let wanted = if is_pointer { document } else { reference };
        let by_name = || self.by_uri.get(&resolve("", wanted));
        let mut json = *self.by_uri.get(&resolve(base, wanted)).or_else(by_name)?;
        for segment in fragment.split('/').skip(1).map(unescape) {
            json = match json {
                Json::Array(items) => items.get(segment.parse::<usize>().ok()?)?,
                _ => {
                    let index = || {
                        json.members()
                            .iter()
                            .map(|(key, value)| (key.as_str(), value))
                            .collect()
                    };
                    *self
                        .members
                        .entry(address(json))
                        .or_insert_with(index)
                        .get(segment.as_str())?
                }
            };
        }
        Some(json)
    }

    fn add(&mut self, node: Node) -> Id {
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    fn node(&mut self, json: &'a Json) -> Result<Id> {
        match json {
            Json::Bool(allows) => return Ok(if *allows { ANYTHING } else { NOTHING }),
            Json::Object(_) => {}
            _ => return Err(invalid("a schema must be an object or a boolean")),
        }
        let id = *self.ids.entry(address(json)).or_insert(self.nodes.len());
        if id == self.nodes.len() {
            self.add(Node::default());
            self.queue.push((id, json));
        }
        Ok(id)
    }

    fn child(&mut self, json: &'a Json, key: &str) -> Result<Option<Id>> {
        json.get(key).map(|child| self.node(child)).transpose()
    }

    fn children(&mut self, json: &'a Json, key: &str) -> Result<Vec<Id>> {
        array(json, key)?
            .iter()
            .map(|child| self.node(child))
            .collect()
    }

    fn load(&mut self, json: &'a Json) -> Result<Node> {
        let mut parts = match reference(json) {
            Some(uri) => {
                let target = self.find(json, uri).ok_or_else(|| {
                    invalid(format!(
                        "the $ref {uri} is neither in the schema nor among its references"
                    ))
                })?;
                vec![plain(Kind::Reference(self.node(target)?))]
            }
            None => self.parts(json)?,
        };
        let node = if parts.len() > 1 {
            plain(Kind::Combined(
                Criterion::All,
                parts.into_iter().map(|it| self.add(it)).collect(),
            ))
        } else {
            parts.pop().unwrap_or_default()
        };
        Ok(Node {
            has_default: json.get("default").is_some(),
            is_connect_bytes: json.text("connect.type") == Some("bytes"),
            ..node
        })
    }

    fn parts(&mut self, json: &'a Json) -> Result<Vec<Node>> {
        // A `$ref` can point into a constant, so one value can be copied once for each level around it.
        let constants = json.get("enum").into_iter().chain(json.get("const"));
        self.count(constants.map(footprint).sum())?;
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

    fn alternatives(&mut self, json: &'a Json, key: &str) -> Result<Vec<Id>> {
        let mut seen = BTreeSet::new();
        // A repeated branch of `oneOf` changes its meaning, but a repeated branch of the other keywords does not.
        let distinct = array(json, key)?
            .iter()
            .filter(|it| key == "oneOf" || seen.insert(*it));
        distinct.map(|child| self.node(child)).collect()
    }

    fn declared_type(&mut self, json: &'a Json, declared: &Json) -> Result<Kind> {
        let Json::Array(_) = declared else {
            return self.typed(
                json,
                declared
                    .as_str()
                    .ok_or_else(|| wrong("type", "a string or an array"))?,
            );
        };
        let mut branches = Vec::new();
        for name in names(declared, "type")? {
            let kind = self.typed(json, &name)?;
            branches.push(self.add(plain(kind)));
        }
        Ok(Kind::Combined(Criterion::Any, branches))
    }

    fn typed(&mut self, json: &'a Json, name: &str) -> Result<Kind> {
        Ok(match name {
            "null" => Kind::Null,
            "boolean" => Kind::Boolean,
            "string" => {
                let pattern = json
                    .get("pattern")
                    .map(|it| it.as_str().ok_or_else(|| wrong("pattern", "a string")));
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

    fn rest(&mut self, json: &'a Json, additional: &str, unevaluated: &str) -> Result<Rest> {
        Ok(Rest {
            additional: self.child(json, additional)?.filter(|id| *id != ANYTHING),
            unevaluated: self.child(json, unevaluated)?.filter(|id| *id != ANYTHING),
        })
    }

    fn object(&mut self, json: &'a Json) -> Result<Object> {
        let mut object = Object {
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

    fn array(&mut self, json: &'a Json) -> Result<Array> {
        let (items, tuple, additional) = match (json.get("prefixItems"), json.get("items")) {
            (Some(_), _) => (None, self.children(json, "prefixItems")?, "items"),
            (None, Some(Json::Array(_))) => {
                (None, self.children(json, "items")?, "additionalItems")
            }
            _ => (self.child(json, "items")?, Vec::new(), "additionalItems"),
        };
        Ok(Array {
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

fn reference(json: &Json) -> Option<&str> {
    ["$ref", "$dynamicRef", "$recursiveRef"]
        .into_iter()
        .find_map(|key| json.text(key))
}

fn array<'a>(json: &'a Json, key: &str) -> Result<&'a [Json]> {
    match json.get(key) {
        Some(Json::Array(items)) => Ok(items),
        _ => Err(wrong(key, "an array")),
    }
}

fn members<'a>(json: &'a Json, key: &str) -> Result<&'a [(String, Json)]> {
    match json.get(key) {
        Some(Json::Object(members)) => Ok(members),
        None => Ok(&[]),
        _ => Err(wrong(key, "an object")),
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
        .ok_or_else(|| wrong(key, "an array of strings"))
}

fn number(json: &Json, key: &str) -> Result<Option<f64>> {
    json.get(key)
        .map(|it| it.number().ok_or_else(|| wrong(key, "a number")))
        .transpose()
}

fn bounds(json: &Json, min: &str, max: &str) -> Result<Bounds> {
    Ok(Bounds {
        min: number(json, min)?,
        max: number(json, max)?,
    })
}

fn numeric(json: &Json, is_integer: bool) -> Result<Number> {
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
        return Err(wrong("multipleOf", "positive"));
    }
    Ok(Number {
        is_integer,
        inclusive,
        exclusive,
        multiple_of,
    })
}
