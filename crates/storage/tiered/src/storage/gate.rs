//! The gate that every write and deletion passes. It is closed until the store has proved that it is the cluster's.
//!
//! The proof is a marker: the object `milena-store/ID`, whose id the cluster has recorded. The id is part of the key, so
//! a marker is never overwritten. A directory can be unmounted at any time, so each write looks for the marker again.

use std::sync::Mutex;

use milena_base::{Plant, Uuid, planted};
use milena_config::{NodeConfig, keys};

use super::{RemoteStorage, Shared};
use crate::StoreError;
use crate::store::{ObjectInfo, Store, lock};

/// The broker key with the id of the cluster's marker.
pub const MARKER_ID: &str = keys::REMOTE_STORAGE_MARKER_ID.name();
/// The directory of markers, below the key prefix.
pub const MARKER_DIRECTORY: &str = "milena-store/";
const MARKER_BYTES_MAX: u64 = 4096;
/// Only the key matters. The text starts with the version of the format.
const MARKER_TEXT: &str =
    "1\nThis object identifies the remote storage of a Milena cluster. Do not delete it.\n";

/// What the operator permits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Access {
    /// No write or deletion reaches the store.
    ReadOnly,
    /// Objects are written, but none is deleted.
    NoDeletions,
    #[default]
    Full,
}

impl Access {
    pub fn of(config: &NodeConfig) -> Access {
        if config.get(keys::REMOTE_STORAGE_READ_ONLY) {
            Access::ReadOnly
        } else if config.get(keys::REMOTE_STORAGE_DELETION_ENABLE) {
            Access::Full
        } else {
            Access::NoDeletions
        }
    }
}

/// How a process knows that a store is the right one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Identity {
    /// The cluster has not recorded a marker yet.
    #[default]
    Unknown,
    /// The store must have the marker with this id.
    Marker(Uuid),
    /// An operator has named the store in a command.
    Named,
}

#[derive(Debug, Default)]
struct State {
    access: Access,
    identity: Identity,
    /// Whether the marker was found when the store last responded.
    is_found: bool,
    suspension: Option<String>,
}

/// Decides whether this process may write and delete. Reads do not pass it.
#[derive(Debug, Default)]
pub struct Gate(Mutex<State>);

impl Gate {
    /// Applies a broker's configuration.
    pub fn configure(&self, config: &NodeConfig) {
        self.set_access(Access::of(config));
        // No store has a marker for an invalid id, so it is reported like a missing one.
        let id = config
            .get(keys::REMOTE_STORAGE_MARKER_ID)
            .map(|id| id.parse().unwrap_or_default());
        self.set_identity(id.map_or(Identity::Unknown, Identity::Marker));
    }

    pub fn set_access(&self, access: Access) {
        lock(&self.0).access = access;
    }

    pub fn set_identity(&self, identity: Identity) {
        let mut state = lock(&self.0);
        state.is_found &= state.identity == identity;
        state.identity = identity;
    }

    pub fn identity(&self) -> Identity {
        lock(&self.0).identity
    }

    /// Lets an offline command write and delete without a marker, because the operator has named the store.
    pub fn open_for_command(&self) {
        self.set_access(Access::Full);
        self.set_identity(Identity::Named);
    }

    /// Stops all deletions, of segments too, or resumes them with `None`. Remote retention then keeps the log start
    /// offset. `reason` completes "deletions are suspended, because".
    pub fn suspend_deletions(&self, reason: Option<String>) {
        lock(&self.0).suspension = reason;
    }

    /// Why deletions are suspended, if they are.
    pub fn suspension(&self) -> Option<String> {
        lock(&self.0).suspension.clone()
    }

    /// Whether the store is known to be the right one.
    pub fn is_verified(&self) -> bool {
        let state = lock(&self.0);
        state.is_found || state.identity == Identity::Named
    }

    /// Whether writes are expected to pass. A periodic writer waits for this, and does not report it as its own failure.
    pub fn may_write(&self) -> bool {
        self.is_verified() && lock(&self.0).access != Access::ReadOnly
    }

