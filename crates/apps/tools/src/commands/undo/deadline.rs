//! The end of the deletion delay, after which the cluster deletes what the command reads.

use std::time::Duration;

use milena_cli::output;
use milena_client::configs::{self, BROKER, Detail};
use milena_client::{Client, Target, now_millis};
use milena_config::keys::{REMOTE_STORAGE_BACKUP_INTERVAL_MS, REMOTE_STORAGE_DELETION_DELAY_MS};

use super::contents::Contents;
use super::flags::Command;

const HOUR_MS: i64 = 3_600_000;
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Deadline {
    began_ms: i64,
    delay_ms: i64,
    /// The temporary copy has all records of any other topic, so only a tiered one depends on the bucket.
    limits_copying: bool,
}

impl Deadline {
    pub async fn read(client: &mut Client, command: &Command, contents: &Contents) -> Deadline {
        let deleted = &contents.deleted;
        // What a mistake before the deletion has removed expires sooner.
        let is_exact = command.as_of.is_none() && !deleted.deletions.is_empty();
        let began = deleted.deleted_at().filter(|_| is_exact);
        let mut deadline = Deadline {
            began_ms: began.unwrap_or(deleted.seen_at()).0,
            delay_ms: command.node.deletion_delay_ms(),
            limits_copying: deleted.is_tiered() && contents.bytes > 0,
        };
        deadline.refresh(client).await;
        deadline
    }

    /// The delay is a dynamic config. If no broker reports it, the last value remains.
    pub async fn refresh(&mut self, client: &mut Client) {
        let read = tokio::time::timeout(TIMEOUT, read_delay(client)).await;
        self.delay_ms = read.ok().flatten().unwrap_or(self.delay_ms);
    }

    pub fn at_ms(self) -> i64 {
        self.began_ms.saturating_add(self.delay_ms)
    }

    /// If a copy that takes another `needed_ms` ends too late, this describes that and its remedy.
    pub fn describe_miss(self, command: &Command, needed_ms: i64) -> Option<String> {
        let end_ms = now_millis().saturating_add(needed_ms);
        if !self.limits_copying || end_ms <= self.at_ms() {
            return None;
        }
        let hours = (end_ms - self.began_ms).max(self.delay_ms) / HOUR_MS * 2 + 2;
        Some(format!(
            "the copy would miss its deadline, {} UTC, when the cluster deletes the records from the bucket. Raise the \
             delay:\n  kafka-configs.sh {} --alter --entity-type brokers --entity-default --add-config {}={}",
            output::timestamp(self.at_ms()),
            command.connection_flags,
            REMOTE_STORAGE_DELETION_DELAY_MS.name(),
            hours.saturating_mul(HOUR_MS)
        ))
    }
}

async fn read_delay(client: &mut Client) -> Option<i64> {
    client.metadata("listBrokers", Some(&[])).await.ok()?;
    let keys = [
        REMOTE_STORAGE_DELETION_DELAY_MS.name(),
        REMOTE_STORAGE_BACKUP_INTERVAL_MS.name(),
    ];
    for id in client.node_ids() {
        let request =
            configs::describe_request(BROKER, &[id.to_string().into()], Some(&keys), Detail::Value);
        if let Ok(response) = client.call_once(Target::Node(id), &request).await {
            let configs = &response.results.first()?.configs;
            let value = |key| {
                configs
                    .iter()
                    .find(|it| it.name == key)?
                    .value
                    .as_ref()?
                    .parse()
                    .ok()
            };
            // A broker omits these keys unless they are set.
            let [delay_ms, interval_ms] = keys.map(|key| value(key).unwrap_or(-1));
            return Some(milena_config::deletion_delay_ms(delay_ms, interval_ms));
        }
    }
    None
}
