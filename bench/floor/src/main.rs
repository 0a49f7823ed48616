//! Measures the work that no broker can avoid for the batches of one topic, each step alone.
//!
//!   floor plain|tls REPLICAS SCRATCH_DIRECTORY SEGMENT…
//!
//! It prints the CPU seconds of each step as one JSON object. A step's input is in the CPU's cache, as it is in a broker.
//! Each replica receives and writes the batches. Only the leader checks them, and it sends them to each follower.

mod codec;

use std::fs::{self, File};
use std::hint::black_box;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use crc_fast::CrcAlgorithm;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use rustix::time::{ClockId, clock_gettime};

/// Positions in a record batch.
const LENGTH_END: usize = 12;
const ATTRIBUTES: usize = 21;
const RECORDS: usize = 61;
const PASSES: usize = 4;
const READ_BYTES: usize = 256 * 1024;
const TLS_RECORD_BYTES: usize = 16 * 1024;

/// A batch, and the index of its segment.
type Batch<'a> = (usize, &'a [u8]);

fn main() -> io::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [protocol, replicas, scratch, paths @ ..] = &arguments[..] else {
        return Err(io::Error::other(
            "usage: floor plain|tls REPLICAS SCRATCH_DIRECTORY SEGMENT…",
        ));
    };
    let replicas: u32 = replicas.parse().map_err(io::Error::other)?;
    let segments = paths.iter().map(fs::read).collect::<io::Result<Vec<_>>>()?;
    let batches = interleaved(&segments);
    let bytes = batches.iter().map(|(_, batch)| batch.len()).sum();
    let encrypted = if protocol == "tls" { bytes } else { 0 };
    let (files, scratch) = (segments.len(), Path::new(scratch));
    let steps = [
        ("receive", best(|| receive(bytes))? * replicas),
        ("decrypt", best(|| Ok(decrypt(encrypted)))?),
        ("checksum", best(|| checksum(&batches))?),
        ("decompress", best(|| decompress(&batches))?),
        (
            "write",
            best(|| write(&batches, files, scratch))? * replicas,
        ),
        ("send", best(|| (1..replicas).map(|_| send(paths)).sum())?),
    ];
    let steps = steps.map(|(name, time)| format!("\"{name}\": {}", time.as_secs_f64()));
    println!("{{{}}}", steps.join(", "));
    Ok(())
}

/// The shortest of several passes. In a virtual machine, a first pass can pay for pages that the host had reclaimed.
fn best(pass: impl Fn() -> io::Result<Duration>) -> io::Result<Duration> {
    (0..PASSES).try_fold(Duration::MAX, |best, _| Ok(best.min(pass()?)))
}

/// Takes one batch from each segment in turn, as a producer fills its partitions.
fn interleaved(segments: &[Vec<u8>]) -> Vec<Batch<'_>> {
    let mut batches = Vec::new();
    for (index, segment) in segments.iter().enumerate() {
        let mut rest = &segment[..];
        let next = || {
            let length = u32::from_be_bytes(*rest.get(..LENGTH_END)?.last_chunk()?);
            rest.split_off(..LENGTH_END + length as usize)
        };
        let turns = std::iter::from_fn(next).enumerate();
        batches.extend(turns.map(|(turn, batch)| (turn, (index, batch))));
    }
    batches.sort_by_key(|(turn, _)| *turn);
    batches.into_iter().map(|(_, batch)| batch).collect()
}

fn thread_cpu() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// The receiver's CPU time for a stream on loopback.
fn receive(bytes: usize) -> io::Result<Duration> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let mut sending = TcpStream::connect(listener.local_addr()?)?;
    let (mut receiving, _) = listener.accept()?;
    let sender = thread::spawn(move || {
        let piece = vec![7; READ_BYTES];
        (0..bytes.div_ceil(READ_BYTES)).try_for_each(|_| sending.write_all(&piece))
    });
    let mut buffer = vec![1; READ_BYTES];
    let before = thread_cpu();
    while receiving.read(&mut buffer)? > 0 {}
    let time = thread_cpu() - before;
    sender.join().expect("the sender does not panic")?;
    Ok(time)
}

