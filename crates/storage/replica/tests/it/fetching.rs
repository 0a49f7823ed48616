//! Transcripts of a fetcher's plans (`tests/transcripts/fetcher`).
//!
//! Partitions are named by their index, as in `follow 0`.
//!
//! | Notation | Meaning |
//! |---|---|
//! | `next` | Prints the fetcher's next request |
//! | `answered`, `refused CODE`, `lost` | The whole fetch gets a response, an error code, or no response |
//! | `told 0 …` | The leader's response for partition 0. It prints the action that the follower has to take |
//! | `done 0`, `again 0`, `failed 0` | That action has succeeded, has to be retried, or has failed |
//! | `session=9/1` | The id and the epoch of the fetch session |
//! | `0@5` | Partition 0 is fetched from offset 5 |
//! | `(start=0 epoch=2 last=1)` | Its log start offset, its leader epoch, and the epoch of its last batch |
//! | `forget 0` | The partition is removed from the session |
//! | `truncate by 1:6` | The logs diverge: epoch 1 ends at offset 6 in the leader's log |

use std::collections::BTreeMap;
use std::time::Duration;

use milena_base::{Epoch, ErrorCode, Instant, Offset, TopicIdPartition, Uuid};
use milena_replica::Divergence;
use milena_replica::fetcher::{
    ActionOutcome, FetchPosition, Fetcher, FollowerAction, LeaderOffset, LogState, NextRequest,
    OutOfRangeAction, PartitionResult, RequestOutcome,
};
use milena_testkit::Command;

/// All partitions belong to one topic and are named by their number.
pub struct Machine {
    fetcher: Fetcher,
    logs: BTreeMap<i32, LogState>,
    requested: Vec<(TopicIdPartition, Epoch, LeaderOffset)>,
    suspended: Vec<(TopicIdPartition, FetchPosition)>,
    mono: u64,
}

fn id(partition: i32) -> TopicIdPartition {
    TopicIdPartition::new(Uuid([7; 16]), partition)
}

impl Machine {
    pub fn new() -> Machine {
        Machine {
            fetcher: Fetcher::new(Duration::from_millis(1000)),
            logs: BTreeMap::new(),
            requested: Vec::new(),
            suspended: Vec::new(),
            mono: 0,
        }
    }

    pub fn run(&mut self, line: &str) -> String {
        let command = Command::parse(line);
        let now = Instant::from_millis(self.mono);
        match command.name() {
            "log" => self.log(&command),
            "follow" => {
                let epoch = Epoch(command.get("epoch"));
                self.fetcher.follow(id(command.word(0)), epoch);
            }
            "unfollow" => self.fetcher.unfollow(id(command.word(0))),
            "tick" => self.mono += command.millis(&command.word::<String>(0)),
            "under_quota" => return self.fetcher.is_under_quota().to_string(),
            "next" => return self.next(now),
            "deadline" => {
                let at = self.fetcher.deadline();
                return match at {
                    Instant::NEVER => "never".into(),
                    at => format!("{}ms", at.as_millis()),
                };
            }
            "answered" => {
                let session_id = command.get("session");
                self.fetcher
                    .on_fetch_done(RequestOutcome::Responded { session_id }, now);
            }
            "refused" => {
                let code = ErrorCode::from_code(command.word(0)).unwrap();
                self.fetcher
                    .on_fetch_done(RequestOutcome::Rejected(code), now);
            }
            "lost" => self.fetcher.on_fetch_done(RequestOutcome::Lost, now),
            "told" => return self.partition_result(&command, now),
            "done" => self.action_done(
                &command,
                ActionOutcome::Done {
                    lag: command.get("lag"),
                },
                now,
            ),
            "again" => self.action_done(&command, ActionOutcome::Retry, now),
            "failed" => self.action_done(&command, ActionOutcome::Failed, now),
            "offset" => return self.offset(&command, now),
            "offsets_lost" => self.fetcher.on_offsets_done(false, now),
            "shorten" => {
                let until = Instant::from_millis(command.get("until"));
                self.fetcher.shorten_pause(id(command.word(0)), until);
            }
            "empty" => return self.fetcher.is_empty().to_string(),
            "close" => return self.close(),
            "suspended" => return self.suspended(),
            "unsynced" => return self.unsynced(),
            other => panic!("no command {other:?}"),
        }
        String::new()
    }

    fn close(&mut self) -> String {
        match std::mem::replace(self, Machine::new()).fetcher.close() {
            Some(last) => format!("fetch session={}/{}", last.session_id, last.session_epoch),
            None => "nothing".into(),
        }
    }

