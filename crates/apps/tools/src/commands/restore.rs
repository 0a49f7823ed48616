//! `milena restore`: prepares a new cluster from the backup and the remote segments in a bucket.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use milena_admin::doctor::{abbreviated, pluralize};
use milena_backup::restore::{
    Backup, PartitionPlan, Plan, Source, Target, check_room, choose, remove, require_empty_dirs,
    restore,
};
use milena_base::{BrokerId, Timestamp, TopicIdPartition};
use milena_cli::options::{CONFIG_SHORT, Deferred, HELP, Options, Spec, switch, value};
use milena_cli::output::{self, Stop, out};
use milena_cli::settings;
use milena_config::{NodeConfig, keys};
use milena_disk::OsDisk;
use milena_metadata::Topic;
use milena_object_store::Opened;
use regex_lite::Regex;

use crate::shared::ownership::OwnershipGuard;
use crate::shared::restoring::{parse_time, print_progress};

const URL: &str = "remote.storage.url";
const READ_ONLY: &str = keys::REMOTE_STORAGE_READ_ONLY.name();
/// The restore rebuilds the first of these, and aborts the transactions of the second.
const NOT_LISTED: [&str; 2] = ["__remote_log_metadata", "__transaction_state"];
/// The brokers' clocks may be this far ahead of this machine's.
const CLOCK_SKEW_MS_MAX: i64 = 60_000;

pub const SPEC: Spec = Spec {
    about: "Restores a cluster from its bucket after all disks were lost. Run it on one new node with empty directories. \
            That node becomes the only voter and the leader of all partitions, and the other nodes join it.",
    flags: &[
        HELP,
        value("config", "file", "The new node's server.properties."),
        CONFIG_SHORT,
        value(
            "from",
            "url",
            "The bucket and prefix. By default, the remote storage of the properties file.",
        ),
        switch(
            "list",
            "Only show the generations of backups, with their times and contents.",
        ),
        value(
            "generation",
            "id",
            "The generation to restore, if the cluster has several histories.",
        ),
        switch(
            "dry-run",
            "Only verify the backup, and show what would be restored and how recent it is.",
        ),
        switch(
            "accept-loss",
            "Restore the rest if objects are missing or damaged, or the backup was behind. With --remove-generation, give up the topics that a restore has left out.",
        ),
        value(
            "exclude",
            "regex",
            "Leave out these topics, for lack of space. milena undo can add them later. Tiered and internal topics stay.",
        ),
        switch(
            "again",
            "Restore a generation that was restored before. That cluster must never start again.",
        ),
        switch(
            "original-stopped",
            "Restore although the original cluster ran on after its last heartbeat. It must never start again.",
        ),
        switch(
            "read-only",
            "Restore a copy that writes and deletes nothing in the bucket. The original may be running.",
        ),
        value(
            "as-of",
            "time",
            "With --read-only or --dry-run, use the last backup before this time, such as 2026-01-31T12:00:00Z. Without a zone, it is UTC. It must lie within remote.storage.deletion.delay.ms.",
        ),
        value(
            "brokers",
            "ids",
            "The node ids of the new cluster's brokers, separated by commas. The first one receives the logs. By default, this node and the brokers in the backup.",
        ),
        value(
            "cluster-id",
            "id",
            "The cluster to restore, if the bucket has backups of several.",
        ),
        value(
            "remove-generation",
            "id",
            "Only delete the backups of this generation from the bucket. Remote segments stay.",
        ),
    ],
};

/// Runs the command and returns its exit status.
pub fn main(args: &[String]) -> i32 {
    output::finish(&SPEC, run(args))
}

/// A command line. Its values are checked after the properties file.
struct Command<'a> {
    path: &'a str,
    from: Deferred<Option<&'a str>>,
    cluster_id: Deferred<Option<&'a str>>,
    action: Action<'a>,
}

enum Action<'a> {
    List,
    RemoveGeneration {
        id: Deferred<&'a str>,
        accepts_loss: bool,
    },
    Restore(Restoration<'a>),
}

