//! The compression codecs in Kafka's formats: gzip, snappy in xerial's format (single blocks can be read, too), LZ4
//! frames with independent blocks, and zstd. [`Decoder`] decompresses piece by piece, and never returns more than the
//! caller asks for. [`decompress`] returns everything, up to a limit.

mod buffer;
mod gzip;
mod large_buffer;
mod lz4;
mod snappy;
mod zstd;

pub use large_buffer::LargeBufferPermit;
pub(crate) use snappy::has_larger_snappy_block;

pub(crate) use lz4::use_old_checksum as use_old_lz4_checksum;

use std::fmt;
use std::io::{self, BufRead, Read, Write};

use buffer::Buffer;

/// The codec of a batch: the lowest three bits of its attributes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(i16)]
pub enum Compression {
    #[default]
    None = 0,
    Gzip = 1,
    Snappy = 2,
    Lz4 = 3,
    Zstd = 4,
}

impl Compression {
    pub const ALL: [Compression; 5] = [
        Compression::None,
        Compression::Gzip,
        Compression::Snappy,
        Compression::Lz4,
        Compression::Zstd,
    ];

    /// The codec with this number; `None` if there is none.
    pub fn from_id(id: i16) -> Option<Compression> {
        Compression::ALL.get(usize::try_from(id).ok()?).copied()
    }

    /// The number in the attributes of a batch.
    pub fn id(self) -> i16 {
        self as i16
    }

    /// Kafka's name, as in `compression.type`.
    pub fn name(self) -> &'static str {
        match self {
            Compression::None => "none",
            Compression::Gzip => "gzip",
            Compression::Snappy => "snappy",
            Compression::Lz4 => "lz4",
            Compression::Zstd => "zstd",
        }
    }

    pub fn from_name(name: &str) -> Option<Compression> {
        Compression::ALL
            .into_iter()
            .find(|codec| codec.name() == name)
    }
}

impl fmt::Display for Compression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A codec with its compression level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Codec {
    pub compression: Compression,
    /// `compression.<codec>.level`: gzip 1–9 or −1, lz4 1–17 (9 is the fast compressor, as in Kafka), zstd −131072–22.
    /// The other codecs have no level.
    pub level: i32,
}

impl Codec {
    pub const NONE: Codec = Codec {
        compression: Compression::None,
        level: 0,
    };

    /// The codec with Kafka's default level: gzip −1 (the library's default), lz4 9, zstd 3.
    pub fn of(compression: Compression) -> Codec {
        let level = match compression {
            Compression::None | Compression::Snappy => 0,
            Compression::Gzip => -1,
            Compression::Lz4 => 9,
            Compression::Zstd => 3,
        };
        Codec { compression, level }
    }
}

impl From<Compression> for Codec {
    fn from(compression: Compression) -> Codec {
        Codec::of(compression)
    }
}

/// How consumers cope with the framing of a stream that [`Decoder`] has read to its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Framing {
    Regular,
    /// The data is intact, but some clients fail on it. For example, librdkafka reads only one gzip member.
    Irregular,
    /// A checksum or a size that the stream announces is missing or wrong, as described by the text.
    Invalid(&'static str),
}

/// Decompresses a stream. It needs at most the window or block of the codec (zstd 128 MiB, LZ4 4 MiB, gzip 32 KiB,
/// snappy 22 times the compressed block). No memory is reserved just because the stream states a size.
///
/// Only one thread at a time fills a large zstd window, so do not wait for another thread while you hold a decoder.
pub struct Decoder<'a> {
    /// It is declared first, so that it is freed before a permit in `kind` is returned.
    buffer: Buffer,
    kind: DecoderKind<'a>,
    /// The part of `buffer` that is decompressed and not consumed yet.
    start: usize,
    end: usize,
}

