//! The proofs for deleting or overwriting an object of a backup.
//!
//! The store's port deletes or replaces a key only for a [`DeletionProof`] that covers it. Each type here stands for
//! one reason: a newer backup is stored, the object holds no data, or an operator has ordered the removal. Each covers
//! the keys of one generation at most, so a cluster cannot delete the backups of another history with the same cluster
//! id. The pieces of streams are shared, so their callers select those of the generation's history.

use milena_tiered::{DeletionProof, RemoteStorage};

use crate::Error;
use crate::blobs::Stored;
use crate::layout::Layout;
use crate::streams::VERIFIED;
use crate::writer::SoleWriter;

/// A newer backup of the same history is complete.
#[derive(Clone, Debug)]
pub struct Superseded(Layout);

impl Superseded {
    pub fn by(_newer: &Stored, _: &SoleWriter, layout: &Layout) -> Superseded {
        Superseded(layout.clone())
    }

    pub fn layout(&self) -> &Layout {
        &self.0
    }

    pub async fn delete(&self, storage: &RemoteStorage, key: &str) -> Result<(), Error> {
        Ok(storage.store().delete(key, self).await?)
    }
}

impl DeletionProof for Superseded {
    fn covers(&self, key: &str) -> bool {
        key.starts_with(self.0.root()) || key.starts_with(self.0.streams_dir())
    }
}

/// The object is a heartbeat, a claim, the summary or a marker of this writer's generation. These hold no data.
pub struct ControlObjectProof<'a>(&'a Layout);

impl<'a> ControlObjectProof<'a> {
    pub fn of(layout: &'a Layout) -> ControlObjectProof<'a> {
        ControlObjectProof(layout)
    }

    pub async fn write(
        &self,
        storage: &RemoteStorage,
        key: &str,
        text: String,
    ) -> Result<(), Error> {
        Ok(storage.store().replace(key, text.into(), self).await?)
    }
}

impl DeletionProof for ControlObjectProof<'_> {
    fn covers(&self, key: &str) -> bool {
        let layout = self.0;
        let prefixes = [
            layout.heartbeats_dir(),
            layout.writers_dir(),
            layout.summary(),
            layout.streams_marker(),
            layout.announcement(),
        ];
        let is_verification = key.starts_with(layout.streams_dir()) && key.ends_with(VERIFIED);
        is_verification || prefixes.iter().any(|prefix| key.starts_with(prefix))
    }
}

/// An operator has named the generation in a command.
pub struct OperatorRemoval<'a>(&'a Layout);

impl<'a> OperatorRemoval<'a> {
    pub fn removal_of(layout: &'a Layout) -> OperatorRemoval<'a> {
        OperatorRemoval(layout)
    }

    /// The prefixes of all keys of the generation, in the order of their removal.
    pub fn prefixes(&self) -> [String; 4] {
        let layout = self.0;
        // The metadata goes first, so that the rest cannot be mistaken for a backup.
        let metadata = layout.metadata_dir();
        let root = layout.root().to_owned();
        [metadata, root, layout.restores(), layout.announcement()]
    }
}

impl DeletionProof for OperatorRemoval<'_> {
    fn covers(&self, key: &str) -> bool {
        key.starts_with(self.0.streams_dir())
            || self.prefixes().iter().any(|prefix| key.starts_with(prefix))
    }
}
