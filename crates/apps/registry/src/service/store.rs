//! The thread that replays the topic and appends to it, so that loading a large topic does not block the listener.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use milena_base::list_offsets::{EARLIEST, LATEST};
use milena_base::{ErrorCode, Uuid};
use milena_client::Error as KafkaError;
use milena_config::topic_policy::TopicPolicy;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, timeout};

use super::audit;
use super::settings::Settings;
use super::snapshot::Snapshot;
use super::topic::Topic;
use crate::rules::{Error, Options, Record, Result};

pub const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How long a request waits for a cluster that is unavailable.
const RETRY_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the result of the check for other registries is reused.
const CHECK_LIFETIME: Duration = Duration::from_secs(1);
/// After this time, a request that waits for replay asks for the end again, in case the topic was replaced.
const REPLAY_WAIT: Duration = Duration::from_secs(2);
/// After a panic, the topic is replayed again after this time. A stored record may be the cause, so stopping the process
/// would stop every node that runs a registry.
const RESTART_DELAY: Duration = Duration::from_secs(5);
/// How often the mark of the topic is checked between changes.
const PROTECTION_INTERVAL: Duration = Duration::from_secs(5);
const QUEUE_LENGTH: usize = 1024;

type Reply<T> = oneshot::Sender<std::result::Result<T, KafkaError>>;

/// The end of the topic.
#[derive(Clone)]
struct TopicEnd {
    /// The topic's id and next offset, if it exists.
    position: Option<(Uuid, i64)>,
    cluster_id: String,
}

enum Command {
    /// Checks that this registry may write, and creates the topic if necessary. Replies with the obstacle, if any.
    Prepare(Reply<Option<String>>),
    Append(i32, Arc<[Record]>, Reply<()>),
    ReadPolicy(Reply<TopicPolicy>),
}

/// The handle of the thread, which ends when the handle is dropped.
pub struct Store {
    snapshots: watch::Receiver<Arc<Snapshot>>,
    end_requests: mpsc::Sender<Reply<TopicEnd>>,
    commands: mpsc::Sender<Command>,
}

impl Store {
    pub fn start(settings: Settings) -> io::Result<Store> {
        let empty = Snapshot::new(options(&settings, ""), None, 0);
        let (publisher, snapshots) = watch::channel(Arc::new(empty));
        let (end_requests, mut end_queue) = mpsc::channel(QUEUE_LENGTH);
        let (commands, mut command_queue) = mpsc::channel(QUEUE_LENGTH);
        let mut run = move || {
            milena_client::run(async {
                let topic = || Topic::new(settings.client.clone(), &settings.topic);
                let exists = Notify::new();
                tokio::select! {
                    () = follow(topic(), &settings, &publisher, &exists) => {}
                    () = serve_end_requests(topic(), &mut end_queue, &exists) => {}
                    () = keep_protected(topic(), publisher.subscribe()) => {}
                    () = execute(topic(), &settings, &mut command_queue) => {}
                }
            })
        };
        let thread = std::thread::Builder::new().name("schema-store".into());
        thread.spawn(move || {
            while catch_unwind(AssertUnwindSafe(&mut run)).is_err() {
                tracing::error!("the schema registry panicked, and replays its topic again");
                std::thread::sleep(RESTART_DELAY);
            }
        })?;
        Ok(Store {
            snapshots,
            end_requests,
            commands,
        })
    }

    /// The latest snapshot, which can be behind the topic.
    pub fn current(&self) -> Arc<Snapshot> {
        self.snapshots.borrow().clone()
    }

    /// Returns a snapshot with every change that was acknowledged before this call. The caller limits the time.
    pub async fn catch_up(&self) -> Result<Arc<Snapshot>> {
        loop {
            let was_found = self.current().topic.is_some();
            let end: TopicEnd =
                retry(async || call(&self.end_requests, |reply| reply).await).await?;
            let Some((id, offset)) = end.position else {
                if was_found {
                    let reason = "its topic was deleted; restore it, or restart the registry to begin without schemas";
                    return Err(Error::Store(reason.into()));
                }
                let mut options = self.current().state.options.clone();
                options.cluster_id = end.cluster_id;
                return Ok(Arc::new(Snapshot::new(options, None, 0)));
            };
            let mut snapshots = self.snapshots.clone();
            let reached = snapshots.wait_for(|it| it.topic == Some(id) && it.next_offset >= offset);
            if let Ok(snapshot) = timeout(REPLAY_WAIT, reached).await {
                return Ok(snapshot.map_err(|_| failure(stopped()))?.clone());
            }
        }
    }