enum DecoderKind<'a> {
    None(&'a [u8]),
    Gzip(Box<gzip::Gunzip<'a>>),
    Snappy(snappy::SnappyDecoder<'a>),
    Lz4(lz4::Lz4Decoder<'a>),
    Zstd(zstd::ZstdDecoder<'a>),
}

impl<'a> Decoder<'a> {
    /// Fails at once if the stream begins in another format.
    pub fn new(compression: Compression, compressed: &'a [u8]) -> io::Result<Decoder<'a>> {
        Ok(Decoder::of_kind(match compression {
            Compression::None => DecoderKind::None(compressed),
            Compression::Gzip => DecoderKind::Gzip(Box::new(gzip::Gunzip::new(compressed))),
            Compression::Snappy => DecoderKind::Snappy(snappy::SnappyDecoder::new(compressed)?),
            Compression::Lz4 => DecoderKind::Lz4(lz4::Lz4Decoder::new(compressed)?),
            Compression::Zstd => DecoderKind::Zstd(zstd::ZstdDecoder::new(compressed)),
        }))
    }

    /// Like [`Decoder::new`], but also collects what [`Decoder::framing`] needs. Only new batches are verified, because
    /// stored ones must remain readable.
    pub(crate) fn verifying(
        compression: Compression,
        compressed: &'a [u8],
    ) -> io::Result<Decoder<'a>> {
        let mut decoder = Decoder::new(compression, compressed)?;
        if let DecoderKind::Lz4(reader) = &mut decoder.kind {
            reader.verify_content();
        }
        Ok(decoder)
    }

    /// Call this at the end of the stream.
    pub(crate) fn framing(&self) -> Framing {
        match &self.kind {
            DecoderKind::None(_) | DecoderKind::Zstd(_) => Framing::Regular,
            DecoderKind::Gzip(reader) => reader.framing(),
            DecoderKind::Snappy(reader) => reader.framing(),
            DecoderKind::Lz4(reader) => reader.framing(),
        }
    }

    /// Decodes a message of format 0 or 1. In format 0, the header checksum of an LZ4 frame is wrong and is ignored.
    pub(crate) fn for_message(
        compression: Compression,
        magic: i8,
        compressed: &'a [u8],
    ) -> io::Result<Decoder<'a>> {
        match (compression, magic) {
            (Compression::Lz4, 0) => Ok(Decoder::of_kind(DecoderKind::Lz4(
                lz4::Lz4Decoder::without_header_check(compressed)?,
            ))),
            _ => Decoder::new(compression, compressed),
        }
    }

    fn of_kind(kind: DecoderKind<'a>) -> Decoder<'a> {
        Decoder {
            kind,
            buffer: Buffer::take(),
            start: 0,
            end: 0,
        }
    }

    /// The bytes that are decompressed and not consumed yet.
    #[inline]
    pub(crate) fn buffered(&self) -> &[u8] {
        self.buffer.get(self.start..self.end)
    }
}

impl BufRead for Decoder<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.start == self.end {
            let buffer = &mut self.buffer;
            self.end = match &mut self.kind {
                DecoderKind::None(reader) => reader.read(buffer.window()),
                DecoderKind::Gzip(reader) => reader.read(buffer.window()),
                DecoderKind::Zstd(reader) => reader.read(buffer.window()),
                DecoderKind::Snappy(reader) => reader.next_block(buffer),
                DecoderKind::Lz4(reader) => reader.next_block(buffer),
            }?;
            self.start = 0;
        }
        Ok(self.buffered())
    }

    #[inline]
    fn consume(&mut self, count: usize) {
        self.start = self.end.min(self.start + count);
    }
}

impl Read for Decoder<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(out)?;
        self.consume(count);
        Ok(count)
    }
}

/// Why [`decompress`] has failed.
#[derive(Debug)]
pub enum DecodeLimitError {
    /// The decompressed size is above this limit in bytes.
    TooLarge { max: usize },
    /// The stream is damaged, or in another format.
    Corrupt(io::Error),
}

impl fmt::Display for DecodeLimitError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DecodeLimitError::TooLarge { max } => {
                write!(f, "the decompressed data is larger than {max} bytes")
            }
            DecodeLimitError::Corrupt(error) => write!(f, "cannot decompress: {error}"),
        }
    }
}

impl std::error::Error for DecodeLimitError {}

/// Decompresses a whole stream, if the result has at most `max` bytes. The memory grows with the result, so a small
/// stream that would become huge costs no more than `max`.
pub fn decompress(
    compression: Compression,
    compressed: &[u8],
    max: usize,
) -> Result<Vec<u8>, DecodeLimitError> {
    let mut out = Vec::new();
    Decoder::new(compression, compressed)
        .and_then(|decoder| decoder.take(max as u64 + 1).read_to_end(&mut out))
        .map_err(DecodeLimitError::Corrupt)?;
    if out.len() > max {
        Err(DecodeLimitError::TooLarge { max })
    } else {
        Ok(out)
    }
}

/// Compresses all bytes.
pub fn compress(codec: Codec, bytes: &[u8]) -> io::Result<Vec<u8>> {
    let mut encoder = Encoder::new(codec, Vec::new());
    encoder.write_all(bytes)?;
    encoder.finish()
}

/// Compresses into a vector, which may already have the header of a batch.
pub(crate) enum Encoder {
    None(Vec<u8>),
    Gzip(Box<flate2::write::GzEncoder<Vec<u8>>>),
    Snappy(Box<snappy::SnappyEncoder>),
    Lz4(lz4::Lz4Encoder),
    Zstd(zstd::ZstdEncoder),
}

impl Encoder {
    pub(crate) fn new(codec: Codec, out: Vec<u8>) -> Encoder {
        match codec.compression {
            Compression::None => Encoder::None(out),
            Compression::Gzip => Encoder::Gzip(Box::new(gzip::encoder(codec.level, out))),
            Compression::Snappy => Encoder::Snappy(Box::new(snappy::SnappyEncoder::new(out))),
            Compression::Lz4 => Encoder::Lz4(lz4::Lz4Encoder::new(codec.level, out)),
            Compression::Zstd => Encoder::Zstd(zstd::ZstdEncoder::new(codec.level, out)),
        }
    }

