//! The keys below one prefix. Reading a key removes it, so that those without effect can be reported.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use milena_config::NodeConfig;

use crate::OpenError;

pub(super) struct Keys {
    prefix: String,
    values: BTreeMap<String, String>,
    warnings: Vec<String>,
}

impl Keys {
    pub fn with_prefix(config: &NodeConfig, prefix: &str) -> Keys {
        let originals = config.originals().iter();
        let values = originals.filter_map(|(name, value)| {
            Some((
                name.strip_prefix(prefix)?.to_owned(),
                value.trim().to_owned(),
            ))
        });
        Keys {
            prefix: prefix.to_owned(),
            values: values.collect(),
            warnings: Vec::new(),
        }
    }

    /// Accepts dots for underscores, because a container's variables are converted to dots.
    pub fn with_underscores(mut self) -> Keys {
        let values = self.take_all().into_iter();
        self.values = values
            .map(|(name, value)| (name.replace(['.', '-'], "_"), value))
            .collect();
        self
    }

    pub fn error(&self, name: &str, reason: &str) -> OpenError {
        OpenError(format!("{}{name}: {reason}", self.prefix))
    }

    /// An empty value counts as absent.
    pub fn take(&mut self, name: &str) -> Option<String> {
        self.values.remove(name).filter(|value| !value.is_empty())
    }

    pub fn take_all(&mut self) -> BTreeMap<String, String> {
        std::mem::take(&mut self.values)
    }

    pub fn require(&mut self, name: &str) -> Result<String, OpenError> {
        self.take(name)
            .ok_or_else(|| self.error(name, "it must be set"))
    }

    pub fn boolean(&mut self, name: &str) -> Result<Option<bool>, OpenError> {
        let value = self
            .take(name)
            .map(|text| text.to_ascii_lowercase().parse());
        value
            .transpose()
            .map_err(|_| self.error(name, "it must be true or false"))
    }

    pub fn is_true(&mut self, name: &str) -> Result<bool, OpenError> {
        Ok(self.boolean(name)?.unwrap_or(false))
    }

    pub fn number(
        &mut self,
        name: &str,
        range: RangeInclusive<u64>,
    ) -> Result<Option<u64>, OpenError> {
        match self.take(name).map(|text| text.parse()) {
            None => Ok(None),
            Some(Ok(value)) if range.contains(&value) => Ok(Some(value)),
            Some(_) => {
                let (min, max) = range.into_inner();
                Err(self.error(name, &format!("it must be a number from {min} to {max}")))
            }
        }
    }

    pub fn list(&mut self, name: &str) -> Vec<String> {
        let text = self.take(name).unwrap_or_default();
        let items = text
            .split(',')
            .map(str::trim)
            .filter(|item| !item.is_empty());
        items.map(str::to_owned).collect()
    }

    pub fn warn(&mut self, name: &str, reason: &str) {
        let prefix = &self.prefix;
        self.warnings
            .push(format!("{prefix}{name} has no effect: {reason}"));
    }

    /// Warns about all remaining keys that start with `start`.
    pub fn ignore(&mut self, start: &str, reason: &str) {
        let ignored = self
            .values
            .extract_if(.., |name, _| name.starts_with(start));
        for (name, _) in ignored.collect::<Vec<_>>() {
            self.warn(&name, reason);
        }
    }

    pub fn finish(mut self) -> Vec<String> {
        self.ignore("", "it is unknown, or does not apply to this store");
        self.warnings
    }
}
