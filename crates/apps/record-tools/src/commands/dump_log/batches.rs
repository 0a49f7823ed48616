//! Dumps segments and snapshots batch by batch.

use std::fmt::Write as _;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use milena_cli::output::{self, out};
use milena_cli::progress::Progress;
use milena_records::{
    Batch, BatchHeader, Field, LOG_OVERHEAD_BYTES, Limits, Piece, Record, RecordError,
    RecordOutline, Scan, increment_sequence,
};

use super::decode::{Decoder, control};
use super::indexes::Findings;
use super::{absolute, base_offset, with_path};

/// The first bytes of a batch, with its length and format.
const PREFIX_BYTES: usize = LOG_OVERHEAD_BYTES + 5;

/// The text of a batch is printed whenever it has reached this size.
const TEXT_BYTES_MAX: usize = 1 << 20;

/// A file of batches that is read one batch at a time.
pub struct Batches {
    file: File,
    pub position: u64,
    end: u64,
}

impl Batches {
    /// Reads from `position` to `end`.
    pub fn open(path: &Path, position: u64, end: u64) -> Result<Batches, String> {
        let file = File::open(path).map_err(|error| with_path(path, error))?;
        let length = file
            .metadata()
            .map_err(|error| with_path(path, error))?
            .len();
        let end = end.min(length);
        Ok(Batches {
            file,
            position,
            end,
        })
    }

    /// The number of trailing bytes that are not valid batches.
    pub fn remaining(&self) -> u64 {
        self.end.saturating_sub(self.position)
    }

    /// The next complete batch; `None` if there is no further valid batch.
    pub fn next(&mut self) -> Result<Option<Batch>, String> {
        if self.remaining() < PREFIX_BYTES as u64 {
            return Ok(None);
        }
        let mut prefix = [0; PREFIX_BYTES];
        let read = self.file.read_exact_at(&mut prefix, self.position);
        read.map_err(|error| error.to_string())?;
        let length = i32::from_be_bytes([prefix[8], prefix[9], prefix[10], prefix[11]]);
        let size = i64::from(length) + LOG_OVERHEAD_BYTES as i64;
        if length <= 0 || size as u64 > self.remaining() {
            return Ok(None);
        }
        let mut bytes = vec![0; size as usize];
        let read = self.file.read_exact_at(&mut bytes, self.position);
        read.map_err(|error| error.to_string())?;
        let batch = Batch::parse(bytes.into()).map_err(|error| error.to_string())?;
        self.position += size as u64;
        Ok(Some(batch))
    }
}

/// Options for printing a file of batches.
pub struct Dump {
    pub deep: bool,
    pub print_data: bool,
    pub skip_metadata: bool,
    pub bytes_max: i32,
    pub decoder: Decoder,
}

impl Dump {
    pub fn file(&self, path: &Path, findings: &mut Findings) -> Result<(), String> {
        out(format_args!("{}\n", file_heading(path)?));
        let mut batches = Batches::open(path, 0, self.bytes_max as u64)?;
        let mut last_offset = None;
        let progress = Progress::start(&format!("Reading {}", path.display()));
        let total = batches.remaining();
        loop {
            let position = batches.position;
            progress.set(position, total);
            let batch = match batches.next() {
                Ok(Some(batch)) => batch,
                Ok(None) => break,
                Err(reason) => {
                    output::err(format_args!(
                        "{}\n",
                        with_path(path, format_args!("at position {position}: {reason}"))
                    ));
                    break;
                }
            };
            let mut text = batch_line(&batch, position);
            if self.deep {
                self.records(&batch, path, &mut last_offset, findings, &mut text);
            }
            out(text);
        }
        if batches.remaining() > 0 && self.bytes_max == i32::MAX {
            let name = path.file_name().unwrap_or_default().display();
            let rest = batches.remaining();
            out(format_args!(
                "Found {rest} invalid bytes at the end of {name}\n"
            ));
        }
        Ok(())
    }

    fn records(
        &self,
        batch: &Batch,
        path: &Path,
        last_offset: &mut Option<i64>,
        findings: &mut Findings,
        text: &mut String,
    ) {
        let header = batch.header();
        let limits = Limits::default();
        let mut scan = batch.scan(limits);
        let mut old = batch.old_messages(limits);
        // A record is held in memory only if its contents are printed.
        let mut contents = (self.print_data || header.is_control()).then(|| batch.records(limits));
        while let Some(read) = next_with_names(&mut scan) {
            let (outline, names) = match read {
                Ok(read) => read,
                Err(error) => return output::err(format_args!("{}\n", with_path(path, error))),
            };
            let offset = outline.offset.0;
            if let Some(last) = last_offset.filter(|last| offset != last + 1) {
                findings.gap(&absolute(path), last, offset);
            }
            *last_offset = Some(offset);
            if !self.skip_metadata {
                text.push_str(&outline_text(header, &outline));
                let _ = match old.as_mut().and_then(|old| old.next()?.ok()) {
                    Some(old) => write!(text, " isValid: {} crc: {}", old.is_intact(), old.crc()),
                    None => write!(
                        text,
                        " sequence: {} headerKeys: [{names}]",
                        sequence(header, offset)
                    ),
                };
            }
            if let Some(record) = contents.as_mut().and_then(|records| records.next()?.ok()) {
                self.contents(header, &record, text);
            }
            text.push('\n');
            if text.len() >= TEXT_BYTES_MAX {
                out(std::mem::take(text));
            }
        }
    }

