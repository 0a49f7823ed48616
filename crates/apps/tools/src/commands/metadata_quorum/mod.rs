//! `kafka-metadata-quorum`: shows the leader, replicas and voters of the metadata quorum, and changes the voters (KIP-836, KIP-853).

mod controller;
pub(crate) mod report;

use milena_admin::controller::{change, unregister_controller};
use milena_admin::quorum;
use milena_base::{BrokerId, ErrorCode, Uuid};
use milena_cli::connect;
use milena_cli::output::{self, out};
use milena_cli::subcommands::{
    Arg, BOOTSTRAP_CONTROLLER, BOOTSTRAP_SERVER, Command, Parsed, Tool, arg, flag,
};
use milena_client::{Client, Error};
use milena_protocol::{AddRaftVoterRequest, DescribeQuorumResponse};

use self::controller::NewController;
use crate::shared::hints;

const DRY_RUN: Arg = flag("dry-run", "Show what would be done, without doing it.").switch();

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-metadata-quorum",
    about: "Describes the metadata quorum, and adds and removes its voters.",
    globals: &[
        flag(
            "command-config",
            "Read the client's properties from this file; with add-controller, it is the properties file of that controller.",
        ),
        BOOTSTRAP_SERVER.one_of(1),
        BOOTSTRAP_CONTROLLER.one_of(1),
    ],
    commands: &[
        Command {
            name: "describe",
            help: "Describe the metadata quorum.",
            args: &[
                flag(
                    "status",
                    "Show the leader, the high watermark and the voters of the quorum.",
                )
                .switch(),
                flag(
                    "replication",
                    "Show the log end offset and the lag of each replica.",
                )
                .switch(),
                flag(
                    "human-readable",
                    "With --replication, show timestamps relative to now.",
                )
                .switch(),
            ],
        },
        Command {
            name: "add-controller",
            help: "Add a controller to the voters of the quorum.",
            args: &[DRY_RUN],
        },
        Command {
            name: "remove-controller",
            help: "Remove a controller from the voters of the quorum.",
            args: &[
                arg("controller-id", 'i', "Remove the controller with this id.").required(),
                arg(
                    "controller-directory-id",
                    'd',
                    "The directory id of the controller's metadata log directory.",
                )
                .required(),
                DRY_RUN,
                flag(
                    "unregister",
                    "Unregister the controller too, once it is removed.",
                )
                .switch(),
            ],
        },
    ],
};

pub fn main(args: Vec<String>) -> i32 {
    TOOL.main(&args, 0, |parsed| run(parsed).map(|()| 0))
}

fn properties(parsed: &Parsed) -> Result<connect::Properties, String> {
    if let Some(path) = parsed
        .value("command-config")
        .filter(|path| !std::path::Path::new(path).exists())
    {
        return Err(format!("Properties file {path} does not exist."));
    }
    connect::properties_from_subcommand(parsed)
}

fn run(parsed: &Parsed) -> Result<(), String> {
    let properties = properties(parsed)?;
    let client = connect::admin(&properties)
        .map_err(|error| format!("Failed to create new KafkaAdminClient\n{error}"))?;
    let result = match Action::parse(parsed, &properties)? {
        Action::DescribeStatus => milena_cli::progress::run(describe_status(client)),
        Action::DescribeReplication { is_human_readable } => {
            milena_cli::progress::run(describe_replication(client, is_human_readable))
        }
        Action::Add {
            controller,
            is_dry_run,
        } => milena_cli::progress::run(add(client, &controller, is_dry_run)),
        Action::Remove(removal) => return milena_cli::progress::run(removal.remove(client)),
    };
    result.map_err(|error| output::with_exception(&error))
}

enum Action {
    DescribeStatus,
    DescribeReplication {
        is_human_readable: bool,
    },
    Add {
        controller: NewController,
        is_dry_run: bool,
    },
    Remove(ControllerRemoval),
}

impl Action {
    fn parse(parsed: &Parsed, properties: &connect::Properties) -> Result<Action, String> {
        match parsed.command {
            "describe" => parse_describe(parsed),
            "add-controller" if !parsed.has("command-config") => {
                let text = "You must supply the configuration file of the controller you are adding when using \
                            add-controller.";
                Err(text.into())
            }
            "add-controller" => Ok(Action::Add {
                controller: NewController::from_properties(properties)?,
                is_dry_run: parsed.has("dry-run"),
            }),
            _ => Ok(Action::Remove(ControllerRemoval::from_args(parsed)?)),
        }
    }
}

