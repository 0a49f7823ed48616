//! A store in a directory, usually of a shared file system. An object is written under a temporary name, flushed, and
//! then renamed, so it is either complete or absent after a crash.

use std::fs::{OpenOptions, Permissions};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use milena_disk::{Disk, File, OpenMode, OsDisk};
use milena_tiered::store::{
    ObjectInfo, Selection, Store, StoreError, StoreResult, Upload, is_backup_key,
};
use tokio::task::{JoinError, JoinHandle};

use crate::runtime::random;

/// The directory of incomplete objects.
const STAGING: &str = ".uploads";
const TIMEOUT: Duration = Duration::from_mins(2);
/// An incomplete object that nothing was written to for this long has lost its process.
const STAGED_IDLE_MAX: Duration = Duration::from_hours(24);
const STAGED_SWEEP_INTERVAL: Duration = Duration::from_hours(1);
/// Flushing a whole segment at once would stall the flushes of logs on the same device.
const FLUSH_BYTES: u64 = 16 << 20;
/// How often a rename is tried if its directory is removed concurrently.
const RENAMES_MAX: usize = 10;

/// Objects as files below a root. The first write creates the root if its parent exists.
#[derive(Clone, Debug)]
pub struct FileStore(Arc<Root>);

#[derive(Debug)]
struct Root {
    path: PathBuf,
    /// Once set, a missing root is an outage, such as an unmounted volume, and not an empty store.
    has_existed: AtomicBool,
    swept_at: Mutex<Option<Instant>>,
}

impl Root {
    /// Returns whether the root exists. Only a root that is yet to be created may be missing.
    fn check(&self) -> io::Result<bool> {
        if self.path.is_dir() {
            self.has_existed.store(true, Ordering::Relaxed);
            return Ok(true);
        }
        let is_new = !self.has_existed.load(Ordering::Relaxed) && !self.path.exists();
        if is_new && self.path.parent().is_some_and(Path::is_dir) {
            return Ok(false);
        }
        Err(io::Error::new(
            ErrorKind::NotADirectory,
            "the directory does not exist",
        ))
    }

    /// Turns a missing file into `None`, unless the root is missing too.
    fn if_found<T>(&self, result: io::Result<T>) -> io::Result<Option<T>> {
        match result {
            Ok(value) => {
                self.has_existed.store(true, Ordering::Relaxed);
                Ok(Some(value))
            }
            Err(error) if error.kind() == ErrorKind::NotFound => self.check().map(|_| None),
            Err(error) => Err(error),
        }
    }