    /// Creates the topic if necessary. Returns why this registry must not write, if there is a reason.
    pub async fn prepare(&self) -> Result<Option<String>> {
        retry(async || call(&self.commands, Command::Prepare).await).await
    }

    /// The cluster's current protection of topics.
    pub async fn topic_policy(&self) -> Result<TopicPolicy> {
        retry(async || call(&self.commands, Command::ReadPolicy).await).await
    }

    /// Makes one attempt to append a batch.
    pub async fn append(
        &self,
        sequence: i32,
        records: Arc<[Record]>,
    ) -> std::result::Result<(), KafkaError> {
        call(&self.commands, |reply| {
            Command::Append(sequence, records, reply)
        })
        .await
    }
}

fn options(settings: &Settings, cluster_id: &str) -> Options {
    Options {
        default_level: settings.level,
        cluster_id: cluster_id.into(),
        ..Options::default()
    }
}

fn stopped() -> KafkaError {
    KafkaError::Config("the registry is stopping".into())
}

pub fn failure(error: KafkaError) -> Error {
    if error.is_retriable() {
        Error::StoreTimeout(error.to_string())
    } else if matches!(
        error.code(),
        Some(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge)
    ) {
        Error::TooLargeForTopic
    } else {
        Error::Store(error.to_string())
    }
}

async fn call<M, T>(
    queue: &mpsc::Sender<M>,
    message: impl FnOnce(Reply<T>) -> M,
) -> std::result::Result<T, KafkaError> {
    let (reply, response) = oneshot::channel();
    queue.send(message(reply)).await.map_err(|_| stopped())?;
    response.await.map_err(|_| stopped())?
}

async fn retry<T>(attempt: impl AsyncFn() -> std::result::Result<T, KafkaError>) -> Result<T> {
    let deadline = Instant::now() + RETRY_TIMEOUT;
    loop {
        match attempt().await {
            Err(error) if error.is_retriable() && Instant::now() < deadline => {
                sleep(RETRY_PAUSE).await;
            }
            other => return other.map_err(failure),
        }
    }
}

/// Replays the topic continuously. While the topic does not exist, it sends no requests.
async fn follow(
    mut topic: Topic,
    settings: &Settings,
    publisher: &watch::Sender<Arc<Snapshot>>,
    exists: &Notify,
) {
    let mut snapshot = Snapshot::default();
    let mut failures = 0u32;
    // The end of the topic when replay started. The stored schemas are checked once, when replay reaches it.
    let mut audit_offset = None;
    loop {
        match read_more(&mut topic, settings, &mut snapshot, &mut audit_offset).await {
            Ok(true) => {
                failures = 0;
                // No batch shows the current epoch until the first change has been appended.
                let mut published = snapshot.clone();
                published.skip_lost_ids(topic.leader_epoch());
                publisher.send_replace(Arc::new(published));
                if audit_offset
                    .take_if(|end| *end <= snapshot.next_offset)
                    .is_some()
                {
                    audit::start(snapshot.state.clone());
                }
            }
            Ok(false) => exists.notified().await,
            Err(error) => {
                topic.invalidate();
                failures = failures.saturating_add(1);
                // A change of leader causes a few errors, which are not worth a warning.
                if failures % 100 == 10 {
                    tracing::warn!(
                        "the schema registry cannot read {}: {error}",
                        settings.topic
                    );
                }
                if error.code() == Some(ErrorCode::OffsetOutOfRange) {
                    tracing::warn!("{} was truncated and is read again", settings.topic);
                    snapshot.topic = None;
                }
                sleep(RETRY_PAUSE * failures.min(5)).await;
            }
        }
    }
}

