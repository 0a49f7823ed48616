//! `kafka-reassign-partitions`: generates, executes, verifies and cancels reassignments between brokers (KIP-455) and
//! between a broker's log directories (KIP-113).

mod actions;
mod cluster;
mod offline;
pub(crate) mod placement;
pub(crate) mod plan;
mod states;

use milena_admin::reassignments::DirMoveError;
use milena_cli::connect::{self, Properties};
use milena_cli::options::{Flag, HELP, Options, Spec, VERSION, switch, value};
use milena_cli::output::{self, Stop, out};
use milena_client::Error;

use self::actions::{Execution, Reassigner};
use self::plan::Plan;

const SERVERS: Flag = value(
    "bootstrap-server",
    "Server(s) to use for bootstrapping",
    "Connect to these brokers, host:port[,host:port…].",
)
.optional();
const CONTROLLERS: Flag = value(
    "bootstrap-controller",
    "bootstrap controller to connect to",
    "With --cancel or --list, connect to these controllers instead of brokers.",
)
.optional();
const PLAN: Flag = value(
    "reassignment-json-file",
    "manual assignment json file path",
    "Read the target assignment from this file: \
     {\"version\":1, \"partitions\":[{\"topic\":\"foo\", \"partition\":1, \"replicas\":[1,2,3], \"log_dirs\":[\"any\", \"any\", \"/data\"]}]}; \
     log_dirs is optional.",
);
const TOPICS: Flag = value(
    "topics-to-move-json-file",
    "topics to reassign json file path",
    "With --generate, propose a plan for the topics in this file: {\"version\":1,\"topics\":[{\"topic\":\"foo\"}]}.",
);
const THROTTLE: Flag = value(
    "throttle",
    "throttle",
    "Throttle replication between brokers to this many bytes per second. With --additional, this also changes the \
     throttle of ongoing reassignments.",
)
.with_default("-1");
const DIR_THROTTLE: Flag = value(
    "replica-alter-log-dirs-throttle",
    "replicaAlterLogDirsThrottle",
    "Throttle moves between the log directories of a broker to this many bytes per second.",
)
.with_default("-1");

pub const SPEC: Spec = Spec {
    about: "Reassigns partition replicas between brokers and log directories.",
    flags: &[
        HELP,
        VERSION,
        switch(
            "verify",
            "Check whether the reassignments in --reassignment-json-file are complete, and remove the throttles \
             once all of them are.",
        ),
        switch(
            "generate",
            "Propose a plan for the topics of --topics-to-move-json-file on the brokers of --broker-list, without starting it.",
        ),
        switch(
            "execute",
            "Start the reassignments in --reassignment-json-file.",
        ),
        switch(
            "cancel",
            "Cancel the ongoing reassignments in --reassignment-json-file.",
        ),
        switch("list", "List the ongoing reassignments."),
        SERVERS,
        value(
            "command-config",
            "Admin client property file",
            "Read the client's properties from this file.",
        ),
        PLAN,
        TOPICS,
        value(
            "broker-list",
            "brokerlist",
            "With --generate, place replicas on these brokers: 0,1,2.",
        ),
        CONTROLLERS,
        switch(
            "disable-rack-aware",
            "With --generate, ignore the racks of brokers.",
        ),
        THROTTLE,
        DIR_THROTTLE,
        value(
            "timeout",
            "timeout",
            "Wait at most this many milliseconds for moves between log directories to begin.",
        )
        .with_default("10000"),
        switch(
            "additional",
            "With --execute, start these reassignments even if others are in progress.",
        ),
        switch(
            "preserve-throttles",
            "With --verify or --cancel, do not remove throttles.",
        ),
        switch(
            "disallow-replication-factor-change",
            "Reject a plan that changes the replication factor of a partition.",
        ),
    ],
};

