//! `milena undo`: returns a deleted topic. It restores a read-only copy that has only this topic, mirrors it into the
//! cluster, returns the offsets of its groups, and promotes it.
//!
//! All state is the mirror's mark on the topic, so the command can be repeated after an interruption at any point.

mod cluster;
mod copy;
mod flags;
mod groups;
mod preview;
mod shares;

use std::cell::Cell;
use std::io::IsTerminal;
use std::time::{Duration, Instant};

use milena_backup::copy_id;
use milena_backup::restore::{DeletedTopic, GroupOffsets, Plan, Search};
use milena_cli::connect;
use milena_cli::output::{self, Stop, err, out};
use milena_client::{Client, ClientConfig, now_millis};
use milena_mirror::replicator::Limits;
use milena_mirror::{Config, Event, Expiry, Pattern, Promoted};
use milena_object_store::Opened;

use crate::shared::restoring::{PROGRESS_INTERVAL, print_progress};
use cluster::{Cluster, Existing};
use copy::TemporaryNode;
use flags::Command;
pub use flags::SPEC;

/// The wait for the last leaders' uploads ends after this long without progress.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(60);
/// A leader writes its note within this time after the deletion, unless it has failed.
const NOTE_DELAY_MS_MAX: i64 = 15_000;

/// Runs the command and returns its exit status.
pub fn main(args: &[String]) -> i32 {
    output::finish(&SPEC, run(args))
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let command = Command::parse(args)?;
    let name = &command.topic;
    let cluster = milena_client::run(Cluster::read(&command))?;
    if let Existing::Returned(source_id) = cluster.existing {
        copy::remove_leftovers(&command.work_dir, source_id);
        out(format_args!(
            "Topic {name} is already returned. Nothing was changed.\n"
        ));
        return Ok(0);
    }
    let remote = Opened::offline(&command.node).map_err(|error| format!("{error}."))?;
    let unreadable = |error| format!("Cannot return {name} from {}: {error}.", remote.location);
    let (deleted, plan, mut offsets) = remote
        .block_on(read_backup(&remote, &command, &cluster))
        .map_err(unreadable)?;
    groups::select(&mut offsets, command.groups.as_ref());
    preview::print(&deleted, &plan, &offsets, &cluster);
    if !plan.findings.losses.is_empty() && !command.accepts_loss {
        return Err("Nothing was changed, because objects are missing. To return the rest, pass --accept-loss.".to_owned().into());
    }
    let replicas = command
        .replication_factor
        .unwrap_or_else(|| preview::replication_factor(&deleted));
    let copy = TemporaryNode::start(&remote, &plan, &command)?;
    let skip_finished =
        async { shares::skip_finished(&mut client(&copy.client), name, &mut offsets).await };
    milena_client::run(skip_finished)
        .map_err(|error| format!("Cannot read the restored {name}: {error}."))?;
    milena_client::run(check(&command, &cluster, &copy, &plan, &offsets, replicas))?;
    if command.is_dry_run {
        out("Nothing was changed.\n");
        return Ok(0);
    }
    confirm(&command)?;
    let promoted = milena_client::run(transfer(&command, &cluster, &copy, &offsets, replicas))
        .map_err(|error| {
            let reason = error.to_string();
            format!(
                "{name} is not returned yet: {}. Run the same command again to continue.",
                reason.trim_end_matches('.')
            )
        })?;
    if promoted.iter().any(|it| it.copied.is_none()) {
        return Err(format!("{name} is returned, but not all of its leaders have confirmed that. Check it with milena doctor.").into());
    }
    out(format_args!(
        "Topic {name} is returned. Start its producers and consumers.\n"
    ));
    Ok(0)
}

async fn read_backup(
    remote: &Opened,
    command: &Command,
    cluster: &Cluster,
) -> Result<(DeletedTopic, Plan, GroupOffsets), milena_backup::Error> {
    let search = Search {
        cluster_id: &cluster.id,
        name: &command.topic,
        current_id: cluster.topic_id,
        id: match cluster.existing {
            Existing::Unfinished(source_id) => Some(source_id),
            _ => command.topic_id,
        },
        as_of: command.as_of,
    };
    let mut deleted = DeletedTopic::find(&remote.storage, &search).await?;
    let pending = if deleted.is_tiered() && command.as_of.is_none() {
        await_uploads(remote, &mut deleted).await?
    } else {
        0
    };
    let mut plan = deleted
        .plan(
            &remote.storage,
            &command.overrides,
            &command.node,
            &print_progress(),
        )
        .await?;
    if pending > 0 {
        plan.findings.losses.push(format!(
            "The last leaders have not uploaded {pending} offsets. They may still be busy with large segments or other \
             topics, so run this command again later. A leader logs a warning if it gives up."
        ));
    }
    let offsets = deleted.group_offsets(&remote.storage, &plan).await?;
    Ok((deleted, plan, offsets))
}

