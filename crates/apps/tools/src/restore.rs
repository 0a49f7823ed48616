//! `milena restore`: prepares a new cluster from the backup and the remote segments in a bucket.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use milena_backup::restore::{PartitionPlan, Plan, Source, Target, restore};
use milena_base::{Timestamp, TopicIdPartition};
use milena_config::NodeConfig;
use milena_disk::OsDisk;
use milena_metadata::Topic;
use milena_object_store::Opened;

use crate::options::{CONFIG_SHORT, HELP, Options, Spec, switch, value};
use crate::say::{self, Stop, out};
use crate::settings;

const URL: &str = "remote.storage.url";
/// The restore rebuilds the first of these, and aborts the transactions of the second.
const NOT_LISTED: [&str; 2] = ["__remote_log_metadata", "__transaction_state"];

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
            "dry-run",
            "Only show what would be restored, and how recent it is.",
        ),
        switch(
            "read-only",
            "Restore a copy that writes and deletes nothing in the bucket. The original may be running.",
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
    ],
};

/// Runs the command and returns its exit status.
pub fn main(args: &[String]) -> i32 {
    say::finish(&SPEC, run(args))
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = SPEC.parse(args)?;
    let path = say::config_path(&options)?;
    let config = load(path, &options)?;
    let brokers = options.value("brokers")?.map(parse_ids).transpose()?;
    let remote = Opened::offline(&config).map_err(|error| format!("{error}."))?;
    let failed = |error| format!("Cannot restore from {}: {error}.", remote.location);
    let plan = Plan::read(&remote.storage, options.value("cluster-id")?);
    let plan = remote.block_on(plan).map_err(failed)?;
    describe(&plan);
    for warning in remote.warnings.iter().chain(&plan.warnings) {
        out(format_args!("Warning: {warning}\n"));
    }
    if options.has("dry-run") {
        out("Nothing was changed.\n");
        return Ok(0);
    }
    let target = Target::new(&plan, &config, brokers, options.has("read-only")).map_err(failed)?;
    let restored = restore(&remote.storage, &plan, &target, Arc::new(OsDisk), &config);
    remote.block_on(restored).map_err(failed)?;
    report(&plan, &target, &config);
    Ok(0)
}

fn load(path: &str, options: &Options) -> Result<NodeConfig, Stop> {
    let mut properties = settings::load(Path::new(path))?;
    let own = properties
        .get(URL)
        .map(|url| url.trim().trim_end_matches('/').to_owned());
    let from = options.value("from")?.map(|url| url.trim_end_matches('/'));
    if let Some(from) = from {
        properties.set(URL, from);
    }
    let (config, _) = NodeConfig::from_properties(&properties).map_err(|e| e.to_string())?;
    if !config.has_remote_storage() {
        return Err(format!("Name the bucket with --from, or set {URL} in {path}.").into());
    }
    // The broker reads the remote segments from the location in its own file.
    if from.is_some() && from != own.as_deref() && config.is_broker() && !options.has("dry-run") {
        return Err(format!(
            "Set {URL} in {path} to the URL of --from: the broker reads its records there."
        )
        .into());
    }
    Ok(config.with_system_properties(settings::system_properties()))
}

fn parse_ids(text: &str) -> Result<Vec<i32>, String> {
    let ids: Result<_, _> = text.split(',').map(|id| id.trim().parse()).collect();
    ids.map_err(|_| format!("--brokers must be node ids separated by commas, not {text}."))
}

fn time(time: Option<Timestamp>) -> String {
    time.map_or("-".into(), |time| say::timestamp(time.0))
}

fn describe(plan: &Plan) {
    let image = &plan.image;
    let brokers: Vec<String> = image.cluster.brokers.keys().map(i32::to_string).collect();
    out(format_args!(
        "Cluster id:      {}\nLast heartbeat:  {}\nMetadata as of:  {} (topics, configs, ACLs, users and quotas)\n\
         Brokers:         {}\n\n",
        plan.cluster_id,
        time(plan.last_heartbeat()),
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
    out(
        "\nGroup offsets are in __consumer_offsets. A topic that is neither tiered nor compacted comes back empty.\n",
    );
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
    let sum = |of: fn(&&PartitionPlan) -> i64| partitions.iter().map(of).sum::<i64>().to_string();
    [
        topic.name.to_string(),
        partitions.len().to_string(),
        source.into(),
        sum(|partition| partition.end.0 - partition.start.0),
        sum(|partition| partition.lost),
        time(
            partitions
                .iter()
                .filter_map(|partition| partition.time)
                .min(),
        ),
    ]
}

fn report(plan: &Plan, target: &Target, config: &NodeConfig) {
    let (node, id) = (config.node_id(), target.cluster_id(plan));
    out(format_args!(
        "\nNode {node} is restored, in cluster {id}.\n"
    ));
    if !config.is_broker() || !config.is_controller() {
        out(
            "Run the same command on one controller and on the first of --brokers before you start either.\n",
        );
    }
    out(format_args!(
        "Next:\n  1. Format every other node: milena kafka-storage format -c server.properties -t {id} \
         --no-initial-controllers\n  2. Start all nodes, and add controllers with kafka-metadata-quorum add-controller.\n  \
         3. Restart producers and consumers.\n"
    ));
    if !target.is_read_only {
        out(
            "  4. When you have checked the topics, allow deletions in the bucket again:\n     milena kafka-configs \
             --bootstrap-server HOST:PORT --alter --entity-type brokers --entity-default --add-config \
             remote.storage.deletion.enable=true\n",
        );
    }
}
