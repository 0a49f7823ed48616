//! The free space of the log directories that receive the topic. Other topics share them.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_base::{BrokerId, ErrorCode};
use milena_cli::output::err;
use milena_client::{Client, Error};
use milena_protocol::describe_log_dirs_request::DescribableLogDirTopic;
use milena_protocol::{DescribeLogDirsRequest, DescribeLogDirsResponse, Str};

use super::contents::Contents;
use crate::shared::amounts::bytes;

/// The copy leaves a tenth of each disk free, up to this much.
const MARGIN_BYTES_MAX: u64 = 10 << 30;
const TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
struct Space {
    free: u64,
    margin: u64,
}

pub(super) struct Disks {
    client: Client,
    request: DescribeLogDirsRequest,
    topic_bytes: u64,
    /// The last response of each broker, by path.
    dirs: BTreeMap<BrokerId, Vec<(Str, Space)>>,
    has_warned: bool,
    is_denied: bool,
}

impl Disks {
    pub fn new(client: Client, contents: &Contents) -> Disks {
        let topic = DescribableLogDirTopic {
            topic: contents.deleted.name.clone(),
            partitions: contents.logs().map(|(index, _)| index).collect(),
        };
        Disks {
            client,
            request: DescribeLogDirsRequest {
                topics: Some(vec![topic]),
            },
            topic_bytes: contents.bytes,
            dirs: BTreeMap::new(),
            has_warned: false,
            is_denied: false,
        }
    }

    pub async fn refresh(&mut self) {
        // Each request that is denied would add a line to the audit log.
        if self.is_denied {
            return;
        }
        let Err(error) = self.read().await else {
            return;
        };
        self.is_denied = error.code() == Some(ErrorCode::ClusterAuthorizationFailed);
        if !std::mem::replace(&mut self.has_warned, true) {
            err(format_args!(
                "Warning: the copy may fill a disk, because its free space cannot be read: {error}\n"
            ));
        }
    }

    /// A broker that fails does not hide the others.
    async fn read(&mut self) -> Result<(), Error> {
        self.client.metadata_once(Some(&[]), false).await?;
        let brokers = self.client.node_ids();
        self.dirs.retain(|id, _| brokers.contains(id));
        let mut result = Ok(());
        for (id, sent) in self
            .client
            .send_to_each(&brokers, &self.request, TIMEOUT)
            .await
        {
            let response = async { sent?.with_timeout(TIMEOUT).response().await }.await;
            result = result.and(response.and_then(|it| self.store(id, it)));
        }
        result
    }

    fn store(&mut self, broker: BrokerId, response: DescribeLogDirsResponse) -> Result<(), Error> {
        Error::check(response.error_code, None)?;
        let dirs = response.results.into_iter();
        let used = dirs.filter(|it| !it.topics.is_empty() && it.total_bytes > 0);
        let spaces = used.map(|dir| {
            let space = Space {
                free: dir.usable_bytes.max(0) as u64,
                margin: (dir.total_bytes as u64 / 10).min(MARGIN_BYTES_MAX),
            };
            (dir.log_dir, space)
        });
        self.dirs.insert(broker, spaces.collect());
        Ok(())
    }

    /// The directories that the topic can harm. A small one does not harm even a disk that is almost full.
    fn at_risk(&self) -> impl Iterator<Item = (BrokerId, &Str, Space)> {
        let brokers = self.dirs.iter();
        let dirs =
            brokers.flat_map(|(id, dirs)| dirs.iter().map(|(path, space)| (*id, path, *space)));
        dirs.filter(|(_, _, space)| self.topic_bytes > space.free / 8)
    }

    /// The rate in bytes per second at which no margin is used up before a pause takes effect.
    pub fn safe_rate(&self) -> Option<u64> {
        self.at_risk().map(|(_, _, it)| it.margin / 2 + 1).min()
    }

    /// Describes a directory that has less free space than `percent` of its margin.
    pub fn describe_shortage(&self, percent: u64) -> Option<String> {
        let (broker, path, space) = self
            .at_risk()
            .find(|(_, _, it)| it.free < it.margin * percent / 100)?;
        Some(format!(
            "{path} of broker {broker} has only {} free",
            bytes(space.free)
        ))
    }
}
