//! Maps positions in a segment to positions in its `.log` object, and compresses chunks.

use std::io;
use std::ops::Range;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::json::ChunkIndexJson;
use super::{Invalid, invalid};

/// Enough for a segment of 2 GiB in chunks of 1 KiB.
const CHUNKS_MAX: u32 = 1 << 21;
/// The default of zstd, which the plugin uses.
const COMPRESSION_LEVEL: i32 = 3;

/// The chunks of a segment. All but the last have `chunk_bytes` before they are compressed and encrypted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ChunkIndex {
    pub chunk_bytes: u32,
    pub file_bytes: u32,
    stored: Stored,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Stored {
    Fixed {
        regular: u32,
        last: u32,
    },
    /// The position after each chunk in the object.
    Variable(Vec<u64>),
}

impl ChunkIndex {
    /// The index of uncompressed chunks, each of which grows by `overhead`.
    pub fn fixed(chunk_bytes: u32, file_bytes: u32, overhead: u32) -> ChunkIndex {
        let last = file_bytes.checked_sub(1);
        let last = last.map_or(0, |last| last % chunk_bytes + 1 + overhead);
        let regular = chunk_bytes + overhead;
        ChunkIndex {
            chunk_bytes,
            file_bytes,
            stored: Stored::Fixed { regular, last },
        }
    }

    /// The index of chunks with these stored sizes.
    pub fn variable(chunk_bytes: u32, file_bytes: u32, sizes: &[u32]) -> ChunkIndex {
        let end_positions = sizes.iter().scan(0, |end, size| {
            *end += u64::from(*size);
            Some(*end)
        });
        ChunkIndex {
            chunk_bytes,
            file_bytes,
            stored: Stored::Variable(end_positions.collect()),
        }
    }

    /// Parses the manifest's `transformedChunks`.
    pub fn decode(chunk_bytes: u32, file_bytes: u32, text: &str) -> Result<ChunkIndex, Invalid> {
        let count = file_bytes.div_ceil(chunk_bytes);
        if count > CHUNKS_MAX {
            return invalid(format!("it has {count} chunks"));
        }
        let Ok(frame) = STANDARD.decode(text) else {
            return invalid("its chunk sizes are not base64");
        };
        let bytes = decompress(&frame, 13 + 4 * count as usize)?;
        // Incompressible data grows slightly, and encryption adds to that.
        let size_max = u64::from(chunk_bytes) + u64::from(chunk_bytes) / 64 + 1024;
        let sizes = decode_sizes(&bytes, count)
            .filter(|sizes| sizes.iter().all(|size| u64::from(*size) <= size_max));
        match sizes {
            Some(sizes) => Ok(ChunkIndex::variable(chunk_bytes, file_bytes, &sizes)),
            None => invalid("its chunk sizes do not fit the segment"),
        }
    }

    /// The manifest's `chunkIndex`.
    pub(super) fn to_json(&self) -> io::Result<ChunkIndexJson> {
        let original = ChunkIndexJson {
            original_chunk_size: Some(self.chunk_bytes),
            original_file_size: Some(self.file_bytes),
            ..ChunkIndexJson::default()
        };
        if let Stored::Fixed { regular, last } = self.stored {
            return Ok(ChunkIndexJson {
                kind: "fixed".into(),
                transformed_chunk_size: Some(regular),
                final_transformed_chunk_size: Some(last),
                ..original
            });
        }

        let size = |chunk| (self.stored_start(chunk + 1) - self.stored_start(chunk)) as u32;
        let sizes: Vec<u32> = (0..self.count()).map(size).collect();
        let text = STANDARD.encode(compress(&encode_sizes(&sizes))?);
        Ok(ChunkIndexJson {
            kind: "variable".into(),
            transformed_chunks: Some(text),
            ..original
        })
    }

    pub fn count(&self) -> u32 {
        self.file_bytes.div_ceil(self.chunk_bytes)
    }

    /// The chunks that contain these bytes of the segment.
    pub fn covering(&self, bytes: &Range<u32>) -> Range<u32> {
        bytes.start / self.chunk_bytes..bytes.end.div_ceil(self.chunk_bytes)
    }

    /// The bytes of the segment that these chunks contain.
    pub fn original(&self, chunks: &Range<u32>) -> Range<u32> {
        let start = |chunk: u32| chunk.saturating_mul(self.chunk_bytes).min(self.file_bytes);
        start(chunks.start)..start(chunks.end)
    }

    /// The place of these chunks in the object.
    pub fn stored(&self, chunks: &Range<u32>) -> Range<u64> {
        self.stored_start(chunks.start)..self.stored_start(chunks.end)
    }

    pub fn heap_bytes(&self) -> usize {
        match &self.stored {
            Stored::Fixed { .. } => 0,
            Stored::Variable(end_positions) => size_of_val(end_positions.as_slice()),
        }
    }

