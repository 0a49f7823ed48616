//! Finds the named rare branches ([`milena_base::reached`]) in the source, and those that no seed reaches.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Branches that no plan reaches, each with its reason.
pub const NEVER: &[(&str, &str)] = &[
    ("a committed offset expires", "it takes a week"),
    (
        "a consumer group stays one because the change can't be recorded",
        GROUPS,
    ),
    ("a leader knows later epochs than the controller", OLDER),
    (
        "a leader sends batches of a later epoch than its own",
        "a fetch is read and answered in one step",
    ),
    (
        "a member does not give back its partitions in time",
        "the session of a silent member ends before",
    ),
    ("a metadata epoch was used twice", OLDER),
    (
        "a metadata transaction that its controller left open is aborted",
        "it is written when a cluster is new, and faults begin later",
    ),
    (
        "a mirror finds a gap at the end of a log",
        "no mirrored topic is compacted",
    ),
    (
        "a mirror finds that its source has diverged",
        "no mirrored topic allows unclean elections",
    ),
    ("a rebalance ends without any of its static members", STATIC),
    ("a request asks for more than a metadata batch holds", FEW),
    ("a static member's new id can't be recorded", STATIC),
    (
        "a transaction ends with the last epoch of its producer id",
        "it takes 32,767 transactions",
    ),
    ("a transactional id expires", "it takes a week"),
    ("an empty log directory where partitions lay", REFUSED),
    (
        "an empty log directory, and no metadata that tells of this node",
        REFUSED,
    ),
    (
        "an offset was committed since by somebody without a transaction",
        "no other client commits for the group of a transaction",
    ),
    ("many logs are closed together", FEW),
    ("many new logs get their topic's id together", FEW),
    (
        "partitions have a later producer epoch than the coordinator",
        "no plan loses committed records of the transaction log",
    ),
    ("quorum-state is older than the metadata log", OLDER),
    (
        "the checkpoint of the recovery points is damaged",
        "checkpoints are missing or older, never damaged",
    ),
    ("the leader has lost committed metadata", OLDER),
    (
        "the leader has lost records that a metadata snapshot of this node holds",
        OLDER,
    ),
    (
        "two nodes are named as leader of one epoch",
        "it would break a promise",
    ),
];

const GROUPS: &str = "the write of that one batch never fails in a plan";
const STATIC: &str = "no member of a group is static";
const FEW: &str = "there are only a few partitions";
const OLDER: &str =
    "the quorum's own log never comes back older: what it committed would not be for good";
const REFUSED: &str = "a node that refuses to start waits for a person";

/// The branch names that were neither reached nor listed as unreachable.
pub fn unreached(reached: &BTreeSet<&str>) -> io::Result<Vec<String>> {
    let mut named = named()?;
    named.retain(|name| !reached.contains(&**name));
    named.retain(|name| NEVER.iter().all(|(never, _)| never != name));
    Ok(named.into_iter().collect())
}

/// All branch names in the crates' sources.
pub fn named() -> io::Result<BTreeSet<String>> {
    let simulator = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut named = BTreeSet::new();
    let mut todo: Vec<PathBuf> = vec![simulator.join("src"), simulator.join("../../crates")];
    while let Some(path) = todo.pop() {
        if path.is_dir() && !path.ends_with("tests") {
            let entries = fs::read_dir(&path)?.map(|entry| entry.map(|entry| entry.path()));
            todo.extend(entries.collect::<io::Result<Vec<PathBuf>>>()?);
        } else if path.extension().is_some_and(|ending| ending == "rs") {
            named.extend(names_in(&fs::read_to_string(&path)?));
        }
    }
    Ok(named)
}

/// The branch names in one file, regardless of line breaks.
pub fn names_in(source: &str) -> impl Iterator<Item = String> {
    let lines = source
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"));
    let code: Vec<&str> = lines.collect();
    let code = code.join("\n");
    let calls: Vec<String> = code
        .split(concat!("reached", "("))
        .skip(1)
        .filter_map(|rest| rest.trim_start().strip_prefix('"')?.split_once('"'))
        .map(|(name, _)| name.to_owned())
        .collect();
    calls.into_iter()
}
