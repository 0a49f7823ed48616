//! `milena recover-quorum`: makes a stopped node the only voter of a quorum that has lost its majority.

use std::io::IsTerminal;
use std::path::Path;
use std::sync::Arc;

use milena_base::Timestamp;
use milena_config::NodeConfig;
use milena_disk::OsDisk;
use milena_node_dirs::recovery::Recovery;

use crate::options::{HELP, Options, Spec, switch, value};
use crate::say::{self, Stop, out};
use crate::settings;

pub const SPEC: Spec = Spec {
    about: "Makes a stopped node the only voter of the metadata quorum, after a majority of the controllers was lost or \
            a backup was restored. Metadata changes that this node's log lacks are lost. Run it with --dry-run on every \
            remaining node first, and recover the one with the highest epoch and, within that epoch, the highest offset.",
    flags: &[
        HELP,
        value("config", "file", "The node's server.properties."),
        value("c", "file", "The same as --config."),
        switch("dry-run", "Only show how far the metadata log reaches."),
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
  - Make sure that no former controller can start with its old metadata log. A majority of the old voters could elect
    a second leader, and this command cannot prevent that.
";

const NEXT_STEPS: &str = "
Next:
  1. On every other node, move __cluster_metadata-0 out of the log directories. Keep everything else. Otherwise the
     node contacts the former controllers at their old addresses.
  2. On every node, make controller.quorum.bootstrap.servers (or controller.quorum.voters, if this node still has it)
     name only the controllers of the recovered cluster.
  3. If retention was extended after the last record above, start the brokers with
     log.initial.task.delay.ms=3600000 and log.cleaner.enable=false, and extend it again.
  4. Start this node and all brokers together. The replica with the most complete log becomes each partition's leader.
     A replica that starts more than 30 seconds after the others may lose records that only it has.
  5. Add controllers with kafka-metadata-quorum add-controller, and repeat lost changes to ACLs, users and configs.
Logs that the recovered metadata does not assign to a broker are renamed to *-stray. They are not deleted.
";

/// Runs the command and returns its exit status.
pub fn main(args: &[String]) -> i32 {
    say::finish(&SPEC, run(args))
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = SPEC.parse(args)?;
    let path = options.value("config")?.or(options.value("c")?);
    let Some(path) = path.filter(|_| !options.has("help")) else {
        return Err(Stop::Usage(SPEC.about.into()));
    };
    let properties = settings::load(Path::new(path))?;
    let (config, _) = NodeConfig::from_properties(&properties).map_err(|e| e.to_string())?;
    let recovery = Recovery::inspect(Arc::new(OsDisk), &config).map_err(|e| e.to_string())?;
    describe(&recovery);
    if options.has("dry-run") {
        out("Nothing was changed.\n");
        return Ok(0);
    }
    recovery.new_voters(&config).map_err(|e| e.to_string())?;
    out(WARNING);
    confirm(&options, &recovery.cluster_id)?;
    let now = Timestamp(milena_client::now_millis());
    let recovered = recovery.apply(&config, now).map_err(|e| e.to_string())?;
    out(format_args!(
        "\nNode {} is now the only voter, at epoch {}. The previous files are in {}.\n{NEXT_STEPS}",
        config.node_id(),
        recovered.snapshot.epoch,
        recovered.copy.display()
    ));
    Ok(0)
}

fn describe(recovery: &Recovery) {
    let contents = &recovery.contents;
    let voters = contents.voters.as_ref().map(|voters| {
        let ids: Vec<String> = voters.ids().map(|id| id.to_string()).collect();
        ids.join(", ")
    });
    let last_append = contents.last_append.map(|time| say::timestamp(time.0));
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
    if let Some(damage) = &contents.damage {
        out(format_args!(
            "Warning: {damage}. The rest of the log is ignored.\n"
        ));
    }
}

fn confirm(options: &Options, cluster_id: &str) -> Result<(), String> {
    let mut answer = String::new();
    if let Some(given) = options.value("confirm")? {
        answer.push_str(given);
    } else if std::io::stdin().is_terminal() {
        out("\nType the cluster id to continue: ");
        let read = std::io::stdin().read_line(&mut answer);
        read.map_err(|error| error.to_string())?;
    }
    if answer.trim() == cluster_id {
        return Ok(());
    }
    Err(format!(
        "Nothing was changed. To recover, run the command with --confirm {cluster_id}"
    ))
}
