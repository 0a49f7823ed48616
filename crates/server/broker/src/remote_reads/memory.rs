//! Presents downloaded batches as a file, for code that reads a log through a [`FileSlice`].

use std::io;
use std::os::fd::BorrowedFd;
use std::sync::Arc;

use bytes::Bytes;
use milena_disk::{Advice, File, FileSlice, Generation};

pub(super) fn in_memory_slice(bytes: Bytes) -> FileSlice {
    let length = bytes.len() as u32;
    FileSlice::new(
        Arc::new(MemoryFile(bytes)),
        0,
        length,
        &Generation::new(),
        0,
    )
}

#[derive(Debug)]
struct MemoryFile(Bytes);

impl File for MemoryFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        let rest = self.0.get(position as usize..).unwrap_or_default();
        let length = rest.len().min(buf.len());
        buf[..length].copy_from_slice(&rest[..length]);
        Ok(length)
    }

    fn read_exact_at(&self, buf: &mut [u8], position: u64) -> io::Result<()> {
        if self.read_at(buf, position)? < buf.len() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(())
    }

    fn write_all_at(&self, _: &[&[u8]], _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.0.len() as u64)
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn sync_all(&self) -> io::Result<()> {
        Ok(())
    }

    fn fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    fn is_cached(&self, _: u64, _: u64) -> bool {
        true
    }

    fn advise(&self, _: u64, _: u64, _: Advice) {}
}