    fn create_directories(&self, directory: &Path) -> io::Result<()> {
        let is_missing = |it: &&Path| it.starts_with(&self.path) && !it.is_dir();
        let missing = Vec::from_iter(directory.ancestors().take_while(is_missing));
        for path in missing.into_iter().rev() {
            match std::fs::create_dir(path) {
                // Some shared file systems have no owners.
                Ok(()) => drop(self.hand_over(path)),
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Gives what the superuser has just created to the owner and the group of the store, so that a command which is run
    /// with `sudo` does not lock the brokers out. A new store goes to the owner of its parent.
    fn hand_over(&self, path: &Path) -> io::Result<()> {
        const STICKY: u32 = 0o1000;
        let created = std::fs::symlink_metadata(path)?;
        if created.uid() != 0 {
            return Ok(());
        }
        let file = std::fs::File::open(path)?;
        // The store's owner could have replaced it with a link.
        if file.metadata().map(|it| (it.dev(), it.ino()))? != (created.dev(), created.ino()) {
            return Ok(());
        }

        let parent_of_store = self.path.parent().filter(|_| path == self.path);
        let model = std::fs::metadata(parent_of_store.unwrap_or(&self.path))?;
        fchown(&file, Some(model.uid()), Some(model.gid()))?;
        // The brokers may have their access through the group, which the superuser's umask can exclude.
        if model.mode() & STICKY != 0 || model.mode() & 0o020 == 0 {
            Ok(())
        } else if created.is_dir() {
            file.set_permissions(model.permissions())
        } else {
            file.set_permissions(Permissions::from_mode(created.mode() | 0o040))
        }
    }

    fn commit_staged(&self, staged: &Path, path: &Path) -> io::Result<()> {
        let directory = path.parent().unwrap_or(&self.path);
        self.check()?;
        for attempt in 1..=RENAMES_MAX {
            match self
                .create_directories(directory)
                .and_then(|()| OsDisk.rename(staged, path))
            {
                Err(error) if error.kind() == ErrorKind::NotFound && attempt < RENAMES_MAX => {}
                result => {
                    result?;
                    break;
                }
            }
        }
        let mut directories = directory
            .ancestors()
            .take_while(|it| it.starts_with(&self.path));
        directories.try_for_each(|directory| OsDisk.sync_dir(directory))
    }

    /// Removes a file and the directories that this leaves empty.
    fn remove(&self, path: &Path) -> io::Result<()> {
        if self.if_found(std::fs::remove_file(path))?.is_none() {
            return Ok(());
        }
        let mut directories = path.ancestors().skip(1);
        let first_nonempty =
            directories.find(|it| *it == self.path || std::fs::remove_dir(it).is_err());
        self.if_found(OsDisk.sync_dir(first_nonempty.unwrap_or(&self.path)))
            .map(drop)
    }

    /// Gives a file the protection of the metadata log: only the owner and the group of the store's root may open it.
    fn protect(&self, file: &std::fs::File) -> io::Result<()> {
        let root = std::fs::metadata(&self.path)?;
        if fchown(file, Some(root.uid()), Some(root.gid())).is_err() {
            // Only root can change a file's owner, but this user may be a member of the group.
            let _ = fchown(file, None, Some(root.gid()));
        }
        file.set_permissions(Permissions::from_mode(0o660))
    }

    fn protect_existing(&self, key: &str) -> io::Result<()> {
        let path = self.path.join(key);
        let metadata = self.if_found(std::fs::symlink_metadata(&path))?;
        if !metadata.is_some_and(|it| it.is_file() && it.mode() & 0o007 != 0) {
            return Ok(());
        }
        let file = self.if_found(std::fs::File::open(path))?;
        file.map_or(Ok(()), |file| self.protect(&file))
    }

    fn create_staged(&self, path: &Path, is_secret: bool) -> io::Result<Arc<dyn File>> {
        if !is_secret {
            let file = OsDisk.open(path, OpenMode::CreateNew)?;
            let _ = self.hand_over(path);
            return Ok(file);
        }
        let file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path)?;
        // Some shared file systems have no modes. The mount's options decide there.
        let _ = self.protect(&file);
        OsDisk.open(path, OpenMode::Create)
    }

    /// Removes the incomplete objects of killed processes, which can have records that must be erased. Their age is
    /// measured against a file that was just created, because a shared file system has its own clock.
    fn remove_stale_uploads(&self, new: &Path) -> io::Result<()> {
        {
            let mut swept_at = self.swept_at.lock().expect("no panic while held");
            if swept_at.is_some_and(|it| it.elapsed() < STAGED_SWEEP_INTERVAL) {
                return Ok(());
            }
            *swept_at = Some(Instant::now());
        }
        let now = std::fs::metadata(new)?.modified()?;
        let is_stale = |time| {
            now.duration_since(time)
                .is_ok_and(|idle| idle > STAGED_IDLE_MAX)
        };
        for (name, _) in self.entries(STAGING, "")? {
            let path = self.path.join(STAGING).join(name);
            let modified = std::fs::symlink_metadata(&path).and_then(|it| it.modified());
            if modified.is_ok_and(is_stale) {
                // Another broker may be removing it too.
                drop(std::fs::remove_file(path));
            }
        }
        Ok(())
    }

    /// The names in a directory that start with `prefix`, each with its size if it is a file.
    fn entries(&self, directory: &str, prefix: &str) -> io::Result<Vec<(String, Option<u64>)>> {
        let mut found = Vec::new();
        let entries = self.if_found(std::fs::read_dir(self.path.join(directory)))?;
        for entry in entries.into_iter().flatten() {
            let entry = entry?;
            if let Ok(name) = entry.file_name().into_string()
                && name.starts_with(prefix)
                && let Some(metadata) = self.if_found(entry.metadata())?
            {
                found.push((name, (!metadata.is_dir()).then_some(metadata.len())));
            }
        }
        Ok(found)
    }
}

impl FileStore {
    pub fn new(root: PathBuf) -> FileStore {
        FileStore(Arc::new(Root {
            path: root,
            has_existed: AtomicBool::new(false),
            swept_at: Mutex::default(),
        }))
    }

    fn path(&self, key: &str) -> Result<PathBuf, StoreError> {
        let is_name =
            |part: &str| !["", ".", "..", STAGING].contains(&part) && !part.contains('\0');
        if !key.split('/').all(is_name) {
            let key = key.escape_debug();
            return Err(StoreError::Refused(format!(
                "the key {key} is not a path inside the store"
            )));
        }
        Ok(self.0.path.join(key))
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Root) -> io::Result<T> + Send + 'static,
    ) -> Result<T, StoreError> {
        let root = self.0.clone();
        let task = milena_http_client::run_on_thread(move || work(&root));
        let error = match tokio::time::timeout(TIMEOUT, task).await {
            Ok(Ok(Ok(value))) => return Ok(value),
            Ok(Ok(Err(error))) => error,
            Ok(Err(_)) => ErrorKind::Interrupted.into(),
            Err(_) => ErrorKind::TimedOut.into(),
        };
        let text = format!("{}: {error}", self.0.path.display());
        Err(match error.kind() {
            ErrorKind::PermissionDenied
            | ErrorKind::ReadOnlyFilesystem
            | ErrorKind::NotADirectory => StoreError::Refused(text),
            _ => StoreError::Unavailable(text),
        })
    }

    async fn open(&self, key: &str) -> Result<(Arc<dyn File>, u64), StoreError> {
        let path = self.path(key)?;
        let opened = self.run(move |root| {
            let file = root.if_found(OsDisk.open(&path, OpenMode::Read))?;
            file.map(|file| file.len().map(|size| (file, size)))
                .transpose()
        });
        opened
            .await?
            .ok_or_else(|| StoreError::NotFound(key.to_owned()))
    }

    async fn read(&self, file: Arc<dyn File>, range: Range<u64>) -> Result<Bytes, StoreError> {
        // Allocated here, because the allocator retains freed memory for each thread that has allocated it.
        let mut bytes = vec![0; range.end.saturating_sub(range.start) as usize];
        self.run(move |_| {
            file.read_exact_at(&mut bytes, range.start)
                .map(|()| bytes.into())
        })
        .await
    }
}

/// The start of the temporary names for a key: its FNV-1a hash, because a key can be too long for a file name.
fn staged_prefix(key: &str) -> String {
    let hash = key.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
    });
    format!("{hash:016x}-")
}

