//! The disk of the operating system, with pread, pwritev and fdatasync. `platform` has the calls that differ.

use std::fs;
use std::io::{self, IoSlice};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{FileExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use milena_base::Timestamp;
use rustix::fs::statvfs;

use crate::blocking::{avoids_blocking, check_may_block, run_blocking};
use crate::modes::warn_if_refused;
use crate::tail::Tail;
use crate::{
    Advice, DirEntry, DirLock, Disk, DiskError, File, FileSystem, Op, OpenFiles, OpenMode, Space,
    Stat, open_files, os_lock, platform, private,
};

/// The largest number of parts for one pwritev (`IOV_MAX` on Linux and macOS).
const WRITE_PARTS_MAX: usize = 1024;
/// A read that bypasses the page cache needs an address, a position and a length that are multiples of this.
const BLOCK_BYTES: usize = 4096;

/// The file systems of this machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct OsDisk;

impl Disk for OsDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        check_may_block()?;
        let mut options = fs::OpenOptions::new();
        options.read(true).write(mode != OpenMode::Read);
        options.create(mode == OpenMode::Create);
        options.create_new(mode == OpenMode::CreateNew);
        let may_create = matches!(mode, OpenMode::Create | OpenMode::CreateNew);
        let private = may_create.then(|| private::containing(path)).flatten();
        if private.is_some() {
            options.mode(0o600);
        }
        let file = options.open(path).map_err(with_context(Op::Open, path))?;
        if let Some(private) = private {
            warn_if_refused(private.restrict(&file), path);
        }
        if mode != OpenMode::Read {
            platform::disable_access_time(&file);
        }
        let path = path.to_path_buf();
        let tail = Tail::default();
        Ok(Arc::new(OsFile { file, path, tail }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to).map_err(with_context(Op::Rename, from))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path).map_err(with_context(Op::RemoveFile, path))
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir_all(path).map_err(with_context(Op::RemoveDir, path))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(path).map_err(with_context(Op::CreateDir, path))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        // The parent of a relative path such as `data` is the empty path, which cannot be opened.
        let synced =
            fs::File::open(Path::new(".").join(path)).and_then(|dir| platform::sync_all(&dir));
        synced.map_err(with_context(Op::SyncDir, path))
    }

    fn file_system(&self, path: &Path) -> io::Result<Option<Arc<dyn FileSystem>>> {
        platform::file_system(path).map_err(with_context(Op::Open, path))
    }

    fn open_files(&self) -> &OpenFiles {
        &open_files::PROCESS_OPEN_FILES
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(path).map_err(with_context(Op::List, path))? {
            let entry = entry.map_err(with_context(Op::List, path))?;
            // Reading the metadata through the open directory is faster than by path. Symbolic links are followed in
            // any case.
            let found = match entry.metadata() {
                Ok(metadata) if metadata.is_symlink() => fs::metadata(entry.path()),
                found => found,
            };
            match found {
                Ok(metadata) => entries.push(DirEntry {
                    name: entry.file_name().to_string_lossy().into_owned(),
                    is_dir: metadata.is_dir(),
                    len: file_len(&metadata),
                }),
                Err(e) if e.kind() == io::ErrorKind::NotFound => {}
                Err(e) => return Err(with_context(Op::List, &entry.path())(e)),
            }
        }
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }

    fn list_names(&self, path: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(path).map_err(with_context(Op::List, path))? {
            let entry = entry.map_err(with_context(Op::List, path))?;
            names.push(entry.file_name().to_string_lossy().into_owned());
        }
        Ok(names)
    }

    fn stat(&self, path: &Path) -> io::Result<Option<Stat>> {
        let metadata = match fs::metadata(path) {
            Ok(metadata) => metadata,
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(e) => return Err(with_context(Op::Stat, path)(e)),
        };
        let modified = metadata.modified().map_err(with_context(Op::Stat, path))?;
        let since_1970 = modified.duration_since(UNIX_EPOCH).unwrap_or_default();
        Ok(Some(Stat {
            is_dir: metadata.is_dir(),
            len: file_len(&metadata),
            modified: Timestamp(since_1970.as_millis() as i64),
        }))
    }

    fn set_read_only(&self, path: &Path) -> io::Result<()> {
        let metadata = fs::metadata(path).map_err(with_context(Op::SetReadOnly, path))?;
        let mut permissions = metadata.permissions();
        permissions.set_mode(permissions.mode() & !0o222);
        warn_if_refused(fs::set_permissions(path, permissions), path);
        Ok(())
    }

    fn make_private(&self, dir: &Path) -> io::Result<()> {
        private::register(dir).map_err(with_context(Op::Open, dir))
    }

    fn set_modified(&self, path: &Path, time: Timestamp) -> io::Result<()> {
        let since_1970 = Duration::from_millis(u64::try_from(time.0).unwrap_or(0));
        fs::File::open(path)
            .and_then(|file| file.set_modified(UNIX_EPOCH + since_1970))
            .map_err(with_context(Op::SetModified, path))
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        let system = statvfs(path).map_err(|e| DiskError::wrap(Op::Space, path, e))?;
        Ok(Space {
            total: system.f_blocks.saturating_mul(system.f_frsize),
            free: system.f_bavail.saturating_mul(system.f_frsize),
        })
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        let lock = os_lock::lock(path).map_err(with_context(Op::Lock, path))?;
        Ok(Box::new(lock))
    }
}

