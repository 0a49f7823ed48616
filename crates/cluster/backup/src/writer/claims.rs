//! Detects a second writer of this cluster's backups, such as a cluster that was started from a copy of its disks.
//!
//! Such a copy has the same cluster id, node ids and generation of backups, so the two would replace each other's
//! backups. To tell them apart, each broker process keeps a claim in the bucket: an object with a number that grows
//! with every backup. It saves the number on its disk before it writes the claim. A claim of this broker that the disk
//! does not list, or one with a higher number, must therefore come from another copy of the disk.
//!
//! A replaced disk lists no claims, so a claim also has its writer's metadata offset. An earlier process of this broker
//! cannot have seen the offset at which the current one registered.

use std::path::PathBuf;
use std::sync::Arc;

use milena_base::{BrokerId, Plant, Uuid, planted};
use milena_disk::{Disk, read_all, replace};
use milena_metadata::Image;
use milena_tiered::{RemoteStorage, StoreError};

use crate::Error;
use crate::layout::{Layout, list};
use crate::proof::ControlObjectProof;

/// The name of the file. It has the version, and a line with the name and the number of each claim.
pub const CHECKPOINT: &str = "remote-backup-checkpoint";
const HEADER: &str = "0\n";
const FILE_BYTES_MAX: u64 = 16 << 20;
/// This many recent claims are remembered even if the store lacks them, because a write can arrive late.
const RECENT_CLAIMS: usize = 8;

/// Shows that no other history has written to a generation. Only [`Claims::renew`] creates it.
#[derive(Debug)]
pub struct SoleWriter(());

/// A process of a broker, as it is registered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Process {
    broker: BrokerId,
    epoch: i64,
    incarnation: Uuid,
}

impl Process {
    fn of(image: &Image, broker: BrokerId) -> Option<Process> {
        let registered = image.cluster.broker(broker)?;
        Some(Process {
            broker,
            epoch: registered.epoch,
            incarnation: registered.incarnation,
        })
    }

    fn name(self) -> String {
        format!("{}.{}.{}", self.broker, self.epoch, self.incarnation)
    }

    fn parse(name: &str) -> Option<Process> {
        let [broker, epoch, incarnation] = name.split('.').collect::<Vec<_>>()[..] else {
            return None;
        };
        Some(Process {
            broker: broker.parse().ok()?,
            epoch: epoch.parse().ok()?,
            incarnation: incarnation.parse().ok()?,
        })
    }
}

/// The claims of this broker's history.
pub(super) struct Claims {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    node: BrokerId,
    /// Each claim with its latest number, oldest first. It is `None` without a valid file.
    known: Option<Vec<(Process, u64)>>,
    /// The claims of this broker in the last listing, with their numbers.
    listed: Vec<(Process, u64)>,
}

impl Claims {
    pub fn load(disk: Arc<dyn Disk>, path: PathBuf, node: BrokerId) -> Claims {
        let parse = |line: &str| {
            let (name, number) = line.split_once(' ')?;
            Some((Process::parse(name)?, number.parse().ok()?))
        };
        let bytes = read_all(&*disk, &path, FILE_BYTES_MAX).ok().flatten();
        let text = String::from_utf8(bytes.unwrap_or_default()).unwrap_or_default();
        let lines = text.strip_prefix(HEADER).map(str::lines);
        Claims {
            known: lines.and_then(|lines| lines.map(parse).collect()),
            disk,
            path,
            node,
            listed: Vec::new(),
        }
    }

    /// Whether this broker is known to have written backups.
    pub fn exist(&self) -> bool {
        self.known.is_some()
    }

