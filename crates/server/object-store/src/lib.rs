//! `object-store` implements the ports of `tiered` for S3, GCS, Azure and a directory, and reads their settings from
//! `remote.storage.url` or from the keys of Aiven's plugin. It decides nothing about segments.
//!
//! Credentials never appear in its errors, logs or `Debug` output. Opening a store sends no request.
//!
//! Start at [`Opened`]. [`Settings`] checks a configuration without starting threads.
#![forbid(unsafe_code)]

mod cloud;
mod files;
mod runtime;
mod settings;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Instant as OsInstant, SystemTime, UNIX_EPOCH};

use milena_base::{Instant, Now, Timestamp};
use milena_config::NodeConfig;
use milena_tiered::storage::Access;
use milena_tiered::{RemoteStorage, Store};

pub use files::FileStore;
use runtime::Threads;
use settings::Backend;
pub use settings::Settings;

/// Why remote storage cannot be opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct OpenError(pub String);

/// Remote storage with the threads that run it. Dropping this cancels all tasks without waiting for them.
pub struct Opened {
    pub storage: Arc<RemoteStorage>,
    /// The bucket and prefix as a URL, for messages.
    pub location: String,
    /// Settings that have no effect. The caller reports them.
    pub warnings: Vec<String>,
    threads: Threads,
}

impl Opened {
    /// Each new thread first calls `on_thread_start`.
    pub fn new(
        settings: Settings,
        clock: impl Fn() -> Now + Send + Sync + 'static,
        on_thread_start: fn(),
    ) -> Result<Opened, OpenError> {
        let store = settings.store()?;
        let threads = Threads::start(on_thread_start).map_err(|error| {
            OpenError(format!(
                "cannot start the threads of remote storage: {error}"
            ))
        })?;
        Ok(Opened {
            location: settings.location(),
            storage: Arc::new(RemoteStorage::new(
                store,
                threads.port(Box::new(clock)),
                settings.storage,
            )),
            warnings: settings.warnings,
            threads,
        })
    }

    /// Opens the remote storage of a configuration in a tool, with the process's environment. The tool then calls
    /// [`Opened::block_on`]. It can only read, until it calls [`milena_tiered::storage::Gate::open_for_command`].
    pub fn offline(config: &NodeConfig) -> Result<Opened, OpenError> {
        let start = OsInstant::now();
        let clock = move || {
            let wall = SystemTime::now().duration_since(UNIX_EPOCH);
            Now {
                mono: Instant(start.elapsed().as_nanos() as u64),
                wall: Timestamp(wall.unwrap_or_default().as_millis() as i64),
            }
        };
        let opened = Opened::new(Settings::of(config, &environment())?, clock, || {})?;
        opened.storage.gate().set_access(Access::ReadOnly);
        Ok(opened)
    }

    /// Sets the function that is called if any task of the storage's runtime panics. Only the first call has an effect.
    pub fn on_panic(&self, handler: impl Fn() + Send + Sync + 'static) {
        self.threads.on_panic.get_or_init(|| Box::new(handler));
    }

    /// Runs a future of [`Opened::storage`] on this thread, which must not belong to an async runtime.
    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.threads.block_on(future)
    }
}

impl Settings {
    /// The store alone, without the key prefix. Its futures need a tokio runtime.
    pub fn store(&self) -> Result<Arc<dyn Store>, OpenError> {
        Ok(match &self.backend {
            Backend::Files(root) => Arc::new(FileStore::new(root.clone())),
            Backend::Cloud(settings) => Arc::new(cloud::open(settings)?),
        })
    }
}

/// The process's environment variables that are valid Unicode.
pub fn environment() -> BTreeMap<String, String> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect()
}