struct Restoration<'a> {
    as_of: Deferred<Option<&'a str>>,
    generation: Deferred<Option<&'a str>>,
    brokers: Deferred<Option<&'a str>>,
    exclude: Deferred<Option<&'a str>>,
    is_dry_run: bool,
    is_read_only: bool,
    is_repeated: bool,
    is_original_stopped: bool,
    accepts_loss: bool,
}

impl<'a> Command<'a> {
    fn parse(options: &'a Options) -> Result<Command<'a>, Stop> {
        let path = output::config_path(options)?;
        let action = if options.has("list") {
            reject_other_flags(options, "list", &[])?;
            Action::List
        } else if options.has("remove-generation") {
            reject_other_flags(options, "remove-generation", &["accept-loss"])?;
            let id = options.value("remove-generation");
            Action::RemoveGeneration {
                id: id.map(Option::unwrap_or_default),
                accepts_loss: options.has("accept-loss"),
            }
        } else {
            Action::Restore(Restoration {
                as_of: options.value("as-of"),
                generation: options.value("generation"),
                brokers: options.value("brokers"),
                exclude: options.value("exclude"),
                is_dry_run: options.has("dry-run"),
                is_read_only: options.has("read-only"),
                is_repeated: options.has("again"),
                is_original_stopped: options.has("original-stopped"),
                accepts_loss: options.has("accept-loss"),
            })
        };
        Ok(Command {
            path,
            from: options.value("from"),
            cluster_id: options.value("cluster-id"),
            action,
        })
    }
}

fn reject_other_flags(options: &Options, action: &str, own: &[&str]) -> Result<(), String> {
    let allowed = [&["config", "c", "from", "cluster-id", action][..], own].concat();
    let mut names = SPEC.flags.iter().map(|flag| flag.name);
    match names.find(|name| !allowed.contains(name) && options.has(name)) {
        Some(other) => Err(format!("--{action} cannot be combined with --{other}.")),
        None => Ok(()),
    }
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = SPEC.parse(args)?;
    let Command {
        path,
        from,
        cluster_id,
        action,
    } = Command::parse(&options)?;
    let writes_node = matches!(&action, Action::Restore(restoration) if !restoration.is_dry_run);
    let config = load(path, from, writes_node)?;
    let remote = Opened::offline(&config).map_err(|error| format!("{error}."))?;
    let failed = |error| format!("Cannot restore from {}: {error}.", remote.location);

    let as_of = match &action {
        Action::Restore(restoration) => as_of(restoration, remote.storage.runtime().now().wall)?,
        Action::List | Action::RemoveGeneration { .. } => None,
    };
    if writes_node {
        require_empty_dirs(&OsDisk, &config).map_err(failed)?;
    }
    let cluster_id = cluster_id?;
    let mut backups = remote
        .block_on(Backup::list_as_of(&remote.storage, None, as_of))
        .map_err(failed)?;
    if as_of.is_some() && backups.iter().all(|backup| backup.last_backup.is_none()) {
        return Err(format!(
            "{} has no backup from {} UTC or before. Backups stay only for remote.storage.deletion.delay.ms.",
            remote.location,
            time(as_of)
        )
        .into());
    }

    match action {
        Action::List => {
            backups.retain(|backup| cluster_id.is_none_or(|id| id == backup.cluster_id));
            list(&backups);
            Ok(0)
        }
        Action::RemoveGeneration { id, accepts_loss } => {
            let id = id?;
            if config.get(keys::REMOTE_STORAGE_READ_ONLY) {
                return Err(
                    format!("{path} sets {READ_ONLY}, so the store is not changed.").into(),
                );
            }
            remove_generation(&remote, &backups, cluster_id, id, accepts_loss)?;
            Ok(0)
        }
        Action::Restore(restoration) => {
            let mut backup = choose(&backups, cluster_id, restoration.generation.clone()?)
                .inspect_err(|_| list_if_several(&backups))
                .map_err(failed)?
                .clone();
            if let Some(pattern) = restoration.exclude.clone()? {
                leave_out(&mut backup, pattern)?;
            }
            let room = check_room(&remote.storage, &backup, &OsDisk, &config);
            remote.block_on(room).map_err(failed)?;
            let progress = print_progress();
            let plan = Plan::read(&remote.storage, &backups, &backup, &config, &progress);
            let plan = remote.block_on(plan).map_err(failed)?;
            restore_plan(&remote, &plan, &config, restoration)
        }
    }
}

fn leave_out(backup: &mut Backup, pattern: &str) -> Result<(), String> {
    let regex = Regex::new(pattern).and_then(|_| Regex::new(&format!("^(?:{pattern})$")));
    let regex =
        regex.map_err(|error| format!("--exclude is not a valid regular expression: {error}."))?;
    let names = backup
        .leave_out(|name| regex.is_match(name))
        .map_err(|error| error.to_string())?;
    if names.is_empty() {
        return Err("--exclude matches no topic that can be left out.".into());
    }
    out(format_args!(
        "Left out: {}. Once the cluster has room, add each before a client creates it:\n  \
         milena undo --bootstrap-server HOST:PORT -c server.properties --topic NAME\n\n",
        names.join(", ")
    ));
    Ok(())
}

fn as_of(restoration: &Restoration<'_>, now: Timestamp) -> Result<Option<Timestamp>, Stop> {
    let as_of = restoration.as_of.clone()?.map(parse_time).transpose()?;
    if as_of.is_some() && !restoration.is_read_only && !restoration.is_dry_run {
        let reason = "--as-of restores only a copy, so it needs --read-only.";
        return Err(reason.to_owned().into());
    }
    // A local time east of UTC would silently restore the state after the mistake.
    if as_of.is_some_and(|it| it.0 > now.0 + CLOCK_SKEW_MS_MAX) {
        return Err(format!(
            "--as-of is in the future: it is now {} UTC. A time without a zone is UTC.",
            time(Some(now))
        )
        .into());
    }
    Ok(as_of)
}

fn restore_plan(
    remote: &Opened,
    plan: &Plan,
    config: &NodeConfig,
    restoration: Restoration<'_>,
) -> Result<i32, Stop> {
    let failed = |error| format!("Cannot restore from {}: {error}.", remote.location);
    let brokers = restoration.brokers?.map(parse_ids).transpose()?;
    describe(plan);
    describe_findings(plan, &remote.warnings);
    plan.check_room(&OsDisk, config).map_err(failed)?;
    let accepts_loss = restoration.accepts_loss;
    if restoration.is_dry_run {
        if plan.ran_unobserved && !restoration.is_read_only && !restoration.is_original_stopped {
            out(
                "The cluster uploaded segments after its heartbeats stopped, so a restore needs --original-stopped.\n",
            );
        }
        out("Nothing was changed.\n");
        if !plan.findings.has_loss() || accepts_loss {
            return Ok(0);
        }
        let reason =
            "Records are lost: put the objects back, or restore the rest with --accept-loss.";
        return Err(reason.to_owned().into());
    }
    let target = Target {
        accepts_loss,
        is_repeated: restoration.is_repeated,
        is_original_stopped: restoration.is_original_stopped,
        ..Target::new(plan, config, brokers, restoration.is_read_only).map_err(failed)?
    };
    if target.is_writable(config) {
        remote.storage.gate().open_for_command();
    }
    let disk = Arc::new(OsDisk);
    let progress = print_progress();
    let owners = OwnershipGuard::new(config);
    owners.create_dirs();
    let restored = restore(
        &remote.storage,
        plan,
        &target,
        disk,
        config,
        &progress,
        || drop(owners),
    );
    remote.block_on(restored).map_err(failed)?;
    report(plan, &target, config);
    Ok(0)
}

fn remove_generation(
    remote: &Opened,
    backups: &[Backup],
    cluster_id: Option<&str>,
    id: &str,
    accepts_loss: bool,
) -> Result<(), String> {
    let failed = |error| format!("Cannot remove it from {}: {error}.", remote.location);
    let backup = choose(backups, cluster_id, Some(id)).map_err(failed)?;
    remote.storage.gate().open_for_command();
    let count = remote
        .block_on(remove(&remote.storage, backups, backup, accepts_loss))
        .map_err(failed)?;
    out(format_args!(
        "Removed generation {id} of cluster {}: {count} objects.\n",
        backup.cluster_id
    ));
    Ok(())
}

fn list_if_several(backups: &[Backup]) {
    if backups.len() > 1 {
        list(backups);
    }
}

fn list(backups: &[Backup]) {
    if backups.is_empty() {
        out("This location has no backup.\n");
    }
    for backup in backups {
        let generation = &backup.generation;
        let topics = backup.topics();
        let parent = generation
            .parent
            .as_ref()
            .map(|id| format!(", from generation {id}"));
        let origin = generation.origin.name();
        let parent = parent.unwrap_or_default();
        let contents = match &backup.image {
            None => "no readable metadata".to_owned(),
            Some(_) if topics.is_empty() => "no topics".to_owned(),
            Some(_) => format!(
                "{} ({})",
                pluralize(topics.len(), "topic", "topics"),
                abbreviated(&topics)
            ),
        };
        out(format_args!(
            "Generation {}\n  Cluster id:      {}\n  Began:           {} ({origin}{parent})\n  Last backup:     {}\n  \
             Complete as of:  {}\n  Last heartbeat:  {}\n  Contents:        {contents}, {} bytes without remote segments and ordinary topics\n\n",
            generation.id,
            backup.cluster_id,
            time(Some(generation.started).filter(|time| time.0 > 0)),
            time(backup.last_backup),
            time(backup.complete_at),
            time(backup.last_heartbeat()),
            backup.bytes
        ));
    }
}

fn describe_findings(plan: &Plan, store_warnings: &[String]) {
    for dropped in &plan.dropped_offsets {
        out(format_args!(
            "The offsets of group {} are dropped for the partitions of topic {} that are not restored.\n",
            dropped.group, dropped.topic
        ));
    }
    let findings = &plan.findings;
    if findings.foreign_segments > 0 {
        let segments = pluralize(
            findings.foreign_segments,
            "remote segment",
            "remote segments",
        );
        out(format_args!(
            "Other generations have uploaded {segments}, which the restore leaves alone.\n"
        ));
    }
    for (pair, used) in &findings.key_pairs {
        out(format_args!(
            "Key pair {pair} is needed for {} and {}.\n",
            pluralize(
                used.backup_objects,
                "object of the backup",
                "objects of the backup"
            ),
            pluralize(used.segments, "remote segment", "remote segments")
        ));
    }
    for warning in store_warnings.iter().chain(&findings.warnings) {
        out(format_args!("Warning: {warning}\n"));
    }
    for loss in findings.losses.iter().chain(&findings.late) {
        out(format_args!("Loss: {loss}\n"));
    }
}

fn load(path: &str, from: Deferred<Option<&str>>, writes_node: bool) -> Result<NodeConfig, Stop> {
    let mut properties = settings::load(Path::new(path))?;
    let configured_url = properties
        .get(URL)
        .map(|url| url.trim().trim_end_matches('/').to_owned());
    let from = from?.map(|url| url.trim_end_matches('/'));
    if let Some(from) = from {
        properties.set(URL, from);
    }
    let (config, _) = NodeConfig::from_properties(&properties).map_err(|e| e.to_string())?;
    if !config.has_remote_storage() {
        return Err(format!("Name the bucket with --from, or set {URL} in {path}.").into());
    }
    // The broker reads the remote segments from the location in its own file.
    if from.is_some() && from != configured_url.as_deref() && config.is_broker() && writes_node {
        return Err(format!(
            "Set {URL} in {path} to the URL of --from: the broker reads its records there."
        )
        .into());
    }
    Ok(config.with_system_properties(settings::system_properties()))
}

fn parse_ids(text: &str) -> Result<Vec<BrokerId>, String> {
    let ids: Result<_, _> = text.split(',').map(|id| id.trim().parse()).collect();
    ids.map_err(|_| format!("--brokers must be node ids separated by commas, not {text}."))
}

fn time(time: Option<Timestamp>) -> String {
    time.map_or("-".into(), |time| output::timestamp(time.0))
}

fn describe(plan: &Plan) {
    let image = &plan.image;
    let brokers: Vec<String> = image
        .cluster
        .brokers
        .keys()
        .map(BrokerId::to_string)
        .collect();
    out(format_args!(
        "Cluster id:      {}\nGeneration:      {}\nLast heartbeat:  {}\n\
         Metadata as of:  {} (topics, configs, ACLs, users and quotas)\nBrokers:         {}\n\n",
        plan.backup.cluster_id,
        plan.backup.generation.id,
        time(plan.backup.last_heartbeat()),
        time(Some(image.provenance.timestamp)),
        brokers.join(",")
    ));
    let topics = || {
        image
            .topics
            .by_name()
            .filter(|topic| !NOT_LISTED.contains(&&*topic.name))
    };
    let width = topics().map(|topic| topic.name.len()).fold(5, usize::max);
    let row = |[topic, partitions, source, offsets, lost, time]: [String; 6]| {
        out(format_args!(
            "{topic:width$}  {partitions:>10}  {source:15}  {offsets:>12}  {lost:>12}  {time}\n"
        ));
    };
    row([
        "TOPIC",
        "PARTITIONS",
        "FROM",
        "OFFSETS",
        "KNOWN LOST",
        "AS OF",
    ]
    .map(String::from));
    topics().for_each(|topic| row(summary(plan, topic)));
    out(format_args!(
        "\nGroup offsets are in __consumer_offsets. The logs need {} bytes on this node.\n",
        plan.bytes()
    ));
}

fn summary(plan: &Plan, topic: &Topic) -> [String; 6] {
    let id = |index: &i32| TopicIdPartition {
        topic_id: topic.id,
        partition: *index,
    };
    let partitions: Vec<&PartitionPlan> = topic
        .partitions
        .keys()
        .map(|index| &plan.partitions[&id(index)])
        .collect();
    let sources: BTreeSet<Source> = partitions
        .iter()
        .map(|partition| partition.source)
        .collect();
    let source = match sources.first() {
        Some(Source::RemoteSegments) => "remote segments",
        Some(Source::Backup) => "backup",
        Some(Source::Nothing) | None => "empty",
    };
    let sum =
        |field: fn(&&PartitionPlan) -> i64| partitions.iter().map(field).sum::<i64>().to_string();
    [
        topic.name.to_string(),
        partitions.len().to_string(),
        source.into(),
        sum(|partition| partition.offset_count()),
        sum(|partition| partition.lost),
        time(
            partitions
                .iter()
                .filter_map(|partition| partition.time)
                .min(),
        ),
    ]
}

const STATIC_QUORUM_STEPS: &str = "\
The quorum is static, so no controller can be added yet. First start the restored nodes, and raise metadata.version to at
least 3.9 and kraft.version to 1 with kafka-features. Then replace controller.quorum.voters by
controller.quorum.bootstrap.servers on all nodes.
";

fn report(plan: &Plan, target: &Target, config: &NodeConfig) {
    let node = config.node_id();
    let id = target.cluster_id(plan);
    out(format_args!(
        "\nNode {node} is restored, in cluster {id}.\n"
    ));
    if !config.is_broker() || !config.is_controller() {
        out(
            "Run the same command on one controller and on the first of --brokers before you start either.\n",
        );
    }
    if target.is_read_only && config.is_controller() && target.brokers == [node] {
        return out("Next, start this node. It changes nothing in the bucket.\n");
    }
    if !config.voters().is_empty() {
        out(STATIC_QUORUM_STEPS);
    }
    out(format_args!(
        "Next:\n  1. Format every other node: milena kafka-storage format -c server.properties -t {id} \
         --no-initial-controllers\n  2. Start all nodes, and add controllers with kafka-metadata-quorum add-controller.\n"
    ));
    if !target.is_read_only {
        out(
            "  3. Restart producers and consumers.\n  4. When you have checked the topics, allow deletions in the \
             bucket again:\n     milena kafka-configs --bootstrap-server HOST:PORT --alter --entity-type brokers \
             --entity-default --add-config remote.storage.deletion.enable=true\n",
        );
    }
}