    fn stored_start(&self, chunk: u32) -> u64 {
        let Some(previous) = chunk.checked_sub(1) else {
            return 0;
        };
        match &self.stored {
            Stored::Fixed { regular, last } => {
                let size = if chunk == self.count() { last } else { regular };
                u64::from(previous) * u64::from(*regular) + u64::from(*size)
            }
            Stored::Variable(end_positions) => end_positions[previous as usize],
        }
    }
}

/// The count, the smallest size, a width, all sizes but the last as differences of that width, and the last size.
fn encode_sizes(sizes: &[u32]) -> Vec<u8> {
    let mut bytes = (sizes.len() as u32).to_be_bytes().to_vec();
    let Some((last, others)) = sizes.split_last() else {
        return bytes;
    };
    if let (Some(base), Some(largest)) = (others.iter().min(), others.iter().max()) {
        let width = (4 - (largest - base).leading_zeros() as usize / 8).max(1);
        bytes.extend(base.to_be_bytes());
        bytes.push(width as u8);
        for size in others {
            bytes.extend(&(size - base).to_be_bytes()[4 - width..]);
        }
    }
    bytes.extend(last.to_be_bytes());
    bytes
}

fn decode_sizes(bytes: &[u8], count: u32) -> Option<Vec<u32>> {
    let rest = bytes.strip_prefix(&count.to_be_bytes())?;
    if count == 0 {
        return Some(Vec::new());
    }
    let (rest, last) = rest.split_last_chunk::<4>()?;
    let mut sizes = Vec::new();
    if count > 1 {
        let (base, rest) = rest.split_first_chunk::<4>()?;
        let (width, values) = rest.split_first()?;
        let width = usize::from(*width);
        if !(1..=4).contains(&width) || values.len() != width * (count as usize - 1) {
            return None;
        }
        for value in values.chunks(width) {
            let value = value.iter().fold(0, |sum, it| sum << 8 | u32::from(*it));
            sizes.push(u32::from_be_bytes(*base).checked_add(value)?);
        }
    }
    sizes.push(u32::from_be_bytes(*last));
    Some(sizes)
}

/// One zstd frame with its content size, which the plugin requires.
pub(crate) fn compress(bytes: &[u8]) -> io::Result<Vec<u8>> {
    zstd::bulk::compress(bytes, COMPRESSION_LEVEL)
}

pub(crate) fn decompress(frame: &[u8], bytes_max: usize) -> Result<Vec<u8>, Invalid> {
    // Most objects of a backup are far below the limit, which would otherwise be allocated and cleared for each.
    let declared = zstd::zstd_safe::get_frame_content_size(frame)
        .ok()
        .flatten();
    let length = declared.map_or(bytes_max, |it| it.min(bytes_max as u64) as usize);
    let mut bytes = Vec::new();
    decompress_into(frame, length, &mut bytes)?;
    Ok(bytes)
}

/// Appends at most `bytes_max` bytes to `output`.
pub(crate) fn decompress_into(
    frame: &[u8],
    bytes_max: usize,
    output: &mut Vec<u8>,
) -> Result<(), Invalid> {
    let start = output.len();
    output.resize(start + bytes_max, 0);
    let size = zstd::bulk::decompress_to_buffer(frame, &mut output[start..])
        .or_else(|error| invalid(format!("it cannot be decompressed: {error}")))?;
    output.truncate(start + size);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_plugins_chunk_sizes_are_decoded_and_encoded() {
        let text = "KLUv/SATmQAAAAAABAABmHACAZsAAAG3AAGO3w==";
        let sizes = [104_971, 104_560, 104_999, 102_111];
        let index = ChunkIndex::decode(262_144, 1_042_384, text).unwrap();
        assert_eq!(index, ChunkIndex::variable(262_144, 1_042_384, &sizes));
        let plain = decompress(&STANDARD.decode(text).unwrap(), 100).unwrap();
        assert_eq!(encode_sizes(&sizes), plain);
        assert_eq!(index.stored(&(1..3)), 104_971..314_530);
        assert_eq!(index.original(&(3..4)), 786_432..1_042_384);
        assert!(ChunkIndex::decode(262_144, 2_000_000, text).is_err());
        assert!(ChunkIndex::decode(1, i32::MAX as u32, text).is_err());
    }

    #[test]
    fn only_the_declared_size_is_allocated_and_the_limit_applies() {
        for length in [0, 100] {
            let bytes = decompress(&compress(&vec![7; length]).unwrap(), 1 << 20).unwrap();
            assert_eq!(bytes, vec![7; length]);
            assert!(bytes.capacity() < 1024);
        }
        assert!(decompress(&compress(&[7; 100]).unwrap(), 99).is_err());
    }

    proptest::proptest! {
        #[test]
        fn sizes_are_read_back(sizes in proptest::collection::vec(0..u32::MAX, 0..6), shift in 0..32) {
            let sizes: Vec<u32> = sizes.iter().map(|size| size >> shift).collect();
            assert_eq!(decode_sizes(&encode_sizes(&sizes), sizes.len() as u32), Some(sizes));
        }
    }
}
