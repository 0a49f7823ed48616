//! Compresses one zstd frame, in about 12 MiB at any level.
//!
//! If zstd does not know the size of its input, it allocates tables for the level's whole window, which is over 600 MiB
//! at level 22. The first block is therefore collected, as the library would do anyway. If the input ends there, it is
//! compressed at once with tables for its size. Otherwise it is streamed, with a window and tables that are limited to
//! what a batch can use.

use std::cell::Cell;
use std::io;

use zstd::zstd_safe::{self, CCtx, CParameter, InBuffer, OutBuffer, ResetDirective, SafeResult};

use super::CACHED_BYTES_MAX;

const BLOCK_BYTES: usize = 128 * 1024;
/// Up to this level, the library's own parameters are within [`STREAM_LIMITS`].
const UNLIMITED_LEVEL_MAX: i32 = 8;
/// A window of 2 MiB, which is twice the default size of a batch, and two tables of 4 MiB.
const STREAM_LIMITS: [CParameter; 3] = [
    CParameter::WindowLog(21),
    CParameter::HashLog(20),
    CParameter::ChainLog(20),
];

thread_local! {
    static SPARE: Cell<Option<CCtx<'static>>> = const { Cell::new(None) };
}

pub(crate) struct ZstdEncoder {
    level: i32,
    out: Vec<u8>,
    state: State,
}

enum State {
    /// All input so far, which is less than a block.
    Collecting(Vec<u8>),
    Streaming(CCtx<'static>),
}

impl ZstdEncoder {
    pub(crate) fn new(level: i32, out: Vec<u8>) -> ZstdEncoder {
        let state = State::Collecting(Vec::new());
        ZstdEncoder { level, out, state }
    }

    pub(crate) fn written(&self) -> usize {
        self.out.len()
    }

    pub(crate) fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        match &mut self.state {
            State::Collecting(input) if input.len() + bytes.len() < BLOCK_BYTES => {
                input.extend_from_slice(bytes);
            }
            State::Collecting(input) => {
                let mut context = streaming_context(self.level)?;
                stream(&mut context, input, &mut self.out)?;
                stream(&mut context, bytes, &mut self.out)?;
                self.state = State::Streaming(context);
            }
            State::Streaming(context) => stream(context, bytes, &mut self.out)?,
        }
        Ok(())
    }

    pub(crate) fn finish(mut self) -> io::Result<Vec<u8>> {
        let context = match self.state {
            State::Collecting(input) => {
                let mut context = take_context(self.level)?;
                let mut frame = Vec::with_capacity(zstd_safe::compress_bound(input.len()));
                checked(context.compress2(&mut frame, &input))?;
                self.out.append(&mut frame);
                context
            }
            State::Streaming(mut context) => {
                while checked(context.end_stream(&mut spare_capacity(&mut self.out)))? > 0 {}
                context
            }
        };

        if context.sizeof() <= CACHED_BYTES_MAX {
            SPARE.set(Some(context));
        }
        Ok(self.out)
    }
}

fn take_context(level: i32) -> io::Result<CCtx<'static>> {
    let mut context = SPARE.take().unwrap_or_default();
    checked(context.reset(ResetDirective::SessionAndParameters))?;
    checked(context.set_parameter(CParameter::CompressionLevel(level)))?;
    Ok(context)
}

fn streaming_context(level: i32) -> io::Result<CCtx<'static>> {
    let mut context = take_context(level)?;
    if level > UNLIMITED_LEVEL_MAX {
        for limit in STREAM_LIMITS {
            checked(context.set_parameter(limit))?;
        }
    }
    Ok(context)
}

fn stream(context: &mut CCtx<'_>, bytes: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
    let mut input = InBuffer::around(bytes);
    while input.pos() < bytes.len() {
        checked(context.compress_stream(&mut spare_capacity(out), &mut input))?;
    }
    Ok(())
}

/// A buffer that appends to `out`.
fn spare_capacity(out: &mut Vec<u8>) -> OutBuffer<'_, Vec<u8>> {
    out.reserve(BLOCK_BYTES / 4);
    let end = out.len();
    OutBuffer::around_pos(out, end)
}

fn checked(result: SafeResult) -> io::Result<usize> {
    result.map_err(|code| io::Error::other(zstd_safe::get_error_name(code)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoder_with(level: i32, bytes: usize) -> ZstdEncoder {
        let mut encoder = ZstdEncoder::new(level, Vec::new());
        encoder.write_all(&vec![7; bytes]).unwrap();
        encoder
    }

    #[test]
    fn no_level_needs_a_large_context() {
        for level in [-131_072].into_iter().chain(0..=22) {
            let State::Streaming(context) = encoder_with(level, BLOCK_BYTES).state else {
                panic!("a whole block is streamed");
            };
            assert!(context.sizeof() < 13 << 20, "{level}: {}", context.sizeof());
        }
    }

    #[test]
    fn a_thread_keeps_only_a_small_context() {
        for (level, bytes, is_kept) in [
            (3, 10, true),
            (3, 1 << 20, true),
            (22, 10, true),
            (22, BLOCK_BYTES, false),
        ] {
            encoder_with(level, bytes).finish().unwrap();
            assert_eq!(SPARE.take().is_some(), is_kept, "{level}, {bytes}");
        }
    }
}
