//! `milena recover-quorum`: makes a stopped node the only voter of a quorum that has lost its majority.

mod bucket;
mod risks;

use std::io::IsTerminal;
use std::path::Path;
use std::sync::Arc;

use milena_base::Timestamp;
use milena_cli::options::{CONFIG_SHORT, Deferred, HELP, Options, Spec, switch, value};
use milena_cli::output::{self, Stop, out};
use milena_cli::settings;
use milena_config::NodeConfig;
use milena_disk::OsDisk;
use milena_node_dirs::recovery::{
    Generation, LogList, REMOTE_DELETION, Recovered, Recovery, StoppedBroker,
};

use self::bucket::Bucket;
use self::risks::{Risk, Risks};
use crate::shared::ownership::OwnershipGuard;
use crate::shared::running_nodes;

pub const SPEC: Spec = Spec {
    about: "Makes a stopped node the only voter of the metadata quorum, after a majority of the controllers was lost or \
            a backup was restored. Metadata changes that this node's log lacks are lost. Run it with --dry-run on every \
            remaining node first, and recover the one with the highest epoch and, within that epoch, the highest offset.",
    flags: &[
        HELP,
        value("config", "file", "The node's server.properties."),
        CONFIG_SHORT,
        switch("dry-run", "Only show how far the metadata log reaches."),
        switch(
            "list-logs",
            "Only print this broker's partition logs, for --logs.",
        ),
        value(
            "logs",
            "files",
            "The brokers' lists from --list-logs, separated by commas. Topics, partitions and replicas that the metadata lacks are added to it.",
        ),
        value(
            "restore-strays",
            "topic",
            "Only give this broker's stray logs of a topic their regular names again, so that --list-logs includes them.",
        ),
        switch(
            "read-only",
            "Recover a copy that writes and deletes nothing in remote storage. The original may be running.",
        ),
        switch(
            "skip-probe",
            "Recover although an address of a known node accepts connections, for example through a proxy.",
        ),
        switch(
            "again",
            "Recover although the bucket shows that another node was already recovered or restored.",
        ),
        switch(
            "accept-damaged-log",
            "Recover although the metadata log is damaged. Its records from the damage on are lost.",
        ),
        switch(
            "ignore-newer-backup",
            "Recover although remote storage has a backup with newer metadata.",
        ),
        switch(
            "ignore-bucket-errors",
            "Recover although remote storage cannot be checked for newer backups and for other recoveries.",
        ),
        value(
            "confirm",
            "cluster id",
            "Recover without asking, if the node belongs to this cluster.",
        ),
    ],
};

const WARNING: &str = "
Metadata changes after that point will be lost. Before you continue:
  - Stop every controller and broker of this cluster.
  - Keep the former controllers stopped until step 1 below is done. A majority of them can elect a second leader as
    long as they have no contact with the recovered cluster.
";

const COPY_WARNING: &str = "
The copy keeps the cluster id. No node of it may reach the original: the original's controllers would stop leading.
";

const NEXT_STEPS: &str = "
Next:
  1. On every other node, move __cluster_metadata-0 out of the log directories, and create it again with only a copy of
     the new snapshot in it. The node then follows only the recovered quorum. Do not run this command there. Format
     the nodes that replace lost ones with the same cluster id and --no-initial-controllers.
  2. On every node, make controller.quorum.bootstrap.servers (or controller.quorum.voters, if this node still has it)
     name only the controllers of the recovered cluster.
  3. If retention was extended after the last record above, start the brokers with
     log.initial.task.delay.ms=3600000 and log.cleaner.enable=false, and extend it again.
  4. Start this node and all brokers together. The replica with the most complete log becomes each partition's leader.
     A partition waits for all its replicas. If one is lost, run kafka-leader-election --election-type unclean.
  5. Add controllers with kafka-metadata-quorum add-controller, and repeat lost changes to ACLs, users and configs.
  6. If a lost topic is created again, check its groups with kafka-consumer-groups --describe before consumers start.
     Offsets that were stored without a topic id still apply. Remove them with --delete-offsets.
Logs that the recovered metadata does not assign to a broker are renamed to *-stray. They are not deleted. To serve them
again, stop the cluster, run --restore-strays and --list-logs on the brokers, and recover again with --logs.
";

/// Runs the command and returns its exit status.
pub fn main(args: &[String]) -> i32 {
    output::finish(&SPEC, run(args))
}