impl Store for FileStore {
    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> StoreResult<'a, ()> {
        Box::pin(async move {
            let mut upload = self.start_upload(key).await?;
            if let Err(error) = upload.write(bytes).await {
                drop(upload.abort().await);
                return Err(error);
            }
            upload.complete().await
        })
    }

    fn start_upload<'a>(&'a self, key: &'a str) -> StoreResult<'a, Box<dyn Upload>> {
        Box::pin(async move {
            let store = self.clone();
            let path = self.path(key)?;
            let name = format!("{}{:016x}", staged_prefix(key), random());
            let is_secret = is_backup_key(key);
            self.run(move |root| {
                let has_existed = root.check()?;
                let staging = root.path.join(STAGING);
                root.create_directories(&staging)?;
                if let Some(parent) = root.path.parent().filter(|_| !has_existed) {
                    OsDisk.sync_dir(parent)?;
                }
                let staged = staging.join(name);
                let file = root.create_staged(&staged, is_secret)?;
                // This upload does not depend on it, and a later one tries again.
                drop(root.remove_stale_uploads(&staged));
                Ok(Box::new(FileUpload {
                    store,
                    file,
                    staged,
                    path,
                    written: 0,
                    flush: None,
                }) as Box<dyn Upload>)
            })
            .await
        })
    }

    fn protect<'a>(&'a self, directory: &'a str) -> StoreResult<'a, ()> {
        Box::pin(async move {
            let mut keys = Vec::new();
            self.list(directory, &mut |object| keys.push(object.key))
                .await?;
            self.run(move |root| {
                // An interrupted backup leaves its file among the incomplete objects.
                let staged = root.entries(STAGING, "")?.into_iter();
                keys.extend(staged.map(|(name, _)| format!("{STAGING}/{name}")));
                // A file of another broker's user must not leave the remaining ones readable.
                let results = keys.iter().map(|key| root.protect_existing(key));
                results.collect::<Vec<_>>().into_iter().collect()
            })
            .await
        })
    }

    fn get<'a>(&'a self, key: &'a str, bytes_max: u64) -> StoreResult<'a, Bytes> {
        Box::pin(async move {
            let (file, size) = self.open(key).await?;
            if size > bytes_max {
                return Err(StoreError::too_large(key, bytes_max));
            }
            self.read(file, 0..size).await
        })
    }

    fn get_range<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreResult<'a, Bytes> {
        Box::pin(async move {
            let (file, size) = self.open(key).await?;
            self.read(file, range.start.min(size)..range.end.min(size))
                .await
        })
    }

    fn delete<'a>(&'a self, key: &'a str) -> StoreResult<'a, ()> {
        Box::pin(async move {
            let path = self.path(key)?;
            self.run(move |root| root.remove(&path)).await
        })
    }

    fn abort_uploads<'a>(&'a self, key: &'a str) -> StoreResult<'a, ()> {
        let prefix = staged_prefix(key);
        Box::pin(self.run(move |root| {
            for (name, _) in root.entries(STAGING, &prefix)? {
                root.if_found(std::fs::remove_file(root.path.join(STAGING).join(name)))?;
            }
            Ok(())
        }))
    }

    fn list_selection<'a>(
        &'a self,
        selection: Selection<'a>,
        visit: &'a mut (dyn FnMut(ObjectInfo) + Send),
    ) -> StoreResult<'a, ()> {
        Box::pin(async move {
            let directory = selection.directory();
            if !directory.is_empty() {
                self.path(directory.strip_suffix('/').unwrap_or(directory))?;
            }
            let mut pending = vec![directory.to_owned()];
            while let Some(directory) = pending.pop() {
                let listed = directory.clone();
                let prefix = selection
                    .prefix
                    .strip_prefix(&directory)
                    .unwrap_or_default()
                    .to_owned();
                for (name, size) in self.run(move |root| root.entries(&listed, &prefix)).await? {
                    let key = format!("{directory}{name}");
                    let entry = match size {
                        Some(size) => selection.entry(&key, size),
                        None if name == STAGING => None,
                        None if selection.is_shallow => selection.entry(&(key + "/"), 0),
                        None => {
                            pending.push(key + "/");
                            None
                        }
                    };
                    entry.into_iter().for_each(&mut *visit);
                }
            }
            Ok(())
        })
    }
}

