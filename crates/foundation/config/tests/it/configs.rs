//! Transcripts of a node that is controller and broker. Each line changes or describes a configuration.
//!
//! The name `-` is the empty one, which stands for the cluster-wide defaults. `KEY := VALUE` is a stored change.
//! `KEY = VALUE from SOURCE` describes a key, and its synonyms follow after semicolons. `node` starts again with
//! additional properties, and `elr` enables eligible leader replicas. `restart` is like `node`, but keeps the stored
//! values. `store NAME KEY=VALUE…` sets values of a broker without any check, and `direct` is like `alter` for a request
//! to the controller. `removal KEY=VALUE…` shows what deletes the records of a topic with these values.

use std::collections::BTreeMap;

use milena_config::alter::{self, AlterError, AlterOp, ConfigValues, Context, ResourceType};
use milena_config::{
    ConfigEntry, Layers, NodeConfig, Properties, RequestedKeys, TopicSettings, keys,
};
use milena_testkit::check;

const NODE: &str = "process.roles=broker,controller node.id=1 controller.listener.names=CONTROLLER \
    listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093 \
    controller.quorum.voters=1@localhost:9093";

struct Machine {
    layers: Layers,
    resources: BTreeMap<(ResourceType, String), ConfigValues>,
    elr_enabled: bool,
}

/// Parses `a=b`. Without `=` there is no value.
fn pair(text: &str) -> (String, Option<String>) {
    match text.split_once('=') {
        Some((key, value)) => (key.to_owned(), Some(value.to_owned())),
        None => (text.to_owned(), None),
    }
}

fn values_of(text: &str) -> ConfigValues {
    let pairs = text.split_whitespace().map(pair);
    pairs.map(|(key, value)| (key, value.unwrap())).collect()
}

fn kind(word: &str) -> ResourceType {
    let found = ResourceType::ALL
        .into_iter()
        .find(|kind| kind.name().eq_ignore_ascii_case(word));
    found.unwrap_or(ResourceType::Unknown)
}

fn name(word: &str) -> String {
    if word == "-" {
        String::new()
    } else {
        word.to_owned()
    }
}

impl Machine {
    fn new(extra: &str) -> Machine {
        let words = NODE.split_whitespace().chain(extra.split_whitespace());
        let properties: Properties = words.map(|word| word.split_once('=').unwrap()).collect();
        let config = NodeConfig::from_properties(&properties).unwrap().0;
        Machine {
            layers: Layers::new(config),
            resources: BTreeMap::new(),
            elr_enabled: false,
        }
    }

    fn execute(&mut self, line: &str) -> String {
        let (verb, rest) = line.split_once(' ').unwrap_or((line, ""));
        match verb {
            "node" => {
                *self = Machine::new(rest);
                String::new()
            }
            "elr" => {
                self.elr_enabled = true;
                String::new()
            }
            "restart" => {
                self.layers = Machine::new(rest).layers;
                self.apply_dynamic().join("\n")
            }
            "store" => {
                let (broker, values) = rest.split_once(' ').unwrap();
                let stored = self.resources.entry((ResourceType::Broker, name(broker)));
                stored.or_default().extend(values_of(values));
                self.apply_dynamic().join("\n")
            }
            "removal" => self.removal(&values_of(rest)),
            "create" => self.create(rest),
            "alter" | "direct" | "replace" => match self.alter(verb, rest) {
                Ok(output) => output,
                Err(error) => error.to_string(),
            },
            "describe" => self.describe(rest),
            _ => panic!("{line}"),
        }
    }