fn file_len(metadata: &fs::Metadata) -> u64 {
    if metadata.is_dir() { 0 } else { metadata.len() }
}

fn with_context(op: Op, path: &Path) -> impl Fn(io::Error) -> io::Error + '_ {
    move |source| DiskError::wrap(op, path, source)
}

/// An open file. Errors have the path by which it was opened.
#[derive(Debug)]
struct OsFile {
    file: fs::File,
    path: PathBuf,
    tail: Tail,
}

impl OsFile {
    /// Writes `parts` from byte `skip` on with one pwritev. Returns the number of written bytes.
    fn write_some(&self, parts: &[&[u8]], mut skip: usize, position: u64) -> io::Result<usize> {
        let mut slices = Vec::with_capacity(parts.len().min(WRITE_PARTS_MAX));
        for part in parts {
            let passed = skip.min(part.len());
            skip -= passed;
            if passed < part.len() && slices.len() < WRITE_PARTS_MAX {
                slices.push(IoSlice::new(&part[passed..]));
            }
        }
        match rustix::io::pwritev(&self.file, &slices, position) {
            Ok(0) => Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => Ok(written),
            Err(rustix::io::Errno::INTR) => Ok(0),
            Err(e) => Err(e.into()),
        }
    }

    /// Reads the whole blocks around a range once. Returns whether that has filled `buf`.
    fn read_blocks(&self, buf: &mut [u8], position: u64) -> io::Result<bool> {
        let skipped = (position % BLOCK_BYTES as u64) as usize;
        let end = skipped + buf.len();
        let length = end.next_multiple_of(BLOCK_BYTES);
        let mut memory = vec![0u8; length + BLOCK_BYTES];
        let start = memory.as_ptr().align_offset(BLOCK_BYTES);
        let blocks = &mut memory[start..start + length];

        let read = match self.file.read_at(blocks, position - skipped as u64) {
            // The device has larger blocks, or a signal has arrived.
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::InvalidInput | io::ErrorKind::Interrupted
                ) =>
            {
                0
            }
            read => read?,
        };
        buf.copy_from_slice(&blocks[skipped..end]);
        Ok(read >= end)
    }

    fn is_byte_cached(&self, position: u64) -> bool {
        is_known_cached(platform::read_cached(&self.file, &mut [0], position))
    }

    /// Reads once. A blocking read goes through this thread's hook ([`crate::set_blocking_hook`]).
    fn read_some(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        if !avoids_blocking() {
            return self.file.read_at(buf, position);
        }
        if let Some(read) = cached_bytes(platform::read_cached(&self.file, buf, position)) {
            return Ok(read);
        }
        check_may_block()?;
        run_blocking(|| self.file.read_at(buf, position))
    }
}