    /// Whether another history has a claim to the generation.
    pub async fn is_contested(
        &mut self,
        storage: &RemoteStorage,
        layout: &Layout,
        image: &Image,
    ) -> Result<bool, Error> {
        if planted(Plant::UnnoticedSecondWriter) || planted(Plant::BackupByClusterId) {
            return Ok(false);
        }

        let dir = layout.writers_dir();
        let mut listed = Vec::new();
        for object in list(storage, &dir).await? {
            let process = object.key.strip_prefix(&dir).and_then(Process::parse);
            let current = process.and_then(|process| Process::of(image, process.broker));
            let Some((process, current)) = process.zip(current) else {
                continue;
            };
            if process.epoch == current.epoch && process != current {
                return Ok(true);
            }
            // This broker's metadata may not have the latest registration of another one yet.
            if process.broker == self.node {
                let (number, offset) = read_claim(storage, &object.key).await?;
                let is_later = process != current && process.epoch.max(offset) >= current.epoch;
                if is_later || self.is_unknown(process, number) {
                    return Ok(true);
                }
                listed.push((process, number));
            }
        }
        self.listed = listed;
        Ok(false)
    }

    fn is_unknown(&self, process: Process, number: u64) -> bool {
        let covers = |(known, latest): &(Process, u64)| *known == process && number <= *latest;
        self.known.as_ref().is_some_and(|it| !it.iter().any(covers))
    }

    /// Renews this process's claim. Returns `None` if the generation is contested.
    pub async fn renew(
        &mut self,
        storage: &RemoteStorage,
        layout: &Layout,
        image: &Image,
    ) -> Result<Option<SoleWriter>, Error> {
        let this_process = Process::of(image, self.node);
        let this_process =
            this_process.ok_or_else(|| Error::local("this broker is not registered"))?;
        if self.is_contested(storage, layout, image).await? {
            return Ok(None);
        }

        let is_first = !self
            .listed
            .iter()
            .any(|(process, _)| *process == this_process);
        let text = format!(
            "{} {}\n",
            self.advance(this_process)?,
            image.provenance.offset
        );
        let key = layout.writers_dir() + &this_process.name();
        ControlObjectProof::of(layout)
            .write(storage, &key, text)
            .await?;

        // Two processes that start together have both found nothing. Now at least one finds the other.
        if is_first && self.is_contested(storage, layout, image).await? {
            return Ok(None);
        }
        Ok(Some(SoleWriter(())))
    }

    /// Saves and returns the next number of a claim. While the disk is full, a saved claim keeps its number.
    fn advance(&mut self, this_process: Process) -> Result<u64, Error> {
        let mut known = self.known.clone().unwrap_or_else(|| self.listed.clone());
        let saved = known
            .iter()
            .find(|(process, _)| *process == this_process)
            .map(|(_, number)| *number);
        let recent = known.split_off(known.len().saturating_sub(RECENT_CLAIMS));
        known.retain(|(process, _)| self.listed.iter().any(|it| it.0 == *process));
        known.extend(recent);
        known.retain(|(process, _)| *process != this_process);
        let number = saved.unwrap_or(0) + 1;
        known.push((this_process, number));
        let line = |(process, number): &(Process, u64)| format!("{} {number}\n", process.name());
        let text = HEADER.to_owned() + &known.iter().map(line).collect::<String>();
        if let Err(error) = replace(&*self.disk, &self.path, text.as_bytes()) {
            let path = self.path.display();
            return saved.ok_or_else(|| Error::Local(format!("cannot write {path}: {error}")));
        }
        self.known = Some(known);
        Ok(number)
    }

    /// The keys of the claims of this broker's earlier processes.
    pub fn earlier_keys(&self, layout: &Layout, image: &Image) -> Vec<String> {
        let this_process = Process::of(image, self.node);
        let earlier = self.listed.iter().filter(|it| Some(it.0) != this_process);
        let key = |(process, _): &(Process, u64)| layout.writers_dir() + &process.name();
        earlier.map(key).collect()
    }
}

/// A claim's number, and the metadata offset of its writer. A damaged claim shows only that its process has existed.
async fn read_claim(storage: &RemoteStorage, key: &str) -> Result<(u64, i64), Error> {
    let bytes = match storage.store().get(key, 100).await {
        Err(StoreError::NotFound(_)) => return Ok((0, 0)),
        read => read?,
    };
    let parse = |text: &str| {
        let (number, offset) = text.strip_suffix('\n')?.split_once(' ')?;
        number.parse().ok().zip(offset.parse().ok())
    };
    Ok(parse(&String::from_utf8_lossy(&bytes)).unwrap_or_default())
}