    fn context(&self) -> Context<'_> {
        Context {
            config: self.layers.current(),
            elr_enabled: self.elr_enabled,
            cordoned_log_dirs_supported: true,
            forwarded: true,
        }
    }

    fn create(&mut self, rest: &str) -> String {
        let mut words = rest.split_whitespace();
        let topic = words.next().unwrap().to_owned();
        let configured: Vec<_> = words.map(pair).collect();
        match alter::check_new_topic(&self.context(), &topic, &configured) {
            Ok(configs) => {
                let entries = self.layers.effective_topic(&configs);
                self.resources
                    .insert((ResourceType::Topic, topic), configs.clone());
                let is_shown = |entry: &&ConfigEntry| {
                    configs.contains_key(&entry.name)
                        || entry.source != milena_config::ConfigSource::Default
                };
                entries.iter().filter(is_shown).map(line).collect()
            }
            Err(error) => error.to_string(),
        }
    }

    /// `alter KIND NAME OP KEY=VALUE …`, `replace KIND NAME KEY=VALUE …`.
    fn alter(&mut self, verb: &str, rest: &str) -> Result<String, AlterError> {
        let mut words = rest.split_whitespace();
        let (kind, name) = (kind(words.next().unwrap()), name(words.next().unwrap()));
        let current = self.configs(kind, &name);
        let changes = if verb == "replace" {
            let new: Vec<_> = words.map(pair).collect();
            alter::replace(kind, &current, &new)
        } else {
            let mut ops = Vec::new();
            while let Some(op) = words.next() {
                let op = match op {
                    "set" => AlterOp::Set,
                    "delete" => AlterOp::Delete,
                    "append" => AlterOp::Append,
                    "subtract" => AlterOp::Subtract,
                    _ => panic!("{rest}"),
                };
                let (key, value) = pair(words.next().unwrap());
                ops.push((key, op, value));
            }
            if kind == ResourceType::Broker && verb == "alter" {
                self.layers
                    .check_broker_ops(!name.is_empty(), &current, &ops)?;
            }
            alter::incremental(kind, &current, &ops)?
        };
        alter::check(&self.context(), kind, &name, &current, &changes)?;
        if verb == "direct" {
            self.layers
                .check_direct_change(!name.is_empty(), &current, &changes)?;
        }
        self.resources
            .insert((kind, name), alter::apply(&current, &changes));
        let mut output: Vec<String> = changes
            .iter()
            .map(|(key, value)| format!("{key} := {value:?}"))
            .collect();
        output.extend(self.apply_dynamic());
        Ok(output.join("\n"))
    }

    fn apply_dynamic(&mut self) -> Vec<String> {
        let default = self.configs(ResourceType::Broker, "");
        let broker = self.configs(ResourceType::Broker, "1");
        let (layers, warnings) = self.layers.with_dynamic(&default, &broker);
        self.layers = layers;
        let warnings = warnings.iter().map(|warning| format!("warning: {warning}"));
        let ignored = self.layers.ignored_values().iter();
        warnings.chain(ignored.map(ToString::to_string)).collect()
    }

    fn removal(&self, overrides: &ConfigValues) -> String {
        let config = self.layers.current();
        let mut settings = TopicSettings::resolve(config, overrides).unwrap();
        self.layers.suspend_deletions(&mut settings, overrides);
        format!(
            "retention {:?} ms, {:?} bytes; compaction after {} ms; remote deletion {}",
            settings.retention_ms,
            settings.retention_bytes,
            settings.min_compaction_lag_ms,
            config.get(keys::REMOTE_STORAGE_DELETION_ENABLE)
        )
    }

    fn configs(&self, kind: ResourceType, name: &str) -> ConfigValues {
        self.resources
            .get(&(kind, name.to_owned()))
            .cloned()
            .unwrap_or_default()
    }

    /// `describe KIND NAME KEY…`. Without keys, only values that are not defaults are shown.
    fn describe(&self, rest: &str) -> String {
        let mut words = rest.split_whitespace();
        let (kind, name) = (kind(words.next().unwrap()), name(words.next().unwrap()));
        let requested: Vec<&str> = words.collect();
        let overrides = self.configs(kind, &name);
        let entries = match kind {
            ResourceType::Topic => self.layers.describe_topic(&overrides, &RequestedKeys::ALL),
            ResourceType::Group => self
                .layers
                .describe_group(&overrides, &RequestedKeys::ALL)
                .unwrap(),
            ResourceType::ClientMetrics => self.layers.describe_client_metrics(&overrides).unwrap(),
            _ if name.is_empty() => self.layers.describe_broker_defaults(),
            _ => self.layers.describe_broker(&RequestedKeys::ALL),
        };
        let is_shown = |entry: &&ConfigEntry| {
            if requested.is_empty() {
                entry.source != milena_config::ConfigSource::Default
            } else {
                requested.contains(&entry.name.as_str())
            }
        };
        entries.iter().filter(is_shown).map(line).collect()
    }
}

fn line(entry: &ConfigEntry) -> String {
    let text = |value: &Option<String>| value.clone().unwrap_or_else(|| "null".into());
    let mut line = format!(
        "{} = {} from {:?}",
        entry.name,
        text(&entry.value),
        entry.source
    );
    if entry.sensitive {
        line += ", sensitive";
    }
    if entry.read_only {
        line += ", read-only";
    }
    for synonym in &entry.synonyms {
        line += &format!(
            "; {:?} {} = {}",
            synonym.source,
            synonym.name,
            text(&synonym.value)
        );
    }
    line + "\n"
}

#[test]
fn topics() {
    let mut machine = Machine::new("");
    check("topics.txt", |line| machine.execute(line));
}

#[test]
fn brokers() {
    let mut machine = Machine::new("");
    check("brokers.txt", |line| machine.execute(line));
}

#[test]
fn stored_values_that_do_not_fit() {
    let mut machine = Machine::new("");
    check("conflicts.txt", |line| machine.execute(line));
}

#[test]
fn groups_and_client_metrics() {
    let mut machine = Machine::new("");
    check("groups.txt", |line| machine.execute(line));
}
