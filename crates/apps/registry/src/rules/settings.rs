//! Reads and changes the configuration and the mode of a scope. A subject inherits from its context, and a context
//! inherits from the global scope.

use milena_schemas::json::Json;

use super::error::{Error, Result};
use super::query::Filter;
use super::record::{Decision, Key, Record, scope_json};
use super::state::{State, Version};
use super::subject::{self, GLOBAL_SCOPE};
use super::values::{Config, Mode};

/// A scope and the scopes that it inherits from, innermost first.
fn lineage(scope: &str) -> [String; 3] {
    [
        scope.into(),
        subject::qualify(subject::context(scope), ""),
        GLOBAL_SCOPE.into(),
    ]
}

/// These scopes have default settings, so reading them never fails.
fn has_defaults(scope: &str) -> bool {
    scope.is_empty() || scope == GLOBAL_SCOPE
}

impl State {
    /// The configuration that applies to a scope. It always has a level.
    pub fn config_in_effect(&self, scope: &str) -> Config {
        let defaults = Config::with_level(self.options.default_level);
        let outermost_first = lineage(scope).into_iter().rev();
        outermost_first.fold(defaults, |outer, scope| {
            self.configs
                .get(&scope)
                .unwrap_or(&Config::default())
                .or(&outer)
        })
    }

    /// What was set for this scope. For the default context, that includes the global scope.
    pub fn stored_config(&self, scope: &str) -> Config {
        let global = self
            .configs
            .get(GLOBAL_SCOPE)
            .filter(|_| has_defaults(scope));
        self.configs
            .get(scope)
            .or(global)
            .cloned()
            .unwrap_or_default()
    }

    /// The configuration that was set for exactly this scope, with the level that applies to it.
    pub fn config(&self, scope: &str) -> Result<Config> {
        let level = Config::with_level(self.config_in_effect(scope).level().unwrap_or_default());
        match self.configs.get(scope) {
            Some(configured) => Ok(configured.or(&level)),
            None if has_defaults(scope) => Ok(level),
            None => Err(Error::ConfigNotFound(scope.into())),
        }
    }

    /// The subject that `subject` is an alias for, or else `subject` itself.
    pub fn resolve_alias(&self, subject: String) -> String {
        let config = self
            .configs
            .get(&subject)
            .filter(|_| !subject::split(&subject).1.is_empty());
        match config
            .and_then(|it| it.get("alias").as_str())
            .filter(|it| !it.is_empty())
        {
            Some(alias) => subject::within(subject::context(&subject), alias),
            None => subject,
        }
    }

    /// Applies the body of `PUT /config`, and answers with the scope's new configuration.
    pub fn set_config(&self, scope: &str, request: &Json) -> Result<Decision<Config>> {
        subject::check_scope(scope)?;
        let config = self
            .configs
            .get(scope)
            .unwrap_or(&Config::default())
            .updated(request)?;
        self.require_writable(scope)?;
        let members = [("subject", scope_json(scope))]
            .into_iter()
            .chain(config.members());
        let record = self.check_size(Record::new(&Key::Config(scope.into()), members))?;
        Ok(Decision {
            records: vec![record],
            result: config,
        })
    }

    /// Answers with the configuration that was removed.
    pub fn delete_config(&self, scope: &str) -> Result<Decision<Config>> {
        let result = self
            .config(scope)
            .map_err(|_| Error::SubjectNotFound(scope.into()))?;
        self.require_writable(scope)?;
        Ok(Decision {
            records: self.tombstones(&Key::Config(scope.into())),
            result,
        })
    }

    pub fn mode_in_effect(&self, scope: &str) -> Mode {
        let modes = lineage(scope).map(|scope| self.modes.get(&scope).copied());
        if modes.contains(&Some(Mode::ReadOnlyOverride)) {
            return Mode::ReadOnlyOverride;
        }
        modes.into_iter().flatten().next().unwrap_or_default()
    }

    /// The mode that was set for exactly this scope.
    pub fn mode(&self, scope: &str) -> Result<Mode> {
        let configured = self.modes.get(scope).copied();
        configured
            .or(has_defaults(scope).then(Mode::default))
            .ok_or_else(|| Error::ModeNotFound(scope.into()))
    }

    /// Sets the mode, or removes it if `mode` is `None`. Without `force`, `IMPORT` requires a scope without live
    /// versions, and it permanently deletes the soft-deleted ones.
    pub fn set_mode(&self, scope: &str, mode: Option<Mode>, force: bool) -> Result<Decision<()>> {
        subject::check_scope(scope)?;
        let key = Key::Mode(scope.into());
        let Some(mode) = mode else {
            return Ok(Decision {
                records: self.tombstones(&key),
                result: (),
            });
        };
        if mode == Mode::Forward && scope != GLOBAL_SCOPE {
            return Err(Error::InvalidMode(mode.name().into()));
        }
        let mut records = Vec::new();
        if mode == Mode::Import && self.mode_in_effect(scope) != Mode::Import && !force {
            let versions: Vec<&Version> = self.in_scope(scope).collect();
            if versions.iter().any(|it| !it.is_deleted) {
                return Err(Error::NotPermitted(
                    "Cannot import since found existing subjects".into(),
                ));
            }
            self.require_unreferenced(&versions, Filter::All)?;
            records = self.erase(&versions);
        }
        records.push(Record::new(
            &key,
            [("subject", scope_json(scope)), ("mode", mode.name().into())],
        ));
        Ok(Decision {
            records,
            result: (),
        })
    }

    /// Answers with the mode that was removed. If `recursive`, also removes the modes of a context's subjects.
    pub fn delete_mode(&self, scope: &str, recursive: bool) -> Result<Decision<Option<Mode>>> {
        let result = self.mode(scope).ok();
        if result.is_none() && !recursive {
            return Err(Error::SubjectNotFound(scope.into()));
        }
        let scopes = self
            .modes
            .keys()
            .filter(|it| *it == scope || (recursive && lineage(it)[1] == scope));
        let records = scopes
            .flat_map(|it| self.tombstones(&Key::Mode(it.clone())))
            .collect();
        Ok(Decision { records, result })
    }

    pub(super) fn require_writable(&self, scope: &str) -> Result<()> {
        if matches!(
            self.mode_in_effect(scope),
            Mode::ReadOnly | Mode::ReadOnlyOverride
        ) {
            let subject = if scope.is_empty() {
                "The registry".into()
            } else {
                format!("Subject {scope}")
            };
            return Err(Error::NotPermitted(format!(
                "{subject} is in read-only mode"
            )));
        }
        Ok(())
    }

    pub(super) fn check_size(&self, record: Record) -> Result<Record> {
        if record.key.len() + record.value.as_ref().map_or(0, Vec::len)
            > self.options.record_bytes_max
        {
            return Err(Error::TooLarge(self.options.record_bytes_max));
        }
        Ok(record)
    }
}
