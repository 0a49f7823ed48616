//! `kafka-dump-log`: segments, snapshots of the metadata, indexes and producer snapshots as text.

mod batches;
mod decode;
pub mod flags;
mod indexes;
mod remote;

use std::path::{Path, PathBuf};

use milena_cli::options::Options;
use milena_cli::output::{self, Stop, out};

use self::batches::Dump;
use self::decode::Decoder;
use self::indexes::{Findings, IndexMode};

pub fn main(args: Vec<String>) -> i32 {
    output::finish(&flags::SPEC, run(&args))
}

struct Command<'a> {
    /// Paths, separated by commas.
    files: &'a str,
    dump: Dump,
    index_mode: IndexMode,
}

impl<'a> Command<'a> {
    fn parse(options: &'a Options) -> Result<Command<'a>, Stop> {
        options.require(&["files"]).map_err(Stop::Usage)?;
        let decoder = decoder(options)?;
        let print_data = options.has("print-data-log") || decoder.is_internal();
        let dump = Dump {
            deep: print_data || options.has("deep-iteration"),
            print_data,
            skip_metadata: options.has("skip-record-metadata"),
            bytes_max: options.number::<i32>("max-bytes")?.unwrap_or(i32::MAX),
            decoder,
        };
        Ok(Command {
            files: options.value("files")?.unwrap_or_default(),
            dump,
            index_mode: index_mode(options),
        })
    }
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = flags::SPEC.parse(args)?;
    output::help_when_empty(&options)?;
    let command = Command::parse(&options)?;
    let mut findings = Findings::default();
    for file in command.files.split(',') {
        dump_file(
            Path::new(file.trim()),
            &command.dump,
            command.index_mode,
            &mut findings,
        )?;
    }
    output::err(format_args!("{}", findings.text()));
    Ok(0)
}

fn dump_file(
    file: &Path,
    dump: &Dump,
    index_mode: IndexMode,
    findings: &mut Findings,
) -> Result<(), String> {
    out(format_args!("Dumping {}\n", file.display()));
    let suffix = file.extension().and_then(|suffix| suffix.to_str());
    match suffix.unwrap_or_default() {
        "log" | "checkpoint" => dump.file(file, findings),
        "index" => indexes::offsets(file, index_mode, findings),
        "timeindex" => indexes::times(file, index_mode, findings),
        "snapshot" => indexes::producers(file),
        "txnindex" => indexes::transactions(file),
        _ => {
            output::err(format_args!("Ignoring unknown file {}\n", file.display()));
            Ok(())
        }
    }
}

fn index_mode(options: &Options) -> IndexMode {
    if options.has("index-sanity-check") {
        IndexMode::SanityCheck
    } else if options.has("verify-index-only") {
        IndexMode::Verify
    } else {
        IndexMode::Print
    }
}

fn decoder(options: &Options) -> Result<Decoder, String> {
    if options.has("offsets-decoder") {
        return Ok(Decoder::Offsets);
    }
    if options.has("transaction-log-decoder") {
        return Ok(Decoder::Transactions);
    }
    if options.has("cluster-metadata-decoder") {
        return Ok(Decoder::Metadata);
    }
    if options.has("share-group-state-decoder") {
        return Ok(Decoder::ShareState);
    }
    if options.has("remote-log-metadata-decoder") {
        return Ok(Decoder::RemoteLogMetadata);
    }
    let key = options.value("key-decoder-class")?.unwrap_or_default();
    let value = options.value("value-decoder-class")?.unwrap_or_default();
    Decoder::plain(key, value)
}

/// The number that a file's name begins with.
fn base_offset(file: &Path) -> Result<i64, String> {
    let name = file
        .file_name()
        .and_then(|name| name.to_str())
        .unwrap_or_default();
    let number = name.split('.').next().unwrap_or_default();
    let invalid = || format!("{}: the name does not begin with an offset", file.display());
    number.parse().map_err(|_| invalid())
}

/// The file of the same segment with another suffix.
fn sibling(file: &Path, suffix: &str) -> PathBuf {
    file.with_extension(suffix)
}

fn with_path(file: &Path, reason: impl std::fmt::Display) -> String {
    format!("{}: {reason}", file.display())
}

fn read(file: &Path) -> Result<Vec<u8>, String> {
    std::fs::read(file).map_err(|error| with_path(file, error))
}

/// Equivalent to Java's `getAbsolutePath`.
fn absolute(file: &Path) -> String {
    let path = std::path::absolute(file);
    path.unwrap_or_else(|_| file.to_path_buf())
        .display()
        .to_string()
}
