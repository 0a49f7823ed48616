//! `milena balance` and `milena decommission`: their flags and their output. Crate `admin` has the logic.

mod json;
mod text;

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use milena_admin::balance::decommission::{self, DecommissionStatus};
use milena_admin::balance::{self, Cancelled, Event, Failure, Goal, Proposal, State, Status};
use milena_base::BrokerId;
use milena_cli::options::{
    COMMAND_CONFIG, Flag, HELP, OPTIONAL_BOOTSTRAP_SERVER, Options, Spec, switch, value,
};
use milena_cli::output::{Stop, err, help_to_stdout, out, report_failure};
use milena_cli::{connect, progress};
use milena_client::Client;

const FAILED: i32 = 1;
const USAGE_ERROR: i32 = 2;
/// Without a terminal, progress is printed as one line per interval.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

const THROTTLE: Flag = value(
    "throttle",
    "bytes per second",
    "Limit what each broker sends and receives for the moves. The default is 52428800 (50 MiB/s).",
);
const STATUS: Flag = switch(
    "status",
    "Show the moves in progress, also after the command was killed.",
);
const JSON: Flag = switch(
    "json",
    "Print JSON for scripts. With --execute, print one object per line.",
);

const BALANCE: Spec = Spec {
    about: "Spreads replicas, bytes and leaders evenly over the brokers and their log directories. Without --execute it \
            only prints the plan. The exit status is 0 on success, 1 on failure, and 2 for an invalid command line.",
    flags: &[
        HELP,
        OPTIONAL_BOOTSTRAP_SERVER,
        COMMAND_CONFIG,
        switch(
            "execute",
            "Carry out the plan, or resume it, and wait until it is done.",
        ),
        THROTTLE,
        value(
            "topic",
            "name",
            "With --replication-factor, change only this topic.",
        ),
        value(
            "replication-factor",
            "count",
            "The new replication factor of --topic.",
        ),
        STATUS,
        switch(
            "cancel",
            "Cancel the moves in progress and remove their throttles.",
        ),
        JSON,
    ],
};

const DECOMMISSION: Spec = Spec {
    about: "Removes a broker from the cluster: cordons it, moves its replicas away, removes it from the metadata quorum, \
            and unregisters it once you have stopped it. Without --execute it only prints the plan. The exit status is 0 \
            on success, 1 on failure, and 2 for an invalid command line.",
    flags: &[
        HELP,
        OPTIONAL_BOOTSTRAP_SERVER,
        COMMAND_CONFIG,
        value("broker", "id", "The broker to remove."),
        switch("execute", "Carry out the decommission, or resume it."),
        THROTTLE,
        switch(
            "no-wait",
            "With --execute, exit when the broker is safe to stop. Run the command again to unregister it.",
        ),
        STATUS,
        switch(
            "cancel",
            "Lift the cordon and cancel the moves away from the broker.",
        ),
        JSON,
    ],
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Plan,
    Execute,
    Status,
    Cancel,
}

#[derive(Debug)]
struct Command {
    /// `Goal::Drain` stands for a decommission.
    goal: Goal,
    action: Action,
    throttle: Option<u64>,
    waits_for_stop: bool,
    is_json: bool,
}

/// Runs `milena balance` and returns its exit status.
pub fn balance(args: &[String]) -> i32 {
    main(&BALANCE, args)
}

/// Runs `milena decommission` and returns its exit status.
pub fn decommission(args: &[String]) -> i32 {
    main(&DECOMMISSION, args)
}

fn main(spec: &Spec, args: &[String]) -> i32 {
    let (command, mut client) = match prepare(spec, args) {
        Ok(prepared) => prepared,
        Err(stop) => return stop.report(USAGE_ERROR),
    };
    let result = if command.action == Action::Execute {
        milena_client::run(command.execute(&mut client))
    } else {
        progress::run(command.run(&mut client))
    };
    result.unwrap_or_else(|failure| {
        if command.is_json {
            out(json::failure(&failure));
        }
        report_failure(failure)
    })
}

