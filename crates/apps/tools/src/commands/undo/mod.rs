//! `milena undo`: restores a deleted topic. It starts a read-only copy that has only this topic, mirrors it into the
//! cluster, restores the offsets of its groups, and promotes it.
//!
//! All state is the mirror's mark on the topic, so the command can be repeated after an interruption at any point.
//!
//! Success means that everything is back: `contents` finds every loss before anything is written, and `comparison`
//! checks the result before it accepts producers.

mod candidates;
mod cluster;
mod comparison;
mod contents;
mod copy;
mod deadline;
mod disks;
mod flags;
mod groups;
mod preview;
mod repetition;
mod shares;
mod transactions;
mod transfer;
mod validation;

use std::fmt::Display;
use std::io::IsTerminal;

use milena_cli::connect;
use milena_cli::output::{self, Stop, out};
use milena_client::{Client, ClientConfig};
use milena_mirror::Expiry;
use milena_object_store::Opened;

use cluster::{Cluster, Existing};
use contents::Contents;
use copy::TemporaryNode;
use deadline::Deadline;
use flags::Command;
pub use flags::SPEC;
use transfer::Transfer;

/// Runs the command and returns its exit status.
pub fn main(args: &[String]) -> i32 {
    output::finish(&SPEC, run(args))
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let command = Command::parse(args)?;
    let name = &command.topic;
    let cluster = milena_client::run(Cluster::read(&command))?;
    if let Existing::Restored(source_id) = cluster.existing {
        copy::remove_leftovers(&command.work_dir, source_id);
        repetition::require_same(&command, &cluster)?;
        out(format_args!(
            "Topic {name} is already restored. Nothing was changed.\n"
        ));
        return Ok(0);
    }
    let remote = Opened::offline(&command.node).map_err(|error| format!("{error}."))?;
    let deleted = candidates::choose(&remote, &command, &cluster)?;
    let contents = remote.block_on(Contents::read(&remote.storage, &command, deleted));
    let mut contents = contents.map_err(|error| unreadable(&remote, &command, error))?;
    repetition::add_earlier_loss(&command, &cluster, &mut contents);
    let deadline = milena_client::run(async {
        Deadline::read(&mut client(&command.client), &command, &contents).await
    });
    preview::print(&contents, &cluster, deadline);
    if !contents.losses.is_empty() && !command.accepts_loss {
        let reason = "Nothing was changed, because not everything can be restored. To restore the rest, pass --accept-loss.";
        return Err(reason.to_owned().into());
    }
    check_deadline(&command, &cluster, &contents, deadline)?;
    let copy = TemporaryNode::start(&remote, &contents.plan, &command)?;
    milena_client::run(inspect_copy(&command, &copy, &mut contents))
        .map_err(|error| format!("Cannot read the restored {name}: {error}."))?;
    milena_client::run(check(&command, &cluster, &copy, &contents))?;
    if command.is_dry_run {
        out("Nothing was changed.\n");
        return Ok(0);
    }
    confirm(&command)?;
    let transfer = Transfer {
        command: &command,
        cluster: &cluster,
        contents: &contents,
        copy: &copy.client,
        lag: Default::default(),
    };
    write(&transfer, deadline)?;
    Ok(0)
}

fn write(transfer: &Transfer<'_>, deadline: Deadline) -> Result<(), String> {
    let name = &transfer.command.topic;
    let promoted = milena_client::run(transfer.run(deadline)).map_err(|error| {
        let reason = error.to_string();
        format!(
            "{name} is not restored yet: {}. Run the same command again to continue.",
            reason.trim_end_matches('.')
        )
    })?;
    if promoted.iter().any(|it| it.copied.is_none()) {
        return Err(format!(
            "{name} is restored, but not all of its leaders have confirmed that. Check it with milena doctor."
        ));
    }
    let exception = if transfer.contents.losses.is_empty() {
        ""
    } else {
        ", except for the accepted losses"
    };
    out(format_args!(
        "Topic {name} is restored{exception}. Start its producers and consumers.\n"
    ));
    Ok(())
}

fn unreadable(remote: &Opened, command: &Command, reason: impl Display) -> String {
    format!(
        "Cannot restore {} from {}: {reason}.",
        command.topic, remote.location
    )
}

fn check_deadline(
    command: &Command,
    cluster: &Cluster,
    contents: &Contents,
    deadline: Deadline,
) -> Result<(), String> {
    let remaining = contents.bytes as f64 * contents.share_after(&cluster.end_offsets);
    let needed_ms = command
        .throttle
        .map_or(0.0, |rate| remaining * 1000.0 / rate as f64);
    match deadline.describe_miss(command, needed_ms as i64) {
        Some(miss) if command.accepts_loss => out(format_args!("Warning: {miss}\n")),
        Some(miss) => return Err(format!("Nothing was changed, because {miss}")),
        None => {}
    }
    Ok(())
}

/// Reads what only the records show.
async fn inspect_copy(
    command: &Command,
    copy: &TemporaryNode,
    contents: &mut Contents,
) -> Result<(), milena_client::Error> {
    let mut copy = client(&copy.client);
    let mut target = client(&command.client);
    for aborted in transactions::describe_aborted(&mut copy, &mut target, contents).await? {
        out(format_args!("Warning: {aborted}\n"));
    }
    shares::skip_finished(&mut copy, &command.topic, &mut contents.offsets).await
}

/// Finds what would make the transfer fail or be in vain, before anything is written.
async fn check(
    command: &Command,
    cluster: &Cluster,
    copy: &TemporaryNode,
    contents: &Contents,
) -> Result<(), String> {
    let name = &command.topic;
    let mut target = client(&command.client);
    let configs = validation::future_configs(&mut target, command, cluster, contents).await?;
    let expiry = Expiry::find(&mut client(&copy.client), name, |key| {
        configs.get(key).cloned()
    })
    .await;
    match expiry.map_err(|error| format!("Cannot read the restored {name}: {error}."))? {
        Some(expiry) if expiry.is_refused() => {
            return Err(format!(
                "Nothing was changed, because {expiry}. Pass a longer one, such as --config retention.ms=-1."
            ));
        }
        Some(expiry) => out(format_args!(
            "Warning: {expiry}. --config retention.ms=MS keeps them.\n"
        )),
        None => {}
    }
    groups::require_stopped(&mut target, &contents.offsets).await
}

/// Returns the operator's input, which is empty with `--yes` or without a terminal.
fn prompt(command: &Command, question: &str) -> Result<String, String> {
    let mut input = String::new();
    if !command.is_confirmed && std::io::stdin().is_terminal() {
        out(format_args!("\n{question} "));
        std::io::stdin()
            .read_line(&mut input)
            .map_err(|error| error.to_string())?;
    }
    Ok(input.trim().to_owned())
}

fn confirm(command: &Command) -> Result<(), String> {
    if command.is_confirmed {
        return Ok(());
    }
    let input = prompt(command, &format!("Restore {}? [y/N]", command.topic))?;
    match input.to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => {
            Err("Nothing was changed. To restore the topic without a question, pass --yes.".into())
        }
    }
}

fn client(config: &ClientConfig) -> Client {
    Client::new(config.clone(), connect::seed())
}
