//! Presents downloaded batches as a file, for code that reads a log through a [`FileSlice`], and puts the cache's own
//! bytes into the response instead of that file.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::BorrowedFd;
use std::sync::Arc;

use milena_connection::{FramePart, Reply};
use milena_disk::{Advice, File, FileSlice, Generation};
use milena_tiered::Slices;

use super::downloads::ReadKey;

/// Whole batches from remote storage. The caller reports those that it sends with
/// [`RemoteReads::record_sent`](super::reads::RemoteReads::record_sent).
#[derive(Debug)]
pub(crate) struct RemoteBatches {
    pub key: ReadKey,
    file: Arc<MemoryFile>,
}

impl RemoteBatches {
    pub(super) fn new(key: ReadKey, bytes: Slices) -> RemoteBatches {
        let file = Arc::new(MemoryFile(bytes));
        RemoteBatches { key, file }
    }

    pub fn bytes(&self) -> usize {
        self.file.0.len()
    }

    pub fn slice(&self) -> FileSlice {
        let length = self.bytes() as u32;
        FileSlice::new(self.file.clone(), 0, length, &Generation::new(), 0)
    }
}

/// Replaces the file slices of `batches` in a response with the cache's bytes. The connection would otherwise have to
/// copy them, because they have no file descriptor.
pub(crate) fn share_cached_bytes<'a>(
    mut reply: Reply,
    batches: impl Iterator<Item = &'a RemoteBatches>,
) -> Reply {
    let by_address = batches.map(|it| (Arc::as_ptr(&it.file).addr(), &it.file.0));
    let files: BTreeMap<usize, &Slices> = by_address.collect();
    if let Reply::Now(frame) = &mut reply
        && !files.is_empty()
    {
        for part in std::mem::take(&mut frame.parts) {
            if let FramePart::Slice(slice) = &part
                && let Some(bytes) = files.get(&Arc::as_ptr(&slice.file).addr())
            {
                let start = slice.position as usize;
                let shared = bytes.range(start..start + slice.length as usize);
                frame.parts.extend(shared.map(FramePart::Bytes));
            } else {
                frame.parts.push(part);
            }
        }
    }
    reply
}

#[derive(Debug)]
struct MemoryFile(Slices);

impl File for MemoryFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        Ok(self.0.read_at(buf, position as usize))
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

    /// Only a connection calls this, just before it copies a large slice.
    fn fd(&self) -> Option<BorrowedFd<'_>> {
        debug_assert!(false, "a response was not passed to `share_cached_bytes`");
        None
    }

    fn is_cached(&self, _: u64, _: u64) -> bool {
        true
    }

    fn advise(&self, _: u64, _: u64, _: Advice) {}
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use milena_base::{Offset, TopicIdPartition, Uuid};
    use milena_connection::Frame;

    use super::*;

    #[test]
    fn a_response_holds_the_cached_bytes_themselves() {
        let key = ReadKey {
            partition: TopicIdPartition::new(Uuid::ONE, 0),
            offset: Offset(0),
            segment: Uuid::ONE,
            end: Offset(1),
            is_read_committed: false,
        };
        let extents = ["abcd", "efgh"].map(Bytes::from);
        let new_batches = || RemoteBatches::new(key, extents.iter().cloned().collect());
        let batches = new_batches();
        let other = new_batches();
        let mut slice = batches.slice();
        slice.position = 1;
        slice.length = 5;
        assert_eq!(slice.read().unwrap(), b"bcdef");
        let mut frame = Frame::raw_sasl_token(b"");
        frame.parts = [slice, other.slice()].map(FramePart::Slice).into();

        let reply = share_cached_bytes(Reply::Now(frame), [&batches].into_iter());
        let Reply::Now(frame) = reply else {
            panic!("{reply:?}");
        };
        let [
            FramePart::Bytes(first),
            FramePart::Bytes(second),
            FramePart::Slice(_),
        ] = &frame.parts[..]
        else {
            panic!("{frame:?}");
        };
        assert_eq!(first.as_ptr_range(), extents[0][1..].as_ptr_range());
        assert_eq!(second.as_ptr_range(), extents[1][..2].as_ptr_range());
    }
}
