//! Generations. A cluster id can be reused by a new quorum, a restore or a recovery, so it does not identify a history.
//! A generation does, and each one has its own backups.

use std::fmt;

use milena_base::Timestamp;

use crate::{ConfigResource, Image};

/// The cluster-wide dynamic config that holds the generation.
pub const GENERATION: &str = "remote.storage.backup.generation";
const NO_PARENT: &str = "none";

/// Why a generation began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The metadata had no generation.
    Founded,
    /// The cluster had written backups of format version 1.
    Upgraded,
    Restored,
    Recovered,
    /// Another cluster had written to the parent generation.
    SecondWriter,
    /// A log had lost records that the parent generation has.
    Truncated,
}

impl Origin {
    pub const ALL: [Origin; 6] = [
        Origin::Founded,
        Origin::Upgraded,
        Origin::Restored,
        Origin::Recovered,
        Origin::SecondWriter,
        Origin::Truncated,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Origin::Founded => "founded",
            Origin::Upgraded => "upgraded",
            Origin::Restored => "restored",
            Origin::Recovered => "recovered",
            Origin::SecondWriter => "second-writer",
            Origin::Truncated => "truncated",
        }
    }
}

/// As text, `ID.ORIGIN.PARENT.TIME`. The ids are alphanumeric, because they are part of object keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Generation {
    pub id: String,
    pub origin: Origin,
    /// The id of the generation that this one continues.
    pub parent: Option<String>,
    pub started: Timestamp,
}

impl Generation {
    pub fn new(random: u64, origin: Origin, parent: Option<&str>, now: Timestamp) -> Generation {
        Generation {
            id: format!("{random:016x}"),
            origin,
            parent: parent.map(str::to_owned),
            started: now,
        }
    }

    /// The generation that the metadata records.
    pub fn from_image(image: &Image) -> Option<Generation> {
        let cluster = ConfigResource::default_broker();
        Generation::parse(image.configs.value(&cluster, GENERATION)?)
    }

    /// Splits the text into the id, the origin, the parent's id and the time. Only the length of the id is checked.
    pub fn fields(text: &str) -> Option<[&str; 4]> {
        let fields: [&str; 4] = Vec::from_iter(text.split('.')).try_into().ok()?;
        (fields[0].len() == 16).then_some(fields)
    }

    pub fn parse(text: &str) -> Option<Generation> {
        let [id, origin, parent, started] = Generation::fields(text)?;
        let is_id = id.bytes().all(|byte| byte.is_ascii_hexdigit());
        let is_parent = parent.bytes().all(|byte| byte.is_ascii_alphanumeric());
        (is_id && is_parent).then_some(Generation {
            id: id.to_owned(),
            origin: Origin::ALL.into_iter().find(|it| it.name() == origin)?,
            parent: (parent != NO_PARENT).then(|| parent.to_owned()),
            started: Timestamp(started.parse().ok()?),
        })
    }

    pub fn is_child_of(&self, id: &str) -> bool {
        self.parent.as_deref() == Some(id)
    }
}

impl fmt::Display for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let origin = self.origin.name();
        let parent = self.parent.as_deref();
        let parent = parent.unwrap_or(NO_PARENT);
        write!(f, "{}.{origin}.{parent}.{}", self.id, self.started.0)
    }
}
