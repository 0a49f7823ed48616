//! A simulated object store for one input.

use std::sync::Arc;

use bytes::Bytes;
use milena_base::Now;
use milena_tiered::store::{SimRuntime, SimStore};
use milena_tiered::{RemoteStorage, StorageSettings};

use crate::batches::NOW;

pub struct Bucket {
    pub runtime: Arc<SimRuntime>,
    pub store: SimStore,
    pub storage: RemoteStorage,
}

impl Bucket {
    pub fn empty() -> Bucket {
        let runtime = SimRuntime::new(1, Now::from_millis(0, NOW.0));
        let store = SimStore::new(1, runtime.clone());
        let storage = RemoteStorage::new(
            Arc::new(store.clone()),
            runtime.clone(),
            StorageSettings::default(),
        );
        storage.gate().open_for_command();
        Bucket {
            runtime,
            store,
            storage,
        }
    }

    pub fn put(&self, key: &str, bytes: &[u8]) {
        self.store
            .set_object(key, Some(Bytes::copy_from_slice(bytes)));
    }

    /// Stores the bytes compressed and with checksums, as the backup writer does.
    pub fn put_blob(&self, key: &str, bytes: &[u8]) {
        let written = self.runtime.run(async {
            let mut blob = self.storage.write_blob(key).await?;
            blob.write(bytes).await?;
            blob.finish().await
        });
        written.expect("the store works");
    }
}

impl Drop for Bucket {
    /// Unfinished tasks refer to the runtime, and would keep it alive.
    fn drop(&mut self) {
        self.runtime.clear();
    }
}