fn prepare(spec: &Spec, args: &[String]) -> Result<(Command, Client), Stop> {
    let options = spec.parse(args)?;
    help_to_stdout(&options)?;
    let command = Command::parse(&options)?;
    Ok((
        command,
        connect::open(&connect::properties_with_servers(&options)?)?,
    ))
}

impl Command {
    fn parse(options: &Options) -> Result<Command, String> {
        options.reject_operands()?;
        let actions = [
            ("execute", Action::Execute),
            ("status", Action::Status),
            ("cancel", Action::Cancel),
        ];
        // Some of these flags belong to one of the two commands only.
        let has = |flag: &&str| options.order().contains(flag);
        let exclusive = [
            "execute",
            "status",
            "cancel",
            "throttle",
            "topic",
            "replication-factor",
        ];
        let present: Vec<&str> = exclusive.into_iter().filter(has).collect();
        for flag in ["status", "cancel"] {
            options.exclude(flag, &present)?;
        }
        if has(&"no-wait") {
            options.require(&["execute"])?;
        }
        let throttle: Option<i64> = options.number("throttle")?;
        if throttle.is_some_and(|rate| rate < 1) {
            return Err("--throttle must be at least 1 byte per second".into());
        }
        let action = actions.into_iter().find(|(flag, _)| options.has(flag));
        Ok(Command {
            goal: goal(options)?,
            action: action.map_or(Action::Plan, |(_, action)| action),
            throttle: throttle.map(i64::unsigned_abs),
            waits_for_stop: !has(&"no-wait"),
            is_json: options.has("json"),
        })
    }

    fn propose(&self, state: &State) -> Result<Proposal, Failure> {
        match self.goal {
            Goal::Drain(broker) => {
                decommission::check(state, broker, self.throttle).inspect_err(|_| {
                    if state
                        .snapshot
                        .brokers
                        .get(&broker)
                        .is_some_and(balance::is_draining)
                    {
                        err(format_args!("{}\n", decommission::cordon_remains(broker)));
                    }
                })
            }
            _ => balance::propose(state, &self.goal, self.throttle),
        }
    }

    /// Every action except `--execute`.
    async fn run(&self, client: &mut Client) -> Result<i32, Failure> {
        if self.action == Action::Cancel {
            let cancelled = match self.goal {
                Goal::Drain(broker) => decommission::cancel(client, broker).await?,
                _ => balance::cancel(client).await?,
            };
            return Ok(self.print_cancelled(&cancelled));
        }
        let state = State::fetch(client).await?;
        if self.action == Action::Status {
            let mut status = Status::from_state(&state);
            let mut broker_status = None;
            if let Goal::Drain(broker) = self.goal {
                status
                    .transfers
                    .retain(|transfer| transfer.removing.contains(&broker));
                broker_status = Some((broker, DecommissionStatus::from_state(&state, broker)?));
            }
            let print = if self.is_json {
                json::status
            } else {
                text::status
            };
            out(print(&status, broker_status.as_ref()));
        } else if self.is_json {
            out(json::proposal(&self.propose(&state)?));
        } else {
            let proposal = self.propose(&state)?;
            out(text::proposal(&proposal));
            if !proposal.is_empty() || matches!(self.goal, Goal::Drain(_)) {
                out("Add --execute to carry this out.\n");
            }
        }
        Ok(0)
    }

    fn print_cancelled(&self, cancelled: &Cancelled) -> i32 {
        out(if self.is_json {
            json::cancelled(cancelled)
        } else {
            text::cancelled(cancelled)
        });
        if cancelled.refused.is_empty() {
            0
        } else {
            FAILED
        }
    }