/// The sender's CPU time to send the segments from the page cache to a socket on loopback, without copying them.
fn send(paths: &[String]) -> io::Result<Duration> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let sending = TcpStream::connect(listener.local_addr()?)?;
    let (mut receiving, _) = listener.accept()?;
    let receiver = thread::spawn(move || {
        let mut buffer = vec![1; READ_BYTES];
        while receiving.read(&mut buffer)? > 0 {}
        io::Result::Ok(())
    });
    let before = thread_cpu();
    for path in paths {
        let segment = File::open(path)?;
        while rustix::fs::sendfile(&sending, &segment, None, READ_BYTES)? > 0 {}
    }
    let time = thread_cpu() - before;
    drop(sending);
    receiver.join().expect("the receiver does not panic")?;
    Ok(time)
}

/// The time to decrypt full TLS records with AES-256-GCM.
fn decrypt(bytes: usize) -> Duration {
    let key = UnboundKey::new(&AES_256_GCM, &[7; 32]).expect("the key has the right size");
    let key = LessSafeKey::new(key);
    let nonce = || Nonce::assume_unique_for_key([0; 12]);
    let mut record = vec![7; TLS_RECORD_BYTES];
    let mut time = Duration::ZERO;
    for _ in 0..bytes.div_ceil(TLS_RECORD_BYTES) {
        record.truncate(TLS_RECORD_BYTES);
        let sealed = key.seal_in_place_append_tag(nonce(), Aad::empty(), &mut record);
        sealed.expect("the record is short enough");
        let begun = Instant::now();
        let opened = key.open_in_place(nonce(), Aad::empty(), &mut record);
        time += begun.elapsed();
        opened.expect("the record is authentic");
    }
    time
}

/// The total time of `step` for all batches. It is elapsed time, because reading a CPU clock takes a system call, which
/// costs more than the checksum of a small batch.
fn time_each(
    batches: &[Batch<'_>],
    mut step: impl FnMut(usize, &[u8]) -> io::Result<()>,
) -> io::Result<Duration> {
    let (mut time, mut cached) = (Duration::ZERO, Vec::new());
    for (segment, batch) in batches {
        cached.clear();
        cached.extend_from_slice(batch);
        let begun = Instant::now();
        step(*segment, &cached)?;
        time += begun.elapsed();
    }
    Ok(time)
}

fn checksum(batches: &[Batch<'_>]) -> io::Result<Duration> {
    time_each(batches, |_, batch| {
        let covered = &batch[ATTRIBUTES..];
        black_box(crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, covered));
        Ok(())
    })
}

fn decompress(batches: &[Batch<'_>]) -> io::Result<Duration> {
    let codec_of = |batch: &[u8]| batch[ATTRIBUTES + 1] & 7;
    let mut compressed = batches.to_vec();
    compressed.retain(|(_, batch)| codec_of(batch) != 0);
    let mut decoder = codec::Decoder::new()?;
    time_each(&compressed, |_, batch| {
        decoder.decompress(codec_of(batch), &batch[RECORDS..])
    })
}

/// The time to append each batch to a file of its segment, in the page cache.
fn write(batches: &[Batch<'_>], segments: usize, directory: &Path) -> io::Result<Duration> {
    // The files have no names, so their pages are free again for the next pass.
    let create = |index: usize| {
        let path = directory.join(index.to_string());
        File::create_new(&path).and_then(|file| fs::remove_file(&path).map(|()| file))
    };
    let mut files = (0..segments).map(create).collect::<io::Result<Vec<_>>>()?;
    time_each(batches, |segment, batch| files[segment].write_all(batch))
}
