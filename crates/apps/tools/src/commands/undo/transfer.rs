//! Mirrors the topic from the temporary copy into the cluster, and promotes it. A mirror can be stopped at any moment,
//! so the transfer pauses by dropping it.

use std::cell::Cell;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::{Duration, Instant};

use milena_backup::copy_id;
use milena_cli::connect;
use milena_cli::output::err;
use milena_client::{ClientConfig, now_millis};
use milena_config::{MirrorSource, PartitionSet};
use milena_mirror::replicator::Limits;
use milena_mirror::{Config, EmptyTopic, Error, Event, Pattern, Promoted, Report};
use tokio::time::sleep;

use super::cluster::{Cluster, Existing};
use super::contents::Contents;
use super::deadline::Deadline;
use super::disks::Disks;
use super::flags::Command;
use super::{client, comparison, groups, repetition};
use crate::shared::restoring::PROGRESS_INTERVAL;

const DISK_INTERVAL: Duration = Duration::from_millis(250);
const DEADLINE_INTERVAL: Duration = Duration::from_secs(5);
/// A throttled copy advances in steps, so a shorter time without progress does not show its rate.
const STALL_TIME: Duration = Duration::from_mins(1);
/// The copy pauses at the first share of a disk's margin, and continues at the second.
const PAUSE_PERCENT: u64 = 100;
const RESUME_PERCENT: u64 = 125;

pub(super) struct Transfer<'a> {
    pub command: &'a Command,
    pub cluster: &'a Cluster,
    pub contents: &'a Contents,
    pub copy: &'a ClientConfig,
    /// The offsets that remain to be copied, once the mirror has reported all partitions.
    pub lag: Rc<Cell<Option<i64>>>,
}

impl Transfer<'_> {
    pub async fn run(&self, deadline: Deadline) -> Result<Vec<Promoted>, Error> {
        if matches!(self.cluster.existing, Existing::Unfinished(_)) {
            // This precedes any pause, because a lower local retention can be what ends it.
            let config = self.mirror_config(None)?;
            milena_mirror::update_configs(&config, &self.command.topic).await?;
        } else {
            let mut target = client(&self.command.client);
            self.empty_topic().establish(&mut target).await?;
        }
        tokio::select! {
            result = self.copy_with_pauses() => result,
            never = self.watch_deadline(deadline) => match never {},
        }
    }

    fn empty_topic(&self) -> EmptyTopic {
        let trimmed = self.contents.logs().filter(|(_, log)| log.start.0 > 0);
        EmptyTopic {
            source: MirrorSource {
                cluster_id: copy_id(&self.cluster.id),
                topic: self.command.topic.to_string(),
                topic_id: self.contents.deleted.id,
                trimmed_partitions: Some(PartitionSet::new(
                    trimmed.map(|(index, _)| index as usize),
                )),
            },
            partitions: self.contents.logs().count() as i32,
            replicas: self.contents.replicas,
        }
    }

    async fn copy_with_pauses(&self) -> Result<Vec<Promoted>, Error> {
        let mut disks = Disks::new(client(&self.command.client), self.contents);
        disks.refresh().await;
        loop {
            pause_while_short(&mut disks).await;
            let safe_rate = disks.safe_rate();
            let config =
                self.mirror_config(safe_rate.into_iter().chain(self.command.throttle).min())?;
            let last_step = Box::pin(async { self.complete().await.map_err(Error::Refused) });
            tokio::select! {
                result = milena_mirror::promote_after(&config, last_step) => return result,
                () = self.watch_disks(&mut disks, safe_rate) => {}
            }
        }
    }

    /// Returns when the copy has to pause, or to continue at a lower rate.
    async fn watch_disks(&self, disks: &mut Disks, rate: Option<u64>) {
        loop {
            sleep(DISK_INTERVAL).await;
            disks.refresh().await;
            let is_too_fast = disks
                .safe_rate()
                .is_some_and(|it| it < rate.unwrap_or(u64::MAX) / 2);
            let is_short = disks.describe_shortage(PAUSE_PERCENT).is_some();
            if (is_too_fast || is_short) && self.lag.get() != Some(0) {
                return;
            }
        }
    }

    /// Warns once for each deadline that the copy would miss at its rate so far, including the pauses.
    async fn watch_deadline(&self, mut deadline: Deadline) -> Infallible {
        let mut target = client(&self.command.client);
        let mut first = None;
        let mut warned_of = None;
        loop {
            sleep(DEADLINE_INTERVAL).await;
            deadline.refresh(&mut target).await;
            let lag = self
                .lag
                .get()
                .unwrap_or_else(|| self.contents.deleted.offset_count());
            let (first_lag, began) = *first.get_or_insert((lag, Instant::now()));
            let remaining_ms = deadline.at_ms() - now_millis();
            let needed_ms = estimate_ms(began.elapsed(), first_lag - lag, lag, remaining_ms);
            if let Some(miss) = deadline
                .describe_miss(self.command, needed_ms)
                .filter(|_| lag > 0)
                && warned_of.replace(deadline) != Some(deadline)
            {
                err(format_args!("Warning: at this rate, {miss}\n"));
            }
        }
    }

    /// Runs while the topic still rejects producers.
    async fn complete(&self) -> Result<(), String> {
        self.lag.set(Some(0));
        let mut target = client(&self.command.client);
        groups::commit(&mut target, &self.command.topic, &self.contents.offsets).await?;
        comparison::require_equal(&mut target, &mut client(self.copy), self.contents).await
    }

    fn mirror_config(&self, bytes_per_second_max: Option<u64>) -> Result<Config, Error> {
        let topics = Pattern::of_topics(&regex_lite::escape(&self.command.topic));
        Ok(Config {
            source: self.copy.clone(),
            target: self.command.client.clone(),
            topics: Some(topics.map_err(Error::Refused)?),
            exclude: None,
            groups: Pattern::of_groups("").ok(),
            is_standby: false,
            copies_acls: false,
            reconfigures: false,
            registries: None,
            replication_factor: Some(self.contents.replicas),
            sync_interval: Duration::from_secs(1),
            undo: Some(repetition::describe(self.command, self.contents)),
            limits: Limits {
                bytes_per_second_max,
                ..Limits::default()
            },
            seed: connect::seed().next_u64(),
            listener: listen(self.lag.clone()),
        })
    }
}