    async fn execute(&self, client: &mut Client) -> Result<i32, Failure> {
        let proposal = self.propose(&State::fetch(client).await?)?;
        if self.is_json {
            out(json::proposal(&proposal));
        } else {
            out(text::proposal(&proposal));
            if !proposal.is_empty() {
                out(
                    "If this command is interrupted, run it again to resume, or use --status or --cancel.\n",
                );
            }
        }
        let mut printer = Printer {
            is_json: self.is_json,
            last_line: None,
            started_at: Instant::now(),
            has_finished: false,
            plan_notes: proposal.notes,
        };
        let report = &mut |event| printer.print(&event);
        match self.goal {
            Goal::Drain(broker) => {
                decommission::run(client, broker, self.throttle, self.waits_for_stop, report)
                    .await?
            }
            _ => balance::execute(client, &self.goal, self.throttle, report).await?,
        }
        out(if self.is_json {
            json::done()
        } else {
            "Done.\n".into()
        });
        Ok(0)
    }
}

fn goal(options: &Options) -> Result<Goal, String> {
    if options
        .spec()
        .flags
        .iter()
        .any(|flag| flag.name == "broker")
    {
        options.require(&["broker"])?;
        let broker = options.number("broker")?.filter(|id: &BrokerId| id.0 >= 0);
        return broker
            .map(Goal::Drain)
            .ok_or_else(|| "--broker must not be negative".into());
    }
    match (
        options.value("topic")?,
        options.number("replication-factor")?,
    ) {
        (None, None) => Ok(Goal::Balance),
        (Some(_), Some(0)) => Err("--replication-factor must be at least 1".into()),
        (Some(topic), Some(factor)) => Ok(Goal::ReplicationFactor {
            topic: topic.into(),
            factor,
        }),
        _ => Err("--topic and --replication-factor must be given together".into()),
    }
}

struct Printer {
    is_json: bool,
    /// When progress was last printed as a line.
    last_line: Option<Instant>,
    started_at: Instant,
    /// Whether all moves had finished at the last report.
    has_finished: bool,
    /// The execution repeats some of the notes that were printed with the plan.
    plan_notes: Vec<String>,
}

impl Printer {
    fn print(&mut self, event: &Event) {
        if matches!(event, Event::Note(note) if self.plan_notes.contains(note)) {
            return;
        }
        if let Event::Progress(progress) = event {
            if progress.moves == 0 || self.has_finished && progress.moves_done == progress.moves {
                return;
            }
            self.has_finished = progress.moves_done == progress.moves;
            if !self.is_json && std::io::stderr().is_terminal() {
                return progress::show(&text::bar(progress, self.started_at.elapsed()));
            }
            if !self.has_finished
                && self
                    .last_line
                    .is_some_and(|printed| printed.elapsed() < LINE_INTERVAL)
            {
                return;
            }
            self.last_line = Some(Instant::now());
        }
        out(if self.is_json {
            json::event(event)
        } else {
            text::event(event)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(spec: &Spec, line: &str) -> Result<Command, String> {
        let line = format!("--bootstrap-server h:1 {line}");
        let args: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        Command::parse(&spec.parse(&args)?)
    }

    #[test]
    fn a_flag_that_would_be_ignored_is_rejected() {
        for line in [
            "--topic t",
            "--replication-factor 2",
            "--throttle 0",
            "--status --execute",
            "--cancel --topic t",
            "execute",
        ] {
            assert!(parse(&BALANCE, line).is_err(), "{line}");
        }
        for line in [
            "",
            "--broker -1",
            "--broker 4 5",
            "--broker 4 --no-wait",
            "--broker 4 --status --throttle 1",
        ] {
            assert!(parse(&DECOMMISSION, line).is_err(), "{line}");
        }
        let command = parse(&DECOMMISSION, "--broker=4 --execute --throttle 9").unwrap();
        assert_eq!(
            (command.goal, command.action, command.throttle),
            (Goal::Drain(BrokerId(4)), Action::Execute, Some(9))
        );
    }
}