enum Action<'a> {
    ListLogs,
    RestoreStrays(&'a str),
    Recover(Request<'a>),
}

struct Request<'a> {
    /// The paths of the brokers' lists, separated by commas.
    logs: Option<&'a str>,
    confirmation: Deferred<Option<&'a str>>,
    is_dry_run: bool,
    is_read_only: bool,
    skips_probe: bool,
    is_repeated: bool,
    risks: Risks,
}

impl<'a> Action<'a> {
    fn parse(options: &'a Options) -> Result<Action<'a>, String> {
        let modes = ["list-logs", "restore-strays"];
        if let Some(mode) = modes.iter().find(|mode| options.has(mode)) {
            let of_recovery = [
                "dry-run",
                "logs",
                "confirm",
                "read-only",
                "skip-probe",
                "again",
            ];
            let mut others = modes
                .into_iter()
                .chain(of_recovery)
                .chain(Risk::ALL.map(Risk::flag));
            if let Some(other) = others.find(|other| other != mode && options.has(other)) {
                return Err(format!("--{mode} cannot be combined with --{other}."));
            }
            let topic = options.value("restore-strays")?;
            return Ok(topic.map_or(Action::ListLogs, Action::RestoreStrays));
        }
        Ok(Action::Recover(Request {
            logs: options.value("logs")?,
            confirmation: options.value("confirm"),
            is_dry_run: options.has("dry-run"),
            is_read_only: options.has("read-only"),
            skips_probe: options.has("skip-probe"),
            is_repeated: options.has("again"),
            risks: Risks::from_flags(options),
        }))
    }
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = SPEC.parse(args)?;
    let path = output::config_path(&options)?;
    let properties = settings::load(Path::new(path))?;
    let (config, _) = NodeConfig::from_properties(&properties).map_err(|e| e.to_string())?;
    let _owners = OwnershipGuard::new(&config);
    let mut request = match Action::parse(&options)? {
        Action::ListLogs => return run_on_broker(&config, None),
        Action::RestoreStrays(topic) => return run_on_broker(&config, Some(topic)),
        Action::Recover(request) => request,
    };
    let paths = request.logs.into_iter().flat_map(|paths| paths.split(','));
    let lists: Vec<LogList> = paths.map(read_list).collect::<Result<_, _>>()?;
    let mut recovery = Recovery::inspect(Arc::new(OsDisk), &config).map_err(|e| e.to_string())?;
    describe(&recovery);
    for note in recovery.adopt(&lists).map_err(|e| e.to_string())? {
        out(format_args!("{note}\n"));
    }
    recovery.is_read_only |= request.is_read_only;
    let bucket = find_risks(&config, &recovery, &mut request.risks);
    if request.is_dry_run {
        out("Nothing was changed.\n");
        return Ok(0);
    }
    recover(recovery, &config, request, bucket)?;
    Ok(0)
}

/// Returns the bucket, if there is one and it can be read.
fn find_risks(config: &NodeConfig, recovery: &Recovery, risks: &mut Risks) -> Option<Bucket> {
    match &recovery.contents.damage {
        Some(damage) if recovery.contents.has_torn_tail => out(format_args!(
            "The end of the log was never flushed, and is ignored: {damage}.\n"
        )),
        Some(damage) => {
            let finding = format!(
                "{damage}. The rest of the log is lost, unless another node has an intact copy"
            );
            risks.add(Risk::DamagedLog, &finding);
        }
        None => {}
    }

    if recovery.is_read_only {
        risks.accept_those_of_a_copy();
    }
    let bucket = Bucket::read(config, recovery).unwrap_or_else(|reason| {
        bucket::add_unchecked(risks, &reason);
        None
    });
    bucket.inspect(|bucket| bucket.compare(recovery, risks))
}

fn recover(
    recovery: Recovery,
    config: &NodeConfig,
    mut request: Request<'_>,
    bucket: Option<Bucket>,
) -> Result<(), String> {
    recovery.new_voters(config).map_err(|e| e.to_string())?;
    let is_read_only = recovery.is_read_only;
    if !is_read_only && !request.skips_probe {
        require_stopped(&recovery, config)?;
    }
    if let Some(bucket) = bucket.as_ref().filter(|_| !is_read_only) {
        bucket.require_stopped(&mut request.risks)?;
    }
    request.risks.require_accepted()?;
    out(if is_read_only { COPY_WARNING } else { WARNING });
    confirm(request.confirmation?, &recovery.cluster_id)?;
    let generation = Generation::from_image(&recovery.contents.image);
    let now = Timestamp(milena_client::now_millis());
    let apply = || recovery.apply(config, now).map_err(|e| e.to_string());
    let recovered = match bucket.filter(|_| !is_read_only) {
        Some(bucket) => bucket.recover_once(
            generation,
            (config, request.is_repeated),
            &mut request.risks,
            apply,
        )?,
        None => apply()?,
    };
    report(config, &recovered, is_read_only);
    Ok(())
}

/// A running broker would follow older metadata, and a running quorum would become a second cluster.
fn require_stopped(recovery: &Recovery, config: &NodeConfig) -> Result<(), String> {
    let probes = running_nodes::find(&recovery.contents, config, &recovery.cluster_id);
    let running = Vec::from_iter(milena_client::run(probes));
    if running.is_empty() {
        return Ok(());
    }
    Err(format!(
        "Nothing was changed, because the cluster is still running: {}. Stop all of its controllers and brokers, or \
         recover a copy with --read-only. If something else listens there, pass --skip-probe.",
        running.join(", ")
    ))
}

/// Restores the stray logs of a topic or, without a topic, prints the list of logs.
fn run_on_broker(config: &NodeConfig, topic: Option<&str>) -> Result<i32, Stop> {
    let broker = StoppedBroker::open(&OsDisk, config).map_err(|e| e.to_string())?;
    let Some(topic) = topic else {
        out(broker.list().map_err(|e| e.to_string())?);
        return Ok(0);
    };
    let restored = broker.restore_strays(topic).map_err(|e| e.to_string())?;
    if restored.is_empty() {
        out(format_args!(
            "This broker has no stray log of topic {topic}.\n"
        ));
    }
    for path in restored {
        out(format_args!("Restored {}\n", path.display()));
    }
    Ok(0)
}

fn read_list(path: &str) -> Result<LogList, String> {
    let text = std::fs::read(path)
        .and_then(milena_config::file_text)
        .map_err(|error| error.to_string());
    let list = text.and_then(|text| text.parse());
    list.map_err(|reason| format!("Cannot read the list of logs {path}: {reason}."))
}

fn report(config: &NodeConfig, recovered: &Recovered, is_read_only: bool) {
    out(format_args!(
        "\nNode {} is now the only voter, at epoch {}. The previous files are in {}.\nThe new snapshot is {}\n{NEXT_STEPS}",
        config.node_id(),
        recovered.snapshot.epoch,
        recovered.copy.display(),
        recovered.file.display()
    ));
    if is_read_only {
        out("\nremote.storage.read.only is now true. Never set it to false on a copy.\n");
    } else {
        out(format_args!(
            "\n{REMOTE_DELETION} is now false, so nothing is deleted from remote storage. If the cluster uses it, check \
             the topics and their retention, and enable it again:\n  milena kafka-configs --bootstrap-server HOST:PORT \
             --alter --entity-type brokers --entity-default --add-config {REMOTE_DELETION}=true\n"
        ));
    }
}

fn describe(recovery: &Recovery) {
    let contents = &recovery.contents;
    let voters = contents.voters.as_ref().map(|voters| {
        let ids: Vec<String> = voters.ids().map(|id| id.to_string()).collect();
        ids.join(", ")
    });
    let last_append = contents.last_append.map(|time| output::timestamp(time.0));
    out(format_args!(
        "Cluster id:   {}\nEpoch:        {}\nEnd offset:   {}\nLast record:  {}\nVoters:       {}\n\
         Brokers:      {}\nTopics:       {}\n",
        recovery.cluster_id,
        contents.end.epoch,
        contents.end.offset,
        last_append.as_deref().unwrap_or("unknown"),
        voters.as_deref().unwrap_or("static"),
        contents.image.cluster.brokers.len(),
        contents.image.topics.len(),
    ));
}

fn confirm(confirmation: Option<&str>, cluster_id: &str) -> Result<(), String> {
    let mut input = String::new();
    if let Some(value) = confirmation {
        input.push_str(value);
    } else if std::io::stdin().is_terminal() {
        out("\nType the cluster id to continue: ");
        let read = std::io::stdin().read_line(&mut input);
        read.map_err(|error| error.to_string())?;
    }
    if input.trim() == cluster_id {
        return Ok(());
    }
    Err(format!(
        "Nothing was changed. To recover, run the command with --confirm {cluster_id}"
    ))
}
