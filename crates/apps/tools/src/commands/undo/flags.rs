//! The command line of `milena undo`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use milena_base::{Timestamp, Uuid};
use milena_cli::options::{HELP, OPTIONAL_BOOTSTRAP_SERVER, Options, Spec, switch, value};
use milena_cli::output::{self, Stop};
use milena_cli::{connect, settings};
use milena_client::{ClientConfig, now_millis};
use milena_config::{NodeConfig, Properties, Scope};
use milena_mirror::Pattern;
use milena_protocol::Str;

use crate::shared::restoring::parse_time;

pub const SPEC: Spec = Spec {
    about: "Restores a deleted topic from the backup, with its partitions, configs, records and the offsets of its groups. \
            It shows what it can restore, and asks before it writes. It needs backups and \
            remote.storage.deletion.delay.ms. If it is interrupted, run it again.",
    flags: &[
        HELP,
        value("topic", "name", "The deleted topic. Required."),
        OPTIONAL_BOOTSTRAP_SERVER,
        value(
            "command-config",
            "file",
            "Client properties for the cluster.",
        ),
        value(
            "server-config",
            "file",
            "A broker's server.properties, for the storage and encryption settings. Required.",
        ),
        value("c", "file", "Short for --server-config."),
        switch(
            "dry-run",
            "Only show what would be restored, and run the checks.",
        ),
        switch("yes", "Do not ask before writing."),
        value(
            "config",
            "key=value",
            "A topic config that replaces the former value. It can be repeated.",
        ),
        value("replication-factor", "count", "By default, the former one."),
        value(
            "groups",
            "regex",
            "The groups whose offsets are restored; '' for none. The default is all.",
        ),
        value(
            "as-of",
            "time",
            "Restore the topic as of the last backup before this time, such as 2026-01-31T12:00:00Z. By default, as of its deletion.",
        ),
        value(
            "topic-id",
            "id",
            "Chooses among several deleted topics with this name. Without it, they are listed.",
        ),
        switch(
            "accept-loss",
            "Restore the rest if records or the last offsets of groups are lost, or if the end is not known.",
        ),
        value(
            "throttle",
            "bytes per second",
            "Limit the rate of the copy.",
        ),
        value(
            "work-dir",
            "directory",
            "Holds a temporary copy of a topic that is not tiered. By default, the system's temporary directory.",
        ),
    ],
};

pub(super) struct Command {
    pub topic: Str,
    pub topic_id: Option<Uuid>,
    pub client: ClientConfig,
    /// The flags with which another tool reaches the cluster.
    pub connection_flags: String,
    pub node: NodeConfig,
    /// The broker's file, whose references to secrets are not resolved.
    pub properties: Properties,
    pub overrides: BTreeMap<String, String>,
    pub replication_factor: Option<i16>,
    pub groups: Option<Pattern>,
    groups_text: Option<String>,
    pub throttle: Option<u64>,
    pub as_of: Option<Timestamp>,
    pub work_dir: PathBuf,
    pub accepts_loss: bool,
    pub is_dry_run: bool,
    pub is_confirmed: bool,
}

impl Command {
    pub fn parse(args: &[String]) -> Result<Command, Stop> {
        let options = SPEC.parse(args)?;
        output::help_to_stdout(&options)?;
        options.reject_operands()?;
        options.require(&["topic"])?;
        let path = options.value("server-config")?.or(options.value("c")?);
        let path = Path::new(path.ok_or("Name a broker's server.properties with -c.".to_owned())?);
        let (node, _) =
            NodeConfig::from_properties(&settings::load(path)?).map_err(|it| it.to_string())?;
        if !node.has_remote_storage() {
            return Err(format!("{} has no remote.storage.url.", path.display()).into());
        }
        let as_of = options.value("as-of")?.map(parse_time).transpose()?;
        if as_of.is_some_and(|it| it.0 > now_millis()) {
            return Err("--as-of is in the future. A time without a zone is UTC."
                .to_owned()
                .into());
        }
        let replication_factor = options.number::<i16>("replication-factor")?;
        if replication_factor.is_some_and(|it| it < 1) {
            return Err("--replication-factor must be at least 1.".to_owned().into());
        }
        let throttle = options.number::<i64>("throttle")?;
        if throttle.is_some_and(|it| it < 1) {
            return Err("--throttle must be at least 1.".to_owned().into());
        }
        let parse_id = |text: &str| {
            text.parse()
                .map_err(|_| format!("--topic-id {text} is not a topic id."))
        };
        Ok(Command {
            topic: Str::copy(options.value("topic")?.unwrap_or_default()),
            topic_id: options.value("topic-id")?.map(parse_id).transpose()?,
            client: ClientConfig::new(&connect::properties_with_servers(&options)?)
                .map_err(|it| it.to_string())?,
            connection_flags: connection_flags(&options)?,
            node: node.with_system_properties(settings::system_properties()),
            properties: settings::read(path)?,
            overrides: overrides(&options)?,
            replication_factor,
            groups: options
                .value("groups")?
                .map(Pattern::of_groups)
                .transpose()?,
            groups_text: options.value("groups")?.map(String::from),
            throttle: throttle.map(|it| it as u64),
            as_of,
            work_dir: options
                .value("work-dir")?
                .map_or_else(std::env::temp_dir, PathBuf::from),
            accepts_loss: options.has("accept-loss"),
            is_dry_run: options.has("dry-run"),
            is_confirmed: options.has("yes"),
        })
    }

    pub fn restores_groups(&self) -> bool {
        self.groups_text.as_deref() != Some("")
    }

    /// The flags that change what is restored, in a fixed form.
    pub fn result_flags(&self) -> String {
        let mut flags = Vec::new();
        flags.extend(self.as_of.map(|it| flag("as-of", &output::timestamp(it.0))));
        for (key, value) in &self.overrides {
            flags.push(flag("config", &format!("{key}={value}")));
        }
        flags.extend(self.groups_text.as_ref().map(|it| flag("groups", it)));
        flags.extend(
            self.replication_factor
                .map(|it| flag("replication-factor", &it.to_string())),
        );
        flags.join(" ")
    }
}

fn flag(name: &str, value: &str) -> String {
    format!("--{name} {}", output::shell_word(value))
}

fn connection_flags(options: &Options) -> Result<String, Stop> {
    let mut flags = Vec::new();
    for name in ["bootstrap-server", "command-config"] {
        flags.extend(options.value(name)?.map(|it| flag(name, it)));
    }
    Ok(flags.join(" "))
}

fn overrides(options: &Options) -> Result<BTreeMap<String, String>, String> {
    let parse = |pair: &str| {
        let (name, text) = pair.split_once('=').ok_or_else(|| {
            format!("--config needs key=value, not {pair}. -c names the broker's file.")
        })?;
        let key = milena_config::keys(Scope::Topic)
            .get(name)
            .ok_or_else(|| format!("{name} is not a topic config."))?;
        key.parse(text).map_err(|invalid| invalid.to_string())?;
        // The copy reads the records with the former values.
        if ["cleanup.policy", "remote.storage.enable"].contains(&name) {
            return Err(format!("Change {name} after the topic is restored."));
        }
        Ok((name.to_owned(), text.to_owned()))
    };
    options.values("config").into_iter().map(parse).collect()
}