/// Waits while the last leaders upload the rest of a topic that was just deleted. Returns the number of offsets that they
/// have announced and not uploaded.
async fn await_uploads(
    remote: &Opened,
    deleted: &mut DeletedTopic,
) -> Result<i64, milena_backup::Error> {
    let notes_due_ms = deleted.absent_at.map_or(now_millis(), |it| it.0) + NOTE_DELAY_MS_MAX;
    let mut last_pending = None;
    let mut changed_at = Instant::now();
    loop {
        let pending = deleted.pending_uploads(&remote.storage).await?;
        let has_notes = deleted.deletions.len() == deleted.topic.partitions.len();
        if pending == 0 && (has_notes || now_millis() > notes_due_ms)
            || changed_at.elapsed() > UPLOAD_TIMEOUT
        {
            return Ok(pending);
        }
        if last_pending != Some(pending) {
            last_pending = Some(pending);
            changed_at = Instant::now();
            err("Waiting for the last leaders to upload the rest of the topic.\n");
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        deleted.read_ends(&remote.storage).await?;
    }
}

/// Finds what would make the transfer fail or be in vain, before anything is written.
async fn check(
    command: &Command,
    cluster: &Cluster,
    copy: &TemporaryNode,
    plan: &Plan,
    offsets: &GroupOffsets,
    replicas: i16,
) -> Result<(), String> {
    let name = &command.topic;
    let mut target = client(&command.client);
    let configs = cluster
        .future_configs(&mut target, command, plan, replicas)
        .await?;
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
    groups::require_stopped(&mut target, offsets).await
}

fn confirm(command: &Command) -> Result<(), String> {
    if command.is_confirmed {
        return Ok(());
    }
    let mut input = String::new();
    if std::io::stdin().is_terminal() {
        out(format_args!("\nReturn {}? [y/N] ", command.topic));
        std::io::stdin()
            .read_line(&mut input)
            .map_err(|error| error.to_string())?;
    }
    match input.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err("Nothing was changed. To return the topic without a question, pass --yes.".into()),
    }
}

fn client(config: &ClientConfig) -> Client {
    Client::new(config.clone(), connect::seed())
}

async fn transfer(
    command: &Command,
    cluster: &Cluster,
    copy: &TemporaryNode,
    offsets: &GroupOffsets,
    replicas: i16,
) -> Result<Vec<Promoted>, milena_mirror::Error> {
    let mut target = client(&command.client);
    if cluster.existing == Existing::Empty {
        milena_mirror::remove_empty_topic(&mut target, &command.topic, &copy_id(&cluster.id))
            .await?;
    }
    let config = Config {
        source: copy.client.clone(),
        target: command.client.clone(),
        topics: Some(
            Pattern::of_topics(&regex_lite::escape(&command.topic))
                .map_err(milena_mirror::Error::Refused)?,
        ),
        exclude: None,
        groups: Pattern::of_groups("").ok(),
        is_standby: false,
        copies_acls: false,
        reconfigures: false,
        registries: None,
        replication_factor: replicas,
        sync_interval: Duration::from_secs(1),
        limits: Limits::default(),
        seed: connect::seed().next_u64(),
        listener: print_events(),
    };
    let return_groups = async {
        let returned = groups::commit(&mut target, &command.topic, offsets).await;
        returned.map_err(milena_mirror::Error::Refused)
    };
    milena_mirror::promote_after(&config, Box::pin(return_groups)).await
}

fn print_events() -> Box<dyn Fn(Event)> {
    let printed_at = Cell::new(None::<Instant>);
    Box::new(move |event| match event {
        Event::Info(_) => {}
        Event::Warning(message) => err(format_args!(
            "Warning: {}.\n",
            message.trim_end_matches('.')
        )),
        Event::Report(report) => {
            let known = report
                .partitions
                .iter()
                .filter_map(|it| Some((it.lag_records()?, it.source_end? - it.source_start?)));
            let (lag, total) = known.fold((0, 0), |(lag, total), (more_lag, more)| {
                (lag + more_lag, total + more)
            });
            if total > 0
                && printed_at
                    .get()
                    .is_none_or(|at| at.elapsed() >= PROGRESS_INTERVAL)
            {
                printed_at.set(Some(Instant::now()));
                err(format_args!(
                    "Copied {} of {total} offsets, {} MiB.\n",
                    total - lag,
                    report.copied_bytes >> 20
                ));
            }
        }
    })
}