/// Each action with its required flags, and with the flags that it also allows.
const ACTIONS: [(&str, &[&str], &[&str]); 5] = [
    (
        "generate",
        &["topics-to-move-json-file", "broker-list"],
        &["command-config", "disable-rack-aware"],
    ),
    (
        "execute",
        &["reassignment-json-file"],
        &[
            "additional",
            "command-config",
            "throttle",
            "replica-alter-log-dirs-throttle",
            "timeout",
            "disallow-replication-factor-change",
        ],
    ),
    (
        "verify",
        &["reassignment-json-file"],
        &["command-config", "preserve-throttles"],
    ),
    (
        "cancel",
        &["reassignment-json-file"],
        &["command-config", "preserve-throttles", "timeout"],
    ),
    ("list", &[], &["command-config"]),
];

/// The kinds of errors that Kafka's tool distinguishes.
#[derive(Debug)]
pub(crate) enum Failure {
    /// Only the message is printed.
    Terse(String),
    /// Printed with the name of Kafka's exception.
    Command(String),
    Operation(String),
    /// There are too few brokers.
    Brokers(String),
    Cluster(Error),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure::Cluster(error)
    }
}

impl From<DirMoveError> for Failure {
    fn from(error: DirMoveError) -> Failure {
        match error {
            DirMoveError::Request(error) => Failure::Cluster(error),
            other => Failure::Command(other.to_string()),
        }
    }
}

pub fn main(args: Vec<String>) -> i32 {
    output::finish(&SPEC, run(&args))
}

/// Kafka's checks, in the same order.
pub fn check(options: &Options) -> Result<(), Stop> {
    output::help_or_version(options)?;
    let mut selected = ACTIONS.iter().filter(|(name, ..)| options.has(name));
    let (Some((action, required, allowed)), None) = (selected.next(), selected.next()) else {
        return Err(Stop::Usage(
            "Command must include exactly one action: --generate, --execute, --verify, --cancel, --list"
                .into(),
        ));
    };
    let server = "bootstrap-server";
    let controller = "bootstrap-controller";
    match options.count_of(&[server, controller]) {
        1 => {}
        0 => {
            let text = "Please specify either --bootstrap-server or --bootstrap-controller";
            return Err(Stop::Usage(text.into()));
        }
        _ => {
            let text = "Please don't specify both --bootstrap-server and --bootstrap-controller";
            return Err(Stop::Usage(text.into()));
        }
    }
    options.require(required).map_err(Stop::Usage)?;
    let allows_controllers = ["cancel", "list"].contains(action);
    let is_allowed = |name: &str| {
        name == *action
            || name == server
            || (name == controller && allows_controllers)
            || required.contains(&name)
            || allowed.contains(&name)
    };
    match options.order().iter().find(|name| !is_allowed(name)) {
        Some(other) => Err(Stop::Usage(format!(
            "Option \"[{other}]\" can't be used with action \"[{action}]\""
        ))),
        None => Ok(()),
    }
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = SPEC.parse(args)?;
    check(&options)?;
    match run_action(&options) {
        Ok(()) => Ok(0),
        Err(failure) => {
            // As in Kafka, these are on standard output.
            out(failure_text(failure));
            Err(Stop::Status(1))
        }
    }
}

fn failure_text(failure: Failure) -> String {
    let (text, class) = match failure {
        Failure::Terse(text) => return format!("{text}\n"),
        Failure::Command(text) => (text, "tools.AdminCommandFailedException"),
        Failure::Operation(text) => (text, "tools.AdminOperationException"),
        Failure::Brokers(text) => (text, "common.errors.InvalidReplicationFactorException"),
        Failure::Cluster(error) => {
            let text = output::with_exception(&error);
            return format!(
                "Error: {text}\njava.util.concurrent.ExecutionException: {text}\nCaused by: {text}\n\n"
            );
        }
    };
    format!("Error: {text}\norg.apache.kafka.{class}: {text}\n\n")
}

