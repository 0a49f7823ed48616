//! `milena demote`: its flags and its output. Crate `admin` has the logic.

use milena_admin::demotion;
use milena_admin::doctor::{abbreviated, pluralize};
use milena_base::BrokerId;
use milena_cli::options::{
    COMMAND_CONFIG, HELP, OPTIONAL_BOOTSTRAP_SERVER, Options, Spec, switch, value,
};
use milena_cli::output::{Stop, help_to_stdout, out, report_failure};
use milena_cli::{connect, progress};
use milena_client::{Client, Error};

const USAGE_ERROR: i32 = 2;

const SPEC: Spec = Spec {
    about: "Moves a broker's leaderships to other in-sync replicas, for maintenance. The broker stays in sync, and leads \
            only where no other replica can, also after a restart. The exit status is 0 on success, 1 on failure, and 2 \
            for an invalid command line.",
    flags: &[
        HELP,
        OPTIONAL_BOOTSTRAP_SERVER,
        COMMAND_CONFIG,
        value("broker", "id", "The broker to demote."),
        switch(
            "undo",
            "End the broker's demotion, also an automatic one, and return its leaderships.",
        ),
        switch("status", "List the demoted brokers with the reasons."),
    ],
};

#[derive(Clone, Copy)]
enum Command {
    Demote(BrokerId),
    Undo(BrokerId),
    Status,
}

/// Runs `milena demote` and returns its exit status.
pub fn main(args: &[String]) -> i32 {
    let (command, mut client) = match prepare(args) {
        Ok(prepared) => prepared,
        Err(stop) => return stop.report(USAGE_ERROR),
    };
    match progress::run(command.run(&mut client)) {
        Ok(()) => 0,
        Err(error) => report_failure(error),
    }
}

fn prepare(args: &[String]) -> Result<(Command, Client), Stop> {
    let options = SPEC.parse(args)?;
    help_to_stdout(&options)?;
    let command = Command::parse(&options)?;
    let client = connect::open(&connect::properties_with_servers(&options)?)?;
    Ok((command, client))
}

impl Command {
    fn parse(options: &Options) -> Result<Command, String> {
        options.reject_operands()?;
        options.exclude("status", &["broker", "undo"])?;
        if options.has("status") {
            return Ok(Command::Status);
        }
        options.require(&["broker"])?;
        let id = options.number::<BrokerId>("broker")?.filter(|id| id.0 >= 0);
        let id = id.ok_or("--broker must be the id of a broker.")?;
        Ok(if options.has("undo") {
            Command::Undo(id)
        } else {
            Command::Demote(id)
        })
    }

    async fn run(self, client: &mut Client) -> Result<(), Error> {
        match self {
            Command::Demote(id) => match &demotion::demote(client, id).await?[..] {
                [] => out(format_args!(
                    "Broker {id} is demoted and leads no partition.\n"
                )),
                kept => out(format_args!(
                    "Broker {id} is demoted. It still leads {}, which no other broker can lead at present: {}.\n",
                    pluralize(kept.len(), "partition", "partitions"),
                    abbreviated(kept)
                )),
            },
            Command::Undo(id) if demotion::undo(client, id).await? => {
                out(format_args!("Broker {id} is no longer demoted.\n"));
            }
            Command::Undo(id) => out(format_args!("Broker {id} is not demoted.\n")),
            Command::Status => print_status(client).await?,
        }
        Ok(())
    }
}

async fn print_status(client: &mut Client) -> Result<(), Error> {
    let demotions = demotion::list(client).await?;
    if demotions.is_empty() {
        out("No broker is demoted.\n");
    }
    for demotion in demotions {
        let state = if demotion.is_enforced {
            "demoted"
        } else {
            "sick, but not demoted"
        };
        let id = demotion.broker_id;
        let evidence = demotion.evidence;
        out(format_args!("Broker {id} is {state}: {evidence}.\n"));
    }
    Ok(())
}
