//! The command line of `milena mirror`.

use std::time::Duration;

use milena_cli::connect::{self, Properties};
use milena_cli::options::{HELP, Options, Spec, switch, value};
use milena_cli::output::{Stop, help_to_stdout};
use milena_cli::schemas;
use milena_client::ClientConfig;
use milena_mirror::replicator::Limits;
use milena_mirror::{AcceptedLosses, Config, Pattern, Registry};

use super::{metrics, running};

const SPEC: Spec = Spec {
    about: "Copies topics from any Kafka cluster into a Milena cluster, with the same offsets, until it is stopped. It \
            also copies configs and the offsets of groups, and never writes to the source. The topics are read-only in \
            the target until they are promoted. The target stores the mode and the selection, so later commands need \
            not repeat them. The exit status is 0 on success, 1 on failure or if the copy is not healthy, and 2 for an invalid command line.",
    flags: &[
        HELP,
        value(
            "from",
            "host:port",
            "The source cluster. The default is bootstrap.servers of --from-config. --force needs no source.",
        ),
        value("to", "host:port", "The target cluster. The default is bootstrap.servers of --to-config."),
        value(
            "from-config",
            "file",
            "Client properties for the source and its registry.",
        ),
        value(
            "to-config",
            "file",
            "Client properties for the target and its registry.",
        ),
        value(
            "topics",
            "regex",
            "The topics to copy. The default is the stored selection, or else all whose names do not begin with two \
             underscores. Kafka's internal topics are never copied.",
        ),
        value("exclude", "regex", "The topics to leave out."),
        value(
            "groups",
            "regex",
            "The groups whose offsets are copied; '' for none. The default is the stored selection, or else all.",
        ),
        switch("acls", "Also copy ACLs."),
        value(
            "from-registry",
            "url",
            "Copy the schemas of this registry with their ids, before the records that use them.",
        ),
        value(
            "to-registry",
            "url",
            "The registry that receives the schemas.",
        ),
        switch(
            "standby",
            "Keep records that the source deletes early: follow neither its log start offsets nor shortened retention.",
        ),
        switch(
            "reconfigure",
            "Replace the stored mode and selection with those of this command. Without --standby, the target then \
             deletes what the source has deleted.",
        ),
        value(
            "replication-factor",
            "count",
            "The replication factor of new topics. The default is the source's, or the target's default if that is \
             larger.",
        ),
        value(
            "throttle",
            "bytes per second",
            "Limit what is read from the source.",
        ),
        value(
            "connections",
            "count",
            "The connections to each broker that carry records.",
        )
        .with_default("4"),
        value(
            "sync-interval-ms",
            "ms",
            "How often new topics, configs, group offsets and ACLs are copied. Large clusters get a multiple of it.",
        )
        .with_default("5000"),
        value(
            "metrics",
            "host:port",
            "Serve Prometheus metrics at /metrics on this address.",
        ),
        switch("hide-names", "With --metrics, combine the series of all partitions, so that they name no topic."),
        switch("dry-run", "List what would be copied, and change nothing."),
        switch(
            "status",
            "Show the lag of each partition, the age of the group offsets, and what is not being copied.",
        ),
        switch("verify", "Compare both clusters record by record. A promotion needs that if a compacted topic was copied too late."),
        switch(
            "promote",
            "Once the source's clients are stopped: copy the rest, and make the topics writable. This is permanent.",
        ),
        switch(
            "accept-deleted-keys",
            "With --promote: accept that a compacted topic which was copied too late keeps keys that the source has deleted.",
        ),
        switch(
            "without-share-groups",
            "With --promote: accept that share groups have no state in the target until you reset their offsets.",
        ),
        switch(
            "force",
            "With --promote, for a lost source: make the topics writable as they are.",
        ),
        switch(
            "abandon-source",
            "With --force: promote even the topics that the source still serves.",
        ),
        switch(
            "json",
            "With --status, --verify or --promote, print JSON for scripts.",
        ),
    ],
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Copy,
    DryRun,
    Status,
    Verify,
    Promote(AcceptedLosses),
    ForcePromote { abandons_source: bool },
}

pub(super) struct Command {
    pub action: Action,
    pub is_json: bool,
    pub config: Config,
    /// A forced promotion uses it even without the source's registry.
    pub target_registry: Option<Registry>,
    /// Serves the metrics until it is dropped.
    _server: Option<milena_web::Server>,
}

impl Command {
    pub fn parse(args: &[String]) -> Result<Command, Stop> {
        let options = SPEC.parse(args)?;
        help_to_stdout(&options)?;
        let action = action(&options)?;
        let latest = metrics::LatestReport::default();
        let (config, target_registry) = config(&options, running::listener(latest.clone()))?;
        let server = options
            .value("metrics")?
            .map(|address| metrics::serve(address, options.has("hide-names"), latest));
        Ok(Command {
            action,
            is_json: options.has("json"),
            config,
            target_registry,
            _server: server.transpose()?,
        })
    }
}

