//! Demoted brokers, which lead only if no other in-sync replica can. They are stored in two cluster-wide configs, because
//! Apache Kafka's nodes accept unknown keys there, but no unknown record.
//!
//! The operator's demotions only move leaderships. The controller's demotion of a sick broker also keeps it out of
//! the ISRs that are large enough without it. The controller and the leaders both apply [`Demotion::excludes`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};
use std::str::FromStr;

use milena_base::{BrokerId, Uuid};

use crate::{ConfigResource, Configs, Partition};

pub use milena_base::demotion_keys::{DEMOTED_BROKERS, DEMOTION_STATE};

/// A reader ignores unknown fields, so only an incompatible change needs a new version.
const FORMAT_VERSION: &str = "1";
/// A demotion leaves at least this many in-sync replicas, even with `min.insync.replicas=1`.
const ISR_SIZE_MIN: usize = 2;

/// Why a broker is considered sick.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    FullDisk,
    SlowDisk,
    Unresponsive,
    CutOff,
    PacketLoss,
    SlowFollower,
}

impl Cause {
    const ALL: [Cause; 6] = [
        Cause::FullDisk,
        Cause::SlowDisk,
        Cause::Unresponsive,
        Cause::CutOff,
        Cause::PacketLoss,
        Cause::SlowFollower,
    ];

    /// Whether the broker works as a leader, and only fails as a follower.
    pub fn affects_only_followers(self) -> bool {
        matches!(self, Cause::CutOff | Cause::SlowFollower)
    }

    /// Its name in the stored state and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Cause::FullDisk => "full-disk",
            Cause::SlowDisk => "slow-disk",
            Cause::Unresponsive => "unresponsive",
            Cause::CutOff => "cut-off",
            Cause::PacketLoss => "packet-loss",
            Cause::SlowFollower => "slow-follower",
        }
    }
}

/// The controller's finding that a broker is sick.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Demotion {
    pub broker: BrokerId,
    /// The registration that was found sick.
    pub broker_epoch: i64,
    /// False if the finding is only reported.
    pub is_enforced: bool,
    /// Whether it is only reported because the symptoms have moved here from a demoted broker, as those of load do.
    pub follows_load: bool,
    pub cause: Cause,
    /// The peers whose reports are the evidence. Empty if the broker reported itself.
    pub witnesses: Vec<BrokerId>,
    /// The affected log directories. Empty if the whole broker is affected.
    pub directories: Vec<Uuid>,
    /// The number of its recent demotions, including this one.
    pub count: u32,
    /// Brokers that are about to stop, and therefore do not count as in-sync replicas.
    pub stopping: Vec<BrokerId>,
}

impl Demotion {
    /// Whether the broker's replica of this partition is demoted.
    pub fn applies_to(&self, partition: &Partition) -> bool {
        let is_affected = |id| self.directories.is_empty() || self.directories.contains(&id);
        self.is_enforced && partition.directory(self.broker).is_some_and(is_affected)
    }

    /// Whether the broker stays out of this partition's ISR, which has the members `isr`.
    pub fn excludes(&self, partition: &Partition, isr: &[BrokerId], min_isr: usize) -> bool {
        let remains = |id: &&BrokerId| **id != self.broker && !self.stopping.contains(id);
        self.applies_to(partition)
            && isr.iter().filter(remains).count() >= min_isr.max(ISR_SIZE_MIN)
    }

    /// The evidence, as a clause about the broker.
    pub fn evidence(&self) -> String {
        let peers = format!("brokers {}", join(&self.witnesses, ", "));
        let disk = match &self.directories[..] {
            [] => "its disk".to_owned(),
            ids => format!("its log directory {}", join(ids, ", ")),
        };
        let symptom = match self.cause {
            Cause::FullDisk => format!("{disk} is full"),
            Cause::SlowDisk => format!("{disk} stalls writes"),
            Cause::Unresponsive => format!("it does not respond to {peers} in time"),
            Cause::CutOff => format!("it receives no timely responses from {peers}"),
            Cause::PacketLoss => format!("its connections to {peers} appear to lose packets"),
            Cause::SlowFollower => format!("its replication with {peers} stalls"),
        };
        if self.follows_load {
            return format!(
                "{symptom}; this may be load, because it followed the demotion of another broker"
            );
        }
        symptom
    }

    /// Returns `None` for a text that is malformed or has another version.
    pub fn parse(text: &str) -> Option<Demotion> {
        let fields: BTreeMap<&str, &str> = text
            .split(';')
            .filter_map(|it| it.split_once('='))
            .collect();
        let field = |name: &str| fields.get(name).copied();
        field("version").filter(|version| *version == FORMAT_VERSION)?;
        let cause = field("cause")?;
        Some(Demotion {
            broker: field("broker")?.parse().ok()?,
            broker_epoch: field("epoch")?.parse().ok()?,
            is_enforced: field("enforced")?.parse().ok()?,
            follows_load: field("load") == Some("true"),
            cause: Cause::ALL.into_iter().find(|it| it.name() == cause)?,
            witnesses: parse_list(field("witnesses")?)?,
            directories: parse_list(field("directories")?)?,
            count: field("count")?.parse().ok()?,
            stopping: parse_list(field("stopping")?)?,
        })
    }
}

/// The value of [`DEMOTION_STATE`].
impl Display for Demotion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "version={FORMAT_VERSION};broker={};epoch={};enforced={};cause={};witnesses={};directories={};count={};\
             stopping={}",
            self.broker,
            self.broker_epoch,
            self.is_enforced,
            self.cause.name(),
            join(&self.witnesses, ":"),
            join(&self.directories, ":"),
            self.count,
            join(&self.stopping, ":"),
        )?;
        if self.follows_load {
            f.write_str(";load=true")?;
        }
        Ok(())
    }
}

fn join(items: &[impl Display], separator: &str) -> String {
    let items: Vec<String> = items.iter().map(ToString::to_string).collect();
    items.join(separator)
}

fn parse_list<T: FromStr>(text: &str) -> Option<Vec<T>> {
    let items = text.split(':').filter(|item| !item.is_empty());
    items.map(|item| item.parse().ok()).collect()
}

/// All demotions of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Demotions {
    pub manual: BTreeSet<BrokerId>,
    pub automatic: Option<Demotion>,
}

impl Demotions {
    /// Ignores invalid values, which Apache Kafka's controllers accept.
    pub fn read(configs: &Configs) -> Demotions {
        let value = |key| configs.value(&ConfigResource::default_broker(), key);
        let ids = value(DEMOTED_BROKERS).into_iter();
        let ids = ids.flat_map(|list| list.as_str().split(','));
        Demotions {
            manual: ids.filter_map(|id| id.trim().parse().ok()).collect(),
            automatic: value(DEMOTION_STATE).and_then(|text| Demotion::parse(text.as_str())),
        }
    }

    /// The controller's demotion, unless it is only reported.
    pub fn enforced(&self) -> Option<&Demotion> {
        self.automatic.as_ref().filter(|it| it.is_enforced)
    }

    /// The brokers whose leaderships move to others.
    pub fn brokers(&self) -> impl Iterator<Item = BrokerId> + '_ {
        let sick = self.enforced().map(|it| it.broker);
        let sick = sick.filter(|id| !self.manual.contains(id));
        self.manual.iter().copied().chain(sick)
    }
}