    fn contents(&self, header: &BatchHeader, record: &Record, text: &mut String) {
        if header.is_control() {
            if !self.skip_metadata {
                text.push_str(&control(record));
            }
            return;
        }
        let mut prefix = if self.skip_metadata { "| " } else { " " };
        let (key, payload) = self.decoder.show(record);
        if let Some(key) = key {
            let _ = write!(text, "{prefix}key: {key}");
            prefix = " ";
        }
        if let Some(payload) = payload {
            let _ = write!(text, "{prefix}payload: {payload}");
        }
    }
}

/// The next record, and the keys of its headers, separated by commas.
fn next_with_names(scan: &mut Scan) -> Option<Result<(RecordOutline, String), RecordError>> {
    let mut names = Vec::new();
    let outline = scan.next_with(|piece| match piece {
        Piece::Length(Field::HeaderKey, _) => names.push(b','),
        Piece::Bytes(Field::HeaderKey, bytes) => names.extend_from_slice(bytes),
        _ => {}
    })?;
    let names = String::from_utf8_lossy(names.get(1..).unwrap_or_default());
    Some(outline.map(|outline| (outline, names.into_owned())))
}

fn outline_text(header: &BatchHeader, outline: &RecordOutline) -> String {
    format!(
        "| offset: {} {}: {} keySize: {} valueSize: {}",
        outline.offset.0,
        header.timestamp_type().name(),
        outline.timestamp.0,
        outline.key_bytes,
        outline.value_bytes,
    )
}

fn sequence(header: &BatchHeader, offset: i64) -> i32 {
    match header.base_sequence() {
        base if base >= 0 => {
            increment_sequence(base, offset.wrapping_sub(header.base_offset_raw()) as i32)
        }
        _ => milena_records::NO_SEQUENCE,
    }
}

/// The lines that Kafka prints before the batches.
fn file_heading(path: &Path) -> Result<String, String> {
    let name = path
        .file_name()
        .and_then(|name| name.to_str())
        .unwrap_or_default();
    let Some(stem) = name.strip_suffix(".checkpoint") else {
        return Ok(format!("Log starting offset: {}", base_offset(path)?));
    };
    if stem == "bootstrap" {
        return Ok("KRaft bootstrap snapshot".to_string());
    }
    let parts = stem.split_once('-').and_then(|(offset, epoch)| {
        Some((offset.parse::<i64>().ok()?, epoch.parse::<i32>().ok()?))
    });
    match parts {
        Some((offset, epoch)) => Ok(format!("Snapshot end offset: {offset}, epoch: {epoch}")),
        None => Err(with_path(path, "not a valid snapshot file name")),
    }
}

fn batch_line(batch: &Batch, position: u64) -> String {
    let header = batch.header();
    let codec = header.compression().map_or("unknown", |codec| codec.name());
    let head = if header.is_old() {
        format!("offset: {}", header.last_offset().0)
    } else {
        batch_head(header)
    };
    format!(
        "{head} position: {position} {}: {} size: {} magic: {} compresscodec: {codec} crc: {} isvalid: {}\n",
        header.timestamp_type().name(),
        header.max_timestamp_raw(),
        batch.bytes().len(),
        header.magic(),
        header.crc(),
        batch.check_crc().is_ok(),
    )
}

fn batch_head(header: &BatchHeader) -> String {
    let horizon = match header.delete_horizon() {
        Some(time) => format!("OptionalLong[{}]", time.0),
        None => "OptionalLong.empty".to_string(),
    };
    format!(
        "baseOffset: {} lastOffset: {} count: {} baseSequence: {} lastSequence: {} producerId: {} producerEpoch: {} \
         partitionLeaderEpoch: {} isTransactional: {} isControl: {} deleteHorizonMs: {horizon}",
        header.base_offset_raw(),
        header.last_offset().0,
        header.count(),
        header.base_sequence(),
        header.last_sequence(),
        header.producer_id(),
        header.producer_epoch(),
        header.leader_epoch_raw(),
        header.is_transactional(),
        header.is_control(),
    )
}