fn action(options: &Options) -> Result<Action, String> {
    options.reject_operands()?;
    if options.has("force") {
        options.require(&["promote"])?;
    }
    let exclusive = ["dry-run", "status", "verify", "promote", "metrics"];
    for flag in exclusive {
        options.exclude(flag, &exclusive)?;
    }
    if options.has("json") && options.count_of(&["status", "verify", "promote"]) == 0 {
        return Err("--json requires --status, --verify or --promote".into());
    }
    if options.has("hide-names") && !options.has("metrics") {
        return Err("--hide-names requires --metrics".into());
    }
    let needs_both = options.has("from-registry") || !options.has("force");
    if needs_both && options.count_of(&["from-registry", "to-registry"]) == 1 {
        return Err("--from-registry and --to-registry must be given together".into());
    }
    let url = |flag| Ok::<_, String>(options.value(flag)?.map(|url| url.trim_end_matches('/')));
    if options.has("from-registry") && url("from-registry")? == url("to-registry")? {
        return Err("--from-registry and --to-registry are the same registry".into());
    }
    let abandons_source = options.has("abandon-source");
    if abandons_source && !options.has("force") {
        return Err("--abandon-source requires --promote --force".into());
    }
    let accepted = AcceptedLosses {
        tombstones: options.has("accept-deleted-keys"),
        share_groups: options.has("without-share-groups"),
    };
    if accepted != AcceptedLosses::default() && !options.has("promote") {
        return Err("--accept-deleted-keys and --without-share-groups require --promote".into());
    }
    options.exclude("reconfigure", &["status", "verify", "force"])?;
    let actions = [
        ("force", Action::ForcePromote { abandons_source }),
        ("promote", Action::Promote(accepted)),
        ("dry-run", Action::DryRun),
        ("status", Action::Status),
        ("verify", Action::Verify),
    ];
    let given = actions.into_iter().find(|(flag, _)| options.has(flag));
    Ok(given.map_or(Action::Copy, |(_, action)| action))
}

/// Also returns the target's registry.
fn config(
    options: &Options,
    listener: Box<dyn Fn(milena_mirror::Event)>,
) -> Result<(Config, Option<Registry>), String> {
    let source = properties(options, "from")?;
    let target = properties(options, "to")?;
    let source_registry = registry(options, "from-registry", &source)?;
    let target_registry = registry(options, "to-registry", &target)?;
    let registries = source_registry.zip(target_registry.clone());
    let target = client(options, "to", &target)?;
    let source = if source.contains_key(connect::SERVERS) {
        client(options, "from", &source)?
    } else {
        let mut unreachable = target.clone();
        unreachable.bootstrap.clear();
        unreachable
    };
    let config = Config {
        source,
        target,
        topics: pattern(options, "topics", Pattern::of_topics)?,
        exclude: pattern(options, "exclude", Pattern::of_topics)?,
        groups: pattern(options, "groups", Pattern::of_groups)?,
        reconfigures: options.has("reconfigure"),
        undo: None,
        is_standby: options.has("standby"),
        copies_acls: options.has("acls"),
        registries: registries.map(Into::into),
        replication_factor: positive(options, "replication-factor", i16::MAX as u64)?
            .map(|count| count as i16),
        sync_interval: Duration::from_millis(
            positive(options, "sync-interval-ms", 86_400_000)?.unwrap_or_default(),
        ),
        limits: Limits {
            connections: positive(options, "connections", 64)?.unwrap_or(1) as usize,
            bytes_per_second_max: positive(options, "throttle", u64::MAX)?,
            ..Limits::default()
        },
        seed: connect::seed().below(u64::MAX),
        listener,
    };
    Ok((config, target_registry))
}

/// A mirror outlives its certificates, so each new connection reads them again, also if the properties contain them.
fn client(options: &Options, flag: &str, properties: &Properties) -> Result<ClientConfig, String> {
    let mut config = ClientConfig::new(properties).map_err(|error| error.to_string())?;
    let path = options.value(&format!("{flag}-config"))?.map(String::from);
    let first = properties.clone();
    config.reload_tls(move || {
        // A pipe can be read only once.
        let path = path
            .as_deref()
            .filter(|path| std::path::Path::new(path).is_file());
        path.map_or_else(|| Ok(first.clone()), connect::load)
    });
    Ok(config)
}

/// The client properties of `--from` or `--to`.
fn properties(options: &Options, flag: &str) -> Result<Properties, String> {
    let file = format!("{flag}-config");
    let mut properties = connect::properties_with_override(options, flag, &file)?;
    if flag == "to" || !options.has("force") {
        connect::require_servers(&properties, flag, &file)?;
    }
    // The next round retries anyway, and the other work of a round waits for this timeout.
    for (key, default) in [
        ("client.id", "milena-mirror"),
        ("default.api.timeout.ms", "15000"),
    ] {
        properties
            .entry(key.into())
            .or_insert_with(|| default.into());
    }
    Ok(properties)
}

fn registry(
    options: &Options,
    flag: &str,
    properties: &Properties,
) -> Result<Option<Registry>, String> {
    let Some(url) = options.value(flag)? else {
        return Ok(None);
    };
    let url = url.trim_end_matches('/').to_owned();
    milena_http_client::Url::parse(&url).map_err(|error| format!("--{flag}: {error}"))?;
    let (client, authorization) = schemas::registry_client(properties);
    Ok(Some(Registry::new(client, url, authorization)))
}

fn pattern(
    options: &Options,
    flag: &str,
    compile: fn(&str) -> Result<Pattern, String>,
) -> Result<Option<Pattern>, String> {
    let pattern = options.value(flag)?.map(compile).transpose();
    pattern.map_err(|error| format!("--{flag}: {error}"))
}

fn positive(options: &Options, flag: &str, max: u64) -> Result<Option<u64>, String> {
    match options.number::<u64>(flag)? {
        Some(0) => Err(format!("--{flag} must be at least 1")),
        Some(number) if number > max => Err(format!("--{flag} must be at most {max}")),
        number => Ok(number),
    }
}