/// The result of a read from the page cache; `None` if a normal read has to follow. Linux 5.9 and 5.10 also return 0
/// before the end of a file (`preadv2(2)`, "BUGS").
fn cached_bytes(result: rustix::io::Result<usize>) -> Option<usize> {
    result.ok().filter(|read| *read > 0)
}

/// Whether the bytes are in the page cache. Returns `true` if the file system does not support the flag.
fn is_known_cached(result: rustix::io::Result<usize>) -> bool {
    !matches!(result, Ok(0) | Err(rustix::io::Errno::AGAIN))
}

impl File for OsFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buf.len() {
            match self.read_some(&mut buf[filled..], position + filled as u64) {
                Ok(0) => break,
                Ok(read) => filled += read,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(with_context(Op::Read, &self.path)(e)),
            }
        }
        Ok(filled)
    }

    fn read_exact_at(&self, buf: &mut [u8], position: u64) -> io::Result<()> {
        if self.read_at(buf, position)? < buf.len() {
            let end = io::ErrorKind::UnexpectedEof.into();
            return Err(with_context(Op::Read, &self.path)(end));
        }
        Ok(())
    }

    fn read_uncached_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        if platform::bypass_cache(&self.file, true).is_ok() {
            let is_filled = self.read_blocks(buf, position);
            platform::bypass_cache(&self.file, false)?;
            if is_filled.map_err(with_context(Op::Read, &self.path))? {
                return Ok(buf.len());
            }
        }
        self.read_at(buf, position)
    }

    fn read_from_memory(&self, buf: &mut [u8], position: u64) -> bool {
        self.tail.read(buf, position)
            || platform::read_cached(&self.file, buf, position) == Ok(buf.len())
    }

    fn write_all_at(&self, parts: &[&[u8]], position: u64) -> io::Result<()> {
        let total: usize = parts.iter().map(|part| part.len()).sum();
        let mut written = 0;
        while written < total {
            written += self
                .write_some(parts, written, position + written as u64)
                .inspect_err(|_| self.tail.clear())
                .map_err(with_context(Op::Write, &self.path))?;
        }
        self.tail.on_written(parts, position);
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.tail.clear();
        self.file
            .set_len(len)
            .map_err(with_context(Op::SetLen, &self.path))
    }

    fn allocate(&self, position: u64, len: u64) -> io::Result<()> {
        let flags = rustix::fs::FallocateFlags::empty();
        let allocated = rustix::fs::fallocate(&self.file, flags, position, len);
        allocated.map_err(|error| with_context(Op::Write, &self.path)(error.into()))
    }

    fn len(&self) -> io::Result<u64> {
        let metadata = self
            .file
            .metadata()
            .map_err(with_context(Op::Len, &self.path))?;
        Ok(metadata.len())
    }

    fn sync_data(&self) -> io::Result<()> {
        platform::sync_data(&self.file).map_err(with_context(Op::Sync, &self.path))
    }

    fn sync_all(&self) -> io::Result<()> {
        platform::sync_all(&self.file).map_err(with_context(Op::Sync, &self.path))
    }

    fn fd(&self) -> Option<BorrowedFd<'_>> {
        Some(self.file.as_fd())
    }

    fn is_cached(&self, position: u64, len: u64) -> bool {
        self.is_byte_cached(position) && self.is_byte_cached(position + len.saturating_sub(1))
    }

    fn advise(&self, position: u64, len: u64, advice: Advice) {
        platform::advise(&self.file, position, len, advice);
    }
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn an_empty_read_from_the_page_cache_is_not_the_end_of_the_file() {
        assert_eq!(cached_bytes(Ok(5)), Some(5));
        assert_eq!(cached_bytes(Ok(0)), None);
        assert_eq!(cached_bytes(Err(Errno::AGAIN)), None);
        assert!(is_known_cached(Ok(1)) && is_known_cached(Err(Errno::OPNOTSUPP)));
        assert!(!is_known_cached(Ok(0)) && !is_known_cached(Err(Errno::AGAIN)));
    }
}