/// Returns whether the topic exists.
async fn read_more(
    topic: &mut Topic,
    settings: &Settings,
    snapshot: &mut Snapshot,
    audit_offset: &mut Option<i64>,
) -> std::result::Result<bool, KafkaError> {
    let Some(id) = topic.find().await? else {
        return Ok(false);
    };
    if snapshot.topic != Some(id) {
        let start = topic.offset(EARLIEST).await?;
        *audit_offset = Some(topic.offset(LATEST).await?).filter(|end| *end > start);
        if snapshot.topic.is_some() {
            tracing::warn!("{} was replaced and is read again", settings.topic);
        }
        snapshot.restart(options(settings, &topic.cluster_id), id, start);
        return Ok(true);
    }
    for batch in milena_records::batches(topic.fetch(snapshot.next_offset).await?) {
        let batch = batch.map_err(|error| error.to_string());
        let replayed = batch.and_then(|batch| snapshot.replay(&batch));
        replayed.map_err(|reason| KafkaError::Malformed {
            peer: "the broker".into(),
            description: format!(
                "an unreadable batch at offset {}: {reason}",
                snapshot.next_offset
            ),
        })?;
    }
    Ok(true)
}

/// Marks a topic that a Milena registry has written, and marks it again after a tool has replaced all its configs.
/// Each change checks the mark too, but the topic can also be deleted between two changes.
async fn keep_protected(mut topic: Topic, mut snapshots: watch::Receiver<Arc<Snapshot>>) {
    while snapshots.wait_for(|it| it.writer.is_some()).await.is_ok() {
        topic.invalidate();
        // The replay reports an unavailable topic.
        topic.protect().await.ok();
        sleep(PROTECTION_INTERVAL).await;
    }
}

/// Answers all waiting requests with one ListOffsets request, which is sent after the last of them has arrived.
async fn serve_end_requests(
    mut topic: Topic,
    queue: &mut mpsc::Receiver<Reply<TopicEnd>>,
    exists: &Notify,
) {
    let mut waiting = Vec::new();
    while queue.recv_many(&mut waiting, QUEUE_LENGTH).await > 0 {
        let position = async {
            let Some(id) = topic.find().await? else {
                return Ok(None);
            };
            exists.notify_one();
            Ok::<_, KafkaError>(Some((id, topic.offset(LATEST).await?)))
        };
        let position = position.await;
        // ListOffsets names the topic, so it does not fail if the topic was created again with another id.
        if position.is_err() || topic.is_stale() {
            topic.invalidate();
        }
        let cluster_id = topic.cluster_id.clone();
        let end = position.map(|position| TopicEnd {
            position,
            cluster_id,
        });
        for reply in waiting.drain(..) {
            let _ = reply.send(end.clone());
        }
    }
}

async fn execute(mut topic: Topic, settings: &Settings, queue: &mut mpsc::Receiver<Command>) {
    let mut checked_at: Option<Instant> = None;
    while let Some(command) = queue.recv().await {
        match command {
            Command::Prepare(reply)
                if checked_at.is_some_and(|it| it.elapsed() < CHECK_LIFETIME) =>
            {
                let _ = reply.send(Ok(None));
            }
            Command::Prepare(reply) => {
                topic.invalidate();
                let result = prepare(&mut topic, settings).await;
                checked_at = (result == Ok(None)).then(Instant::now);
                let _ = reply.send(result);
            }
            Command::ReadPolicy(reply) => {
                let _ = reply.send(topic.policy().await);
            }
            Command::Append(_, _, reply) if reply.is_closed() => {}
            Command::Append(sequence, records, reply) => {
                let result = topic.append(sequence, &records).await;
                if result.is_err() {
                    topic.invalidate();
                }
                let _ = reply.send(result);
            }
        }
    }
}

async fn prepare(
    topic: &mut Topic,
    settings: &Settings,
) -> std::result::Result<Option<String>, KafkaError> {
    let obstacle = topic.obstacle(&settings.group).await?;
    if obstacle.is_none() {
        if topic.find().await?.is_none() {
            topic.create(settings.replication_factor).await?;
        }
        topic.protect().await?;
    }
    Ok(obstacle)
}
