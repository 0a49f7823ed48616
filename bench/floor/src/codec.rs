//! Decompresses a batch of the load generator with one call of the codec's library.

use std::io;

use flate2::{Decompress, FlushDecompress, Status};

/// The load generator's batches are smaller before compression.
const BATCH_BYTES_MAX: usize = 2 * 1024 * 1024;
const GZIP_WINDOW_BITS: u8 = 15;
/// The header of an LZ4 frame without optional fields.
const LZ4_HEADER_BYTES: usize = 7;

pub struct Decoder {
    output: Vec<u8>,
    zstd: zstd::bulk::Decompressor<'static>,
}

impl Decoder {
    pub fn new() -> io::Result<Decoder> {
        Ok(Decoder {
            output: vec![1; BATCH_BYTES_MAX],
            zstd: zstd::bulk::Decompressor::new()?,
        })
    }

    /// `codec` is the number in a batch's attributes.
    pub fn decompress(&mut self, codec: u8, input: &[u8]) -> io::Result<()> {
        let output = &mut self.output[..];
        match codec {
            1 => gzip(input, output)?,
            2 => _ = snap::raw::Decoder::new().decompress(input, output)?,
            3 => lz4(&input[LZ4_HEADER_BYTES..], output)?,
            4 => _ = self.zstd.decompress_to_buffer(input, output)?,
            _ => return Err(io::Error::other(format!("unknown codec {codec}"))),
        }
        Ok(())
    }
}

fn gzip(input: &[u8], output: &mut [u8]) -> io::Result<()> {
    let mut stream = Decompress::new_gzip(GZIP_WINDOW_BITS);
    match stream.decompress(input, output, FlushDecompress::Finish)? {
        Status::StreamEnd => Ok(()),
        _ => Err(io::Error::other("incomplete gzip stream")),
    }
}

fn lz4(mut blocks: &[u8], output: &mut [u8]) -> io::Result<()> {
    while let Some((length, rest)) = blocks.split_first_chunk() {
        let length = u32::from_le_bytes(*length) as usize;
        if length == 0 {
            return Ok(());
        }
        let Some((block, rest)) = rest.split_at_checked(length) else {
            break;
        };
        lz4::block::decompress_to_buffer(block, Some(output.len() as i32), output)?;
        blocks = rest;
    }
    Err(io::Error::other("incomplete or uncompressed LZ4 block"))
}
