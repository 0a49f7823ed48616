//! The values of settings: compatibility levels, modes, and the configuration of a scope.

use milena_schemas::json::Json;

use super::contract::{self, member};
use super::error::{Error, Result, wrong_type};

/// Which earlier versions a new schema is checked against, and in which direction.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Level {
    None,
    #[default]
    Backward,
    BackwardTransitive,
    Forward,
    ForwardTransitive,
    Full,
    FullTransitive,
}

const LEVELS: [(Level, &str); 7] = [
    (Level::None, "NONE"),
    (Level::Backward, "BACKWARD"),
    (Level::BackwardTransitive, "BACKWARD_TRANSITIVE"),
    (Level::Forward, "FORWARD"),
    (Level::ForwardTransitive, "FORWARD_TRANSITIVE"),
    (Level::Full, "FULL"),
    (Level::FullTransitive, "FULL_TRANSITIVE"),
];

impl Level {
    pub fn name(self) -> &'static str {
        let (_, name) = LEVELS[self as usize];
        name
    }

    pub fn parse(name: &str) -> Result<Level> {
        let row = LEVELS
            .iter()
            .find(|(_, known)| known.eq_ignore_ascii_case(name));
        row.map(|(level, _)| *level)
            .ok_or_else(|| Error::InvalidLevel(name.into()))
    }

    /// Whether the new schema must read old data.
    pub(super) fn is_backward(self) -> bool {
        !matches!(
            self,
            Level::None | Level::Forward | Level::ForwardTransitive
        )
    }

    /// Whether old schemas must read new data.
    pub(super) fn is_forward(self) -> bool {
        !matches!(
            self,
            Level::None | Level::Backward | Level::BackwardTransitive
        )
    }

    pub(super) fn versions_checked(self) -> usize {
        match self {
            Level::None => 0,
            Level::Backward | Level::Forward | Level::Full => 1,
            _ => usize::MAX,
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Mode {
    #[default]
    ReadWrite,
    ReadOnly,
    /// Read-only, whatever the modes of the enclosed scopes are.
    ReadOnlyOverride,
    /// A registration supplies its own id, and compatibility is not checked.
    Import,
    /// Set by Confluent's schema linking. Registrations are handled as in `Import`.
    Forward,
}

const MODES: [(Mode, &str); 5] = [
    (Mode::ReadWrite, "READWRITE"),
    (Mode::ReadOnly, "READONLY"),
    (Mode::ReadOnlyOverride, "READONLY_OVERRIDE"),
    (Mode::Import, "IMPORT"),
    (Mode::Forward, "FORWARD"),
];

impl Mode {
    pub fn name(self) -> &'static str {
        let (_, name) = MODES[self as usize];
        name
    }

    pub fn parse(name: &str) -> Result<Mode> {
        let row = MODES
            .iter()
            .find(|(_, known)| known.eq_ignore_ascii_case(name));
        row.map(|(mode, _)| *mode)
            .ok_or_else(|| Error::InvalidMode(name.into()))
    }

    pub(super) fn is_import(self) -> bool {
        matches!(self, Mode::Import | Mode::Forward)
    }
}

const LEVEL_KEY: &str = "compatibilityLevel";
const KEYS: [&str; 13] = [
    "alias",
    "aliasForDeks",
    "normalize",
    "validateFields",
    "validateNewSchemas",
    "validateRules",
    LEVEL_KEY,
    "compatibilityPolicy",
    "compatibilityGroup",
    "defaultMetadata",
    "overrideMetadata",
    "defaultRuleSet",
    "overrideRuleSet",
];

/// The configuration of a scope, with the members of a response to `GET /config`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Config(Json);

fn checked(key: &str, value: &Json) -> Result<Json> {
    let is_flag = key == "normalize" || key.starts_with("validate");
    match value {
        Json::Null => Ok(Json::Null),
        _ if key.ends_with("Metadata") => contract::metadata(value),
        _ if key.ends_with("RuleSet") => contract::rule_set(value),
        Json::Bool(_) if is_flag => Ok(value.clone()),
        Json::String(text) if is_flag => text
            .parse()
            .map(Json::Bool)
            .map_err(|_| wrong_type(key, "a boolean")),
        Json::String(name) if key == LEVEL_KEY => Ok(Level::parse(name)?.name().into()),
        Json::String(_) => Ok(value.clone()),
        _ => Err(wrong_type(
            key,
            if is_flag { "a boolean" } else { "a string" },
        )),
    }
}

/// A request calls the level `compatibility`.
fn request_key(key: &str) -> &str {
    if key == LEVEL_KEY {
        "compatibility"
    } else {
        key
    }
}

impl Config {
    fn build(value: impl Fn(&str) -> Result<Json>) -> Result<Config> {
        let members: Result<Vec<_>> = KEYS.into_iter().map(|key| Ok((key, value(key)?))).collect();
        Ok(Config(Json::object(members?)))
    }

    pub(super) fn from_record(json: &Json) -> Result<Config> {
        Config::build(|key| checked(key, member(json, key)))
    }

    /// Applies the body of `PUT /config`. An absent member keeps its value, and null removes it.
    pub(super) fn updated(&self, request: &Json) -> Result<Config> {
        let requested = |key: &str| request.get(request_key(key)).or(request.get(key));
        let config = Config::build(|key| checked(key, requested(key).unwrap_or(self.get(key))))?;
        for key in ["defaultRuleSet", "overrideRuleSet"]
            .into_iter()
            .filter(|key| requested(key).is_some())
        {
            contract::check_rule_set(config.get(key))?;
        }
        let is_known = |policy: &&str| {
            ["STRICT", "LENIENT"]
                .iter()
                .any(|it| it.eq_ignore_ascii_case(policy))
        };
        if let Some(policy) = request
            .text("compatibilityPolicy")
            .filter(|it| !is_known(it))
        {
            return Err(Error::InvalidLevel(policy.into()));
        }
        Ok(config)
    }

    /// Takes absent members from `outer`. An alias is never inherited.
    pub(super) fn or(&self, outer: &Config) -> Config {
        let inherited = |key: &str| outer.0.present(key).filter(|_| !key.starts_with("alias"));
        Config(Json::object(KEYS.map(|key| {
            (key, self.0.present(key).or(inherited(key)).cloned().into())
        })))
    }

    pub(super) fn with_level(level: Level) -> Config {
        Config(Json::object([(LEVEL_KEY, level.name().into())]))
    }

    /// Null if the member is absent.
    pub fn get(&self, key: &str) -> &Json {
        member(&self.0, key)
    }

    pub fn flag(&self, key: &str) -> Option<bool> {
        self.0.present(key).map(|value| *value == Json::Bool(true))
    }

    pub fn level(&self) -> Option<Level> {
        Level::parse(self.get(LEVEL_KEY).as_str()?).ok()
    }

    /// The form of a record and of a response to GET.
    pub fn members(&self) -> impl Iterator<Item = (&str, Json)> {
        self.0
            .members()
            .iter()
            .map(|(key, value)| (key.as_str(), value.clone()))
    }

    /// The form of a response to PUT.
    pub fn to_request(&self) -> Json {
        Json::object(self.members().map(|(key, value)| (request_key(key), value)))
    }
}
