//! `kafka-metadata-shell`: a cluster's metadata as a tree of files, read from a snapshot or a segment of the metadata log.

mod commands;
mod nodes;
mod terminal;

use std::io::{BufRead, IsTerminal};
use std::path::Path;

use milena_base::Offset;
use milena_cli::flat;
use milena_cli::output::{self, Stop, out};
use milena_cli::subcommands::{Command, Tool, arg};
use milena_disk::{DirLock, Disk, OsDisk};
use milena_metadata::{Image, Loader};

use self::commands::{Outcome, Shell};
use self::nodes::Node;
use crate::shared::metadata_files::replay;

pub const TOOL: Tool = Tool {
    name: "kafka-metadata-shell",
    about: "Shows a cluster's metadata as a file tree. Runs the given command (ls, cat, find, tree), or starts an \
     interactive shell.",
    globals: &[],
    commands: &[Command {
        name: "run",
        help: "Shows a cluster's metadata as a file tree. Runs the given command (ls, cat, find, tree), or starts an \
         interactive shell.",
        args: &[arg(
            "snapshot",
            's',
            "Show the metadata in this .checkpoint or .log file of the metadata log.",
        )
        .required()],
    }],
};

pub fn main(args: Vec<String>) -> i32 {
    match run(&args) {
        Ok(()) => 0,
        Err(Stop::Status(status)) => status,
        Err(Stop::Usage(text)) => {
            output::err(format_args!("{text}\n"));
            1
        }
        Err(Stop::Message(text)) => {
            output::err(format_args!("Unexpected error: {text}\n"));
            1
        }
    }
}

/// Parses flags and the command after them. Flags after the command belong to the command.
fn parse(args: &[String]) -> Result<(String, Vec<String>), Stop> {
    let is_snapshot_flag = |flag: &String| matches!(&flag[..], "--snapshot" | "-s");
    let flags = match args.first() {
        Some(first) if is_snapshot_flag(first) => 2.min(args.len()),
        Some(first) if first.starts_with('-') => 1,
        _ => 0,
    };
    let mut words = args[flags..].to_vec();
    let mut flags = args[..flags].to_vec();
    // The snapshot may also be named after the command.
    if let Some(at) = words.iter().position(is_snapshot_flag) {
        flags.extend(words.drain(at..(at + 2).min(words.len())));
    }
    if flags.is_empty() {
        return Err(flat::usage_error(
            &TOOL,
            "argument --snapshot/-s is required",
        ));
    }
    let parsed = flat::parse(&TOOL, &flags, &[])?;
    let snapshot = parsed.value("snapshot").unwrap_or_default();
    Ok((snapshot.to_owned(), words))
}

fn run(args: &[String]) -> Result<(), Stop> {
    let (snapshot, words) = parse(args)?;
    let path = Path::new(&snapshot);
    let _lock = lock(path)?;
    let image = load(path)?;
    let mut shell = Shell::new(Node::root(&image));
    if !words.is_empty() {
        let outcome = shell.run(&words, false);
        out(outcome.text());
        return Ok(());
    }
    interactive(&mut shell)
}

/// Locks the log directory, which fails while a server uses it.
fn lock(snapshot: &Path) -> Result<Option<Box<dyn DirLock>>, Stop> {
    let parent = |path: &Path| path.parent().unwrap_or(path).to_owned();
    let directory = parent(&parent(snapshot));
    let file = directory.join(".lock");
    if !file.exists() {
        return Ok(None);
    }
    match OsDisk.lock(&file) {
        Ok(lock) => Ok(Some(lock)),
        Err(_) => Err(Stop::Message(format!(
            "Unable to lock {}. Please ensure that no broker or controller process is using this directory before proceeding.",
            directory.display()
        ))),
    }
}

/// The metadata that the file holds.
fn load(path: &Path) -> Result<Image, Stop> {
    let mut loader = Loader::default();
    replay(&mut loader, path, Offset::ZERO)?;
    Ok(loader.image().clone())
}

/// Reads commands until the end of input, or `exit`.
fn interactive(shell: &mut Shell) -> Result<(), Stop> {
    out("Loading...\nStarting...\n[ Kafka Metadata Shell ]\n");
    if std::io::stdin().is_terminal() && std::io::stdout().is_terminal() {
        return terminal::serve(shell).map_err(|error| Stop::Message(format!("terminal: {error}")));
    }
    let mut lines = std::io::stdin().lock().lines();
    loop {
        out(">> ");
        let Some(line) = lines.next() else {
            out("\n");
            return Ok(());
        };
        let line = line.map_err(|error| format!("standard input: {error}"))?;
        match shell.run_line(&line) {
            Outcome::Exit => return Ok(()),
            Outcome::Output(text) => out(text),
        }
    }
}