    /// Number of bytes so far, without those that are still in the compressor.
    pub(crate) fn written(&self) -> usize {
        match self {
            Encoder::None(out) => out.len(),
            Encoder::Gzip(encoder) => encoder.get_ref().len(),
            Encoder::Snappy(encoder) => encoder.written(),
            Encoder::Lz4(encoder) => encoder.written(),
            Encoder::Zstd(encoder) => encoder.written(),
        }
    }

    pub(crate) fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Encoder::None(out) => {
                out.extend_from_slice(bytes);
                Ok(())
            }
            Encoder::Gzip(encoder) => encoder.write_all(bytes),
            Encoder::Snappy(encoder) => encoder.write_all(bytes),
            Encoder::Lz4(encoder) => encoder.write_all(bytes),
            Encoder::Zstd(encoder) => encoder.write_all(bytes),
        }
    }

    pub(crate) fn finish(self) -> io::Result<Vec<u8>> {
        match self {
            Encoder::None(out) => Ok(out),
            Encoder::Gzip(encoder) => encoder.finish(),
            Encoder::Snappy(encoder) => encoder.finish(),
            Encoder::Lz4(encoder) => encoder.finish(),
            Encoder::Zstd(encoder) => encoder.finish(),
        }
    }
}

pub(crate) fn corrupt(reason: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn sample(length: usize) -> Vec<u8> {
        let mut prng = milena_base::Prng::new(length as u64);
        let mut bytes = vec![0; length];
        prng.fill(&mut bytes[length / 2..]);
        bytes
    }

    #[test]
    fn each_codec_decompresses_what_it_has_compressed() {
        for compression in Compression::ALL {
            for length in [0, 1, 5, 1000, 32 * 1024, 64 * 1024, 64 * 1024 + 1, 300_000] {
                let bytes = sample(length);
                let packed = compress(compression.into(), &bytes).unwrap();
                let unpacked = decompress(compression, &packed, length).unwrap();
                assert!(unpacked == bytes, "{compression} of {length}");
            }
        }
    }

    #[test]
    fn each_codec_uses_its_compression_level() {
        let bytes = sample(100_000);
        let levels = [
            (Compression::Gzip, [1, 9]),
            (Compression::Lz4, [1, 17]),
            (Compression::Zstd, [-5, 19]),
        ];
        for (compression, levels) in levels {
            for level in levels {
                let packed = compress(Codec { compression, level }, &bytes).unwrap();
                assert!(decompress(compression, &packed, bytes.len()).unwrap() == bytes);
            }
        }
    }

    #[test]
    fn a_stream_is_not_affected_by_an_abandoned_one() {
        let abandoned = sample(300_000);
        let bytes = sample(1000);
        for compression in Compression::ALL {
            let packed = compress(compression.into(), &abandoned).unwrap();
            assert!(decompress(compression, &packed, 100).is_err());
            let packed = compress(compression.into(), &bytes).unwrap();
            assert!(decompress(compression, &packed, 1000).unwrap() == bytes);
        }
    }

    #[test]
    fn an_lz4_match_at_offset_zero_does_not_reveal_an_earlier_stream() {
        let secret = compress(Compression::Lz4.into(), &[b'S'; 60_000]).unwrap();
        for length in [0, 10, 200] {
            decompress(Compression::Lz4, &secret, 60_000).unwrap();
            let block = [&[0x1f, b'a', 0, 0, length, 0xc0][..], &[b'b'; 12]].concat();
            let frame = [
                &secret[..7],
                &(block.len() as u32).to_le_bytes(),
                &block,
                &[0; 4],
            ]
            .concat();
            let result = decompress(Compression::Lz4, &frame, 1000).unwrap_or_default();
            assert!(!result.contains(&b'S'));
        }
    }

    #[test]
    fn decompression_stops_at_its_limit() {
        let zeros = vec![0u8; 8 << 20];
        for compression in Compression::ALL {
            let bomb = compress(compression.into(), &zeros).unwrap();
            let refused = decompress(compression, &bomb, 1 << 20);
            assert_matches!(refused, Err(DecodeLimitError::TooLarge { max }) if max == 1 << 20);
        }
    }

    #[test]
    fn damaged_compressed_bytes_never_cause_a_panic() {
        let bytes = sample(5000);
        let mut prng = milena_base::Prng::new(3);
        for compression in Compression::ALL {
            let packed = compress(compression.into(), &bytes).unwrap();
            for _ in 0..300 {
                let mut damaged = packed.clone();
                for _ in 0..=prng.below(3) {
                    let at = prng.below(damaged.len() as u64) as usize;
                    damaged[at] = prng.next_u64() as u8;
                }
                damaged.truncate(prng.below(damaged.len() as u64 + 1) as usize);
                let _ = decompress(compression, &damaged, 1 << 20);
            }
        }
    }
}