/// The time for `lag` more offsets. A stalled copy has no rate, so it is assumed to need just over `remaining_ms`.
fn estimate_ms(elapsed: Duration, copied: i64, lag: i64, remaining_ms: i64) -> i64 {
    if copied > 0 {
        (elapsed.as_millis() as f64 * lag as f64 / copied as f64) as i64
    } else if elapsed < STALL_TIME {
        0
    } else {
        remaining_ms.max(0) + 1
    }
}

async fn pause_while_short(disks: &mut Disks) {
    let Some(shortage) = disks.describe_shortage(PAUSE_PERCENT) else {
        return;
    };
    err(format_args!(
        "Paused, because {shortage}. The copy continues when there is more space. A tiered topic needs less if you \
         repeat the command with --config local.retention.bytes=BYTES.\n"
    ));
    while disks.describe_shortage(RESUME_PERCENT).is_some() {
        sleep(DISK_INTERVAL).await;
        disks.refresh().await;
    }
    err("Continuing.\n");
}

/// The offsets that remain and all offsets, if they are known for every partition.
fn count_offsets(report: &Report) -> Option<(i64, i64)> {
    let mut lag = 0;
    let mut total = 0;
    for partition in &report.partitions {
        lag += partition.lag_records()?;
        total += partition.source_end? - partition.source_start?;
    }
    (total > 0).then_some((lag, total))
}

fn listen(last_lag: Rc<Cell<Option<i64>>>) -> Box<dyn Fn(Event)> {
    let printed_at = Cell::new(None::<Instant>);
    Box::new(move |event| match event {
        Event::Info(_) => {}
        Event::Warning(message) => err(format_args!(
            "Warning: {}.\n",
            message.trim_end_matches('.')
        )),
        Event::Report(report) => {
            let Some((lag, total)) = count_offsets(&report) else {
                return;
            };
            last_lag.set(Some(lag));
            if printed_at
                .get()
                .is_none_or(|at| at.elapsed() >= PROGRESS_INTERVAL)
            {
                printed_at.set(Some(Instant::now()));
                err(format_args!("Copied {} of {total} offsets.\n", total - lag));
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_low_rate_or_a_long_stall_misses_the_deadline() {
        let estimate =
            |seconds, copied| estimate_ms(Duration::from_secs(seconds), copied, 1000, 90_000);
        assert_eq!(estimate(5, 100), 50_000);
        assert_eq!(estimate(5, 10), 500_000);
        assert_eq!(estimate(5, 0), 0);
        assert_eq!(estimate(60, 0), 90_001);
    }
}