struct FileUpload {
    store: FileStore,
    file: Arc<dyn File>,
    staged: PathBuf,
    path: PathBuf,
    written: u64,
    /// The latest periodic flush. The writer prepares the next bytes meanwhile.
    flush: Option<JoinHandle<Result<(), StoreError>>>,
}

impl FileUpload {
    async fn await_flush(&mut self) -> Result<(), StoreError> {
        let Some(flush) = self.flush.take() else {
            return Ok(());
        };
        let interrupted = |error: JoinError| StoreError::Unavailable(error.to_string());
        flush.await.map_err(interrupted)?
    }

    async fn append(&mut self, bytes: Bytes) -> Result<(), StoreError> {
        let file = self.file.clone();
        let position = self.written;
        self.written += bytes.len() as u64;
        let write = move |_: &Root| file.write_all_at(&[&bytes], position);
        self.store.run(write).await?;

        if self.written / FLUSH_BYTES > position / FLUSH_BYTES {
            self.await_flush().await?;
            let file = self.file.clone();
            let store = self.store.clone();
            let flush = async move { store.run(move |_| file.sync_data()).await };
            self.flush = Some(tokio::spawn(flush));
        }
        Ok(())
    }

    async fn commit(self: Box<Self>) -> Result<(), StoreError> {
        let store = self.store.clone();
        let work = move |root: &Root| {
            let committed = self
                .file
                .sync_all()
                .and_then(|()| root.commit_staged(&self.staged, &self.path));
            committed.inspect_err(|_| drop(std::fs::remove_file(&self.staged)))
        };
        store.run(work).await
    }
}

impl Upload for FileUpload {
    fn write(&mut self, bytes: Bytes) -> StoreResult<'_, ()> {
        Box::pin(self.append(bytes))
    }

    fn complete(mut self: Box<Self>) -> StoreResult<'static, ()> {
        Box::pin(async move {
            // The kernel reports a failed write to only one sync.
            if let Err(error) = self.await_flush().await {
                drop(self.abort().await);
                return Err(error);
            }
            self.commit().await
        })
    }

    fn abort(self: Box<Self>) -> StoreResult<'static, ()> {
        let FileUpload { store, staged, .. } = *self;
        let work = move |root: &Root| root.if_found(std::fs::remove_file(staged)).map(drop);
        Box::pin(async move { store.run(work).await })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_removes_only_the_stale_uploads() {
        let dir = tempfile::tempdir().unwrap();
        let staging = dir.path().join(STAGING);
        std::fs::create_dir(&staging).unwrap();
        for (name, hours) in [("stale", 25), ("slow", 23)] {
            let file = std::fs::File::create(staging.join(name)).unwrap();
            let time = std::time::SystemTime::now() - Duration::from_hours(hours);
            file.set_modified(time).unwrap();
        }

        let store = FileStore::new(dir.path().to_owned());
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_time().build().unwrap();
        runtime.block_on(store.put("key", "x".into())).unwrap();
        assert!(!staging.join("stale").exists() && staging.join("slow").exists());
    }

    #[test]
    fn the_group_of_a_shared_store_can_read_the_superusers_files() {
        let set_mode = |path: &Path, mode: u32| {
            std::fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
        };
        for (store_mode, superusers_mode) in [(0o770, 0o640), (0o750, 0o600)] {
            let dir = tempfile::tempdir().unwrap();
            set_mode(dir.path(), store_mode);
            let path = dir.path().join("marker");
            std::fs::write(&path, "x").unwrap();
            // This is the result of the umask 077.
            set_mode(&path, 0o600);

            let store = FileStore::new(dir.path().to_owned());
            store.0.hand_over(&path).unwrap();
            let file = path.metadata().unwrap();
            let expected = if file.uid() == 0 {
                superusers_mode
            } else {
                0o600
            };
            assert_eq!(file.mode() & 0o777, expected);
        }
    }
}