fn parse_describe(parsed: &Parsed) -> Result<Action, String> {
    let is_human_readable = parsed.has("human-readable");
    let text = match (parsed.has("status"), parsed.has("replication")) {
        (true, true) => {
            "Only one of --status or --replication should be specified with describe sub-command"
        }
        (false, false) => {
            "One of --status or --replication must be specified with describe sub-command"
        }
        (true, false) if is_human_readable => {
            "The option --human-readable is only supported along with --replication"
        }
        (true, false) => return Ok(Action::DescribeStatus),
        (false, true) => return Ok(Action::DescribeReplication { is_human_readable }),
    };
    Err(text.into())
}

async fn describe_replication(mut client: Client, is_human_readable: bool) -> Result<(), Error> {
    let quorum = describe_quorum(&mut client).await?;
    let now = is_human_readable.then(milena_client::now_millis);
    out(report::replication(&quorum, now).map_err(Error::Config)?);
    Ok(())
}

async fn describe_status(mut client: Client) -> Result<(), Error> {
    let cluster = client.cluster("describeCluster", false).await?;
    let quorum = describe_quorum(&mut client).await?;
    out(report::status(&cluster.cluster_id, &quorum).map_err(Error::Config)?);
    Ok(())
}

async fn describe_quorum(client: &mut Client) -> Result<DescribeQuorumResponse, Error> {
    let timeout = client.config().api_timeout;
    quorum::describe(client, "describeMetadataQuorum", timeout).await
}

async fn add(mut client: Client, controller: &NewController, dry_run: bool) -> Result<(), Error> {
    if !dry_run {
        let request = AddRaftVoterRequest {
            cluster_id: None,
            timeout_ms: client.config().api_timeout.as_millis() as i32,
            voter_id: controller.id.0,
            voter_directory_id: controller.directory_id,
            listeners: controller.listeners.clone(),
            ..Default::default()
        };
        let exists = ErrorCode::DuplicateVoter;
        let added = change(&mut client, "addRaftVoter", exists, &request, |response| {
            Error::check(response.error_code, response.error_message.as_deref())
        });
        added.await?;
    }
    let verb = if dry_run {
        "DRY RUN of adding"
    } else {
        "Added"
    };
    out(format_args!("{verb} {controller}\n"));
    Ok(())
}

/// The flags of `remove-controller`.
struct ControllerRemoval {
    id: BrokerId,
    directory: Uuid,
    unregister: bool,
    dry_run: bool,
}

impl ControllerRemoval {
    fn from_args(parsed: &Parsed) -> Result<ControllerRemoval, String> {
        let id = TOOL.number(parsed, "controller-id", "Integer")?;
        let id: BrokerId = id.unwrap_or_default();
        if id.0 < 0 {
            return Err(format!("Invalid negative --controller-id: {id}"));
        }
        let text = parsed.value("controller-directory-id").unwrap_or_default();
        let directory = text
            .parse()
            .map_err(|error| format!("Failed to parse --controller-directory-id: {error}"))?;
        Ok(ControllerRemoval {
            id,
            directory,
            unregister: parsed.has("unregister"),
            dry_run: parsed.has("dry-run"),
        })
    }

    async fn remove(self, mut client: Client) -> Result<(), String> {
        let id = self.id;
        let directory = self.directory;
        if !self.dry_run {
            let removed = quorum::remove_voter(&mut client, None, self.id, self.directory).await;
            removed.map_err(|error| {
                if self.unregister {
                    self.still_registered("remove KRaft voter", &error)
                } else {
                    output::with_exception(&error)
                }
            })?;
        }
        let verb = self.verb("removing", "Removed");
        out(format_args!(
            "{verb} KRaft controller {id} with directory id {directory}\n"
        ));
        if !self.unregister {
            return Ok(());
        }
        if !self.dry_run {
            let unregistered = unregister_controller(&mut client, id).await;
            unregistered.map_err(|error| self.still_registered("unregister controller", &error))?;
        }
        let verb = self.verb("unregistering", "Unregistered");
        out(format_args!("{verb} KRaft controller {id}\n"));
        Ok(())
    }

    fn verb(&self, gerund: &str, past_tense: &str) -> String {
        if self.dry_run {
            format!("DRY RUN of {gerund}")
        } else {
            past_tense.to_owned()
        }
    }

    fn still_registered(&self, action: &str, error: &Error) -> String {
        let id = self.id;
        let command = hints::command("kafka-cluster");
        format!(
            "Failed to {action} {id}: {error}. To unregister the controller from the cluster, run `{command} unregister-controller --id {id}`."
        )
    }
}
