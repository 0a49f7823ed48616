//! gzip, as Java's `GZIPInputStream` reads it. A stream can have several members. Bytes after the last one are ignored
//! if they are not the beginning of another member.

use std::io::{self, Read};

use flate2::bufread::GzDecoder;

use super::Framing;

pub(super) struct Gunzip<'a> {
    member: Option<GzDecoder<&'a [u8]>>,
    /// Whether a complete member was read. Only then the rest can be ignored.
    has_complete_member: bool,
    /// Whether a member after the first one had data.
    is_concatenated: bool,
}

impl<'a> Gunzip<'a> {
    pub(super) fn new(compressed: &'a [u8]) -> Gunzip<'a> {
        Gunzip {
            member: Some(GzDecoder::new(compressed)),
            has_complete_member: false,
            is_concatenated: false,
        }
    }

    pub(super) fn framing(&self) -> Framing {
        if self.is_concatenated {
            Framing::Irregular
        } else {
            Framing::Regular
        }
    }
}

impl Read for Gunzip<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if buf.is_empty() {
            return Ok(0);
        }
        while let Some(mut member) = self.member.take() {
            match member.read(buf) {
                Ok(0) => {
                    self.has_complete_member = true;
                    let rest = member.into_inner();
                    self.member = (!rest.is_empty()).then(|| GzDecoder::new(rest));
                }
                Ok(count) => {
                    self.member = Some(member);
                    self.is_concatenated = self.has_complete_member;
                    return Ok(count);
                }
                Err(_) if self.has_complete_member && member.header().is_none() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(0)
    }
}

pub(super) fn encoder(level: i32, out: Vec<u8>) -> flate2::write::GzEncoder<Vec<u8>> {
    let level =
        u32::try_from(level).map_or(flate2::Compression::default(), flate2::Compression::new);
    flate2::write::GzEncoder::new(out, level)
}

#[cfg(test)]
mod tests {
    use crate::{Compression, compress, decompress};

    #[test]
    fn a_gzip_stream_can_have_several_members_and_ends_before_other_bytes() {
        let mut packed = compress(Compression::Gzip.into(), b"one ").unwrap();
        packed.extend(compress(Compression::Gzip.into(), b"two").unwrap());
        assert_eq!(
            decompress(Compression::Gzip, &packed, 100).unwrap(),
            b"one two"
        );
        packed.extend(b"no gzip head at all, and long enough");
        assert_eq!(
            decompress(Compression::Gzip, &packed, 100).unwrap(),
            b"one two"
        );
        assert!(decompress(Compression::Gzip, b"no gzip at all", 100).is_err());
    }

    /// libdeflate accepts this stream, but a consumer that uses zlib could never read past it.
    #[test]
    fn an_unassigned_length_symbol_is_rejected() {
        let valid = compress(Compression::Gzip.into(), &[b'a'; 259]).unwrap();
        let header = &valid[..10];
        let trailer = &valid[valid.len() - 8..];
        // A literal `a`, then length symbol 285 or 286 at distance 1.
        let blocks = [[0x4b, 0x1c, 0x05, 0x00], [0x4b, 0x1c, 0x03, 0x00]];
        let streams = blocks.map(|block| [header, &block, trailer].concat());
        let accepted = streams.map(|stream| decompress(Compression::Gzip, &stream, 1000).is_ok());
        assert_eq!(accepted, [true, false]);
    }
}