fn properties(options: &Options) -> Result<Properties, Failure> {
    let mut properties = match options.value("command-config").map_err(Failure::Command)? {
        Some(path) => connect::load(path).map_err(Failure::Operation)?,
        None => Properties::new(),
    };
    for flag in ["bootstrap-server", "bootstrap-controller"] {
        if let Some(addresses) = options.value(flag).map_err(Failure::Command)? {
            properties.insert(format!("{}s", flag.replace('-', ".")), addresses.into());
        }
    }
    let id = properties.entry("client.id".into());
    id.or_insert_with(|| "reassign-partitions-tool".into());
    Ok(properties)
}

enum Action<'a> {
    /// `topics` is the text of the file, and `brokers` the list in the flag.
    Generate {
        topics: String,
        brokers: &'a str,
        is_rack_aware: bool,
    },
    Execute {
        execution: Execution,
        plan: Plan,
    },
    Verify {
        plan: Plan,
        preserves_throttles: bool,
    },
    Cancel {
        plan: Plan,
        preserves_throttles: bool,
        timeout_ms: i64,
    },
    List,
}

impl<'a> Action<'a> {
    /// Reads the flags and their files. The options must have passed [`check`].
    fn parse(options: &'a Options) -> Result<Action<'a>, Failure> {
        let preserves_throttles = options.has("preserve-throttles");
        Ok(if options.has("generate") {
            Action::Generate {
                topics: file_text(options, TOPICS.name)?,
                brokers: text(options, "broker-list")?,
                is_rack_aware: !options.has("disable-rack-aware"),
            }
        } else if options.has("execute") {
            let execution = Execution {
                additional: options.has("additional"),
                throttle: number(options, THROTTLE.name)?,
                dir_throttle: number(options, DIR_THROTTLE.name)?,
                timeout_ms: number(options, "timeout")?,
                allow_factor_change: !options.has("disallow-replication-factor-change"),
            };
            let plan = Plan::parse_to_execute(&file_text(options, PLAN.name)?)?;
            Action::Execute { execution, plan }
        } else if options.has("verify") {
            Action::Verify {
                plan: Plan::parse(&file_text(options, PLAN.name)?)?,
                preserves_throttles,
            }
        } else if options.has("cancel") {
            Action::Cancel {
                plan: Plan::parse(&file_text(options, PLAN.name)?)?,
                preserves_throttles,
                timeout_ms: number(options, "timeout")?,
            }
        } else {
            Action::List
        })
    }

    async fn run(self, mut reassigner: Reassigner) -> Result<(), Failure> {
        match self {
            Action::Generate {
                topics,
                brokers,
                is_rack_aware,
            } => reassigner.generate(&topics, brokers, is_rack_aware).await,
            Action::Execute { execution, plan } => reassigner.execute(&plan, &execution).await,
            Action::Verify {
                plan,
                preserves_throttles,
            } => reassigner.verify(&plan, preserves_throttles).await,
            Action::Cancel {
                plan,
                preserves_throttles,
                timeout_ms,
            } => {
                reassigner
                    .cancel(&plan, preserves_throttles, timeout_ms)
                    .await
            }
            Action::List => reassigner.list().await,
        }
    }
}

fn text<'a>(options: &'a Options, flag: &str) -> Result<&'a str, Failure> {
    let value = options.value(flag).map_err(Failure::Command)?;
    Ok(value.unwrap_or_default())
}

fn file_text(options: &Options, flag: &str) -> Result<String, Failure> {
    connect::read_text(text(options, flag)?).map_err(Failure::Operation)
}

fn number(options: &Options, flag: &str) -> Result<i64, Failure> {
    let value = options.number(flag).map_err(Failure::Command)?;
    Ok(value.unwrap_or(-1))
}

fn run_action(options: &Options) -> Result<(), Failure> {
    let client = connect::admin(&properties(options)?)?;
    let action = Action::parse(options)?;
    milena_cli::progress::run(action.run(Reassigner { client }))
}