    /// The partitions that still have to start from remote storage.
    fn suspended(&mut self) -> String {
        self.suspended.extend(self.fetcher.take_suspended());
        self.suspended
            .retain(|(id, at)| self.fetcher.is_suspended(*id, *at));
        let partitions = self.suspended.iter().map(|(id, _)| id.partition);
        format!("{:?}", Vec::from_iter(partitions))
    }

    fn unsynced(&mut self) -> String {
        let new = self.fetcher.take_unsynced();
        let new = Vec::from_iter(new.iter().map(|id| id.partition));
        format!("new={new:?} wait_max={}ms", self.fetcher.sync_wait_ms_max())
    }

    fn log(&mut self, command: &Command) {
        let throttled: Option<bool> = command.find("throttled");
        let log_state = LogState {
            is_sync_pending: command.find("unsynced").unwrap_or(false),
            log_end: Offset(command.get("end")),
            log_start: Offset(command.find("start").unwrap_or(0)),
            stored_start: Offset(command.find("start").unwrap_or(0)),
            last_epoch: command.find("epoch").map(Epoch),
            high_watermark: command.find("high_watermark").map(Offset),
            has_quota: throttled.is_some(),
            throttled: throttled.unwrap_or(false),
        };
        self.logs.insert(command.word(0), log_state);
    }

    fn next(&mut self, now: Instant) -> String {
        let logs = &self.logs;
        match self
            .fetcher
            .next(now, |id| logs.get(&id.partition).copied())
        {
            None => "nothing".into(),
            Some(NextRequest::Fetch(request)) => {
                let partitions = request.partitions.iter().map(|(id, fetch)| {
                    let position = fetch.position;
                    let reported = fetch
                        .high_watermark
                        .map(|it| format!(" high_watermark={it}"));
                    let reported = reported.unwrap_or_default();
                    let epoch = position.last_epoch.map_or(-1, |epoch| epoch.0);
                    let (at, start) = (position.offset, position.log_start);
                    format!(
                        " {}@{at}(start={start} epoch={} last={epoch}{reported})",
                        id.partition, position.leader_epoch
                    )
                });
                let forgotten = request.forgotten.iter();
                let forgotten = forgotten.map(|id| format!(" forget {}", id.partition));
                let rest: String = partitions.chain(forgotten).collect();
                format!(
                    "fetch session={}/{}{rest}",
                    request.session_id, request.session_epoch
                )
            }
            Some(NextRequest::Offsets(requested)) => {
                let text = requested
                    .iter()
                    .map(|(id, _, kind)| format!(" {}:{kind:?}", id.partition));
                let text = format!("offsets{}", text.collect::<String>());
                self.requested = requested;
                text
            }
        }
    }

    fn partition_result(&mut self, command: &Command, now: Instant) -> String {
        let diverges: Option<i32> = command.find("diverges");
        let response = PartitionResult {
            error: ErrorCode::from_code(command.find("error").unwrap_or(0)).unwrap(),
            divergence: diverges.map(|epoch| Divergence {
                epoch: Epoch(epoch),
                end_offset: Offset(command.get("end")),
            }),
        };
        match self
            .fetcher
            .on_partition_result(id(command.word(0)), response, now)
        {
            FollowerAction::Nothing => String::new(),
            FollowerAction::Append {
                leader_epoch,
                fetched_from,
            } => format!("append at {fetched_from} epoch={leader_epoch}"),
            FollowerAction::TruncateToHighWatermark { position } => {
                format!("truncate to high watermark epoch={}", position.leader_epoch)
            }
            FollowerAction::Truncate {
                position,
                divergence,
            } => format!(
                "truncate by {}:{} epoch={}",
                divergence.epoch, divergence.end_offset, position.leader_epoch
            ),
        }
    }

    fn action_done(&mut self, command: &Command, outcome: ActionOutcome, now: Instant) {
        let epoch = Epoch(command.get("epoch"));
        self.fetcher
            .on_action_done(id(command.word(0)), epoch, outcome, now);
    }

    fn offset(&mut self, command: &Command, now: Instant) -> String {
        self.fetcher.on_offsets_done(true, now);
        let partition: i32 = command.word(0);
        let (id, epoch, kind) = *self
            .requested
            .iter()
            .find(|(id, ..)| id.partition == partition)
            .expect("it was asked for");
        let result = match command.find::<i16>("error") {
            Some(code) => Err(ErrorCode::from_code(code).unwrap()),
            None => Ok(Offset(command.get("is"))),
        };
        match self
            .fetcher
            .on_leader_offset(id, (epoch, kind), result, now)
        {
            OutOfRangeAction::Nothing => String::new(),
            OutOfRangeAction::TruncateTo { offset, .. } => format!("truncate to {offset}"),
            OutOfRangeAction::RestartAt { offset, .. } => format!("restart at {offset}"),
        }
    }
}