    /// Whether deletions are expected to pass.
    pub fn may_delete(&self) -> bool {
        self.is_verified() && self.deletion_blocker().is_none()
    }

    fn deletion_blocker(&self) -> Option<String> {
        let state = lock(&self.0);
        match (state.access, &state.suspension) {
            (Access::ReadOnly, _) => Some(READ_ONLY.into()),
            (Access::NoDeletions, _) => Some("remote.storage.deletion.enable is false".into()),
            (_, Some(reason)) => Some(format!("deletions are suspended, because {reason}")),
            (Access::Full, None) => None,
        }
    }

    pub(super) fn check_writable(&self) -> Result<(), StoreError> {
        match lock(&self.0).access {
            Access::ReadOnly => Err(StoreError::Refused(READ_ONLY.into())),
            Access::NoDeletions | Access::Full => Ok(()),
        }
    }
}

const READ_ONLY: &str = "the store is opened read-only";

impl Shared {
    fn marker_key(&self, id: Uuid) -> String {
        format!("{}{MARKER_DIRECTORY}{id}", self.settings.key_prefix)
    }

    /// Looks for the marker.
    pub(super) async fn verify(&self) -> Result<(), StoreError> {
        let id = match self.gate.identity() {
            Identity::Named => return Ok(()),
            Identity::Marker(id) => id,
            Identity::Unknown => {
                let reason = "the cluster has not adopted the store yet";
                return Err(StoreError::Refused(reason.into()));
            }
        };
        let result = match self.store.get(&self.marker_key(id), MARKER_BYTES_MAX).await {
            Err(StoreError::NotFound(_)) if planted(Plant::UnverifiedStore) => Ok(()),
            Err(StoreError::NotFound(key)) => Err(StoreError::Refused(format!(
                "the marker {key} is missing, so this is not the cluster's store. Mount its directory or correct its \
                 URL. If the store was replaced on purpose, run milena adopt-store"
            ))),
            result => result.map(drop),
        };
        let mut state = lock(&self.gate.0);
        let is_outage = matches!(result, Err(StoreError::Unavailable(_)));
        if !is_outage && state.identity == Identity::Marker(id) {
            state.is_found = result.is_ok();
        }
        result
    }

    pub(super) async fn permit_write(&self) -> Result<(), StoreError> {
        self.gate.check_writable()?;
        self.verify().await
    }

    pub(super) async fn permit_deletion(&self) -> Result<(), StoreError> {
        self.verify().await?;
        let blocker = self.gate.deletion_blocker();
        blocker.map_or(Ok(()), |reason| Err(StoreError::Refused(reason)))
    }
}

impl RemoteStorage {
    pub fn gate(&self) -> &Gate {
        &self.0.gate
    }

    /// Looks for the cluster's marker, and opens or closes the gate accordingly.
    pub async fn verify(&self) -> Result<(), StoreError> {
        self.0.verify().await
    }

    /// The ids of the store's markers, in ascending order. It has several if several clusters have adopted it at once.
    pub async fn markers(&self) -> Result<Vec<Uuid>, StoreError> {
        let directory = format!("{}{MARKER_DIRECTORY}", self.key_prefix());
        let mut ids = Vec::new();
        let mut add = |object: ObjectInfo| {
            let name = object.key.strip_prefix(&directory);
            ids.extend(name.and_then(|name| name.parse::<Uuid>().ok()));
        };
        self.0.store.list(&directory, &mut add).await?;
        ids.sort();
        Ok(ids)
    }

    /// Returns the id of the store's marker, which is created if there is none. The caller has established that this
    /// is the right store, and records the id.
    pub async fn mark(&self) -> Result<Uuid, StoreError> {
        self.0.gate.check_writable()?;
        if let Some(id) = self.markers().await?.first() {
            return Ok(*id);
        }
        let mut seed = [0; 8];
        self.0.runtime.fill_random(&mut seed);
        let id = Uuid::random(&mut milena_base::Prng::new(u64::from_be_bytes(seed)));
        let key = self.0.marker_key(id);
        self.0.store.put(&key, MARKER_TEXT.into()).await?;
        Ok(id)
    }
}
