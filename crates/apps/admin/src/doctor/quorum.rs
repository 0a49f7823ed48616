//! The controller quorum: whether it has a leader, and whether it would survive the loss of another controller.

use milena_base::{ErrorCode, Uuid};
use milena_client::Error;

use super::{CommandLine, Report, pluralize};
use crate::Snapshot;
use crate::snapshot::{Quorum, ReplicaState};

const CHECK: &str = "quorum";
/// Followers fetch from the leader at least twice a second.
const SILENT_MS_MAX: i64 = 5_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VoterStatus {
    Leader,
    Follower,
    /// It fetches, but has not reached the end of the leader's log recently.
    Lagging,
    Offline,
    /// The node runs with a new metadata directory, so it is only an observer.
    Replaced,
}

/// The milliseconds since a timestamp of the leader. The leader's own entry holds its current time, so the local clock
/// does not matter.
pub(super) fn age_ms(quorum: &Quorum, timestamp: i64) -> i64 {
    let replicas = quorum.voters.iter().chain(&quorum.observers);
    let now = replicas.map(|replica| replica.last_fetch_timestamp).max();
    now.unwrap_or(timestamp).saturating_sub(timestamp)
}

pub fn voter_status(quorum: &Quorum, voter: &ReplicaState) -> VoterStatus {
    let is_recent = |timestamp| age_ms(quorum, timestamp) <= SILENT_MS_MAX;
    let replaces = |observer: &ReplicaState| {
        observer.replica_id == voter.replica_id
            && voter.replica_directory_id != Uuid::ZERO
            && observer.replica_directory_id != voter.replica_directory_id
            && observer.last_fetch_timestamp > voter.last_fetch_timestamp
            && is_recent(observer.last_fetch_timestamp)
    };
    if voter.replica_id == quorum.leader.0 {
        VoterStatus::Leader
    } else if is_recent(voter.last_caught_up_timestamp) {
        VoterStatus::Follower
    } else if is_recent(voter.last_fetch_timestamp) {
        VoterStatus::Lagging
    } else if quorum.observers.iter().any(replaces) {
        VoterStatus::Replaced
    } else {
        VoterStatus::Offline
    }
}

/// Whether no active controller responded, as opposed to a request that was denied or is not supported.
pub(super) fn is_unavailable(snapshot: &Snapshot) -> bool {
    snapshot.quorum.as_ref().is_err_and(|error| {
        let is_denied = error.code() == Some(ErrorCode::ClusterAuthorizationFailed);
        !is_denied && !matches!(error, Error::Unsupported { .. })
    })
}

/// Returns the quorum, or reports why it is unknown.
pub(super) fn quorum_or_report<'a>(
    snapshot: &'a Snapshot,
    report: &mut Report,
) -> Option<&'a Quorum> {
    match &snapshot.quorum {
        Ok(quorum) => return Some(quorum),
        Err(error) if is_unavailable(snapshot) => report.problem(
            CHECK,
            format!(
                "No active controller responds: the quorum{} has lost its majority or is overloaded, or the broker \
                 cannot reach it. Until it is back, no leader can be elected and no topic can be changed.",
                addresses(snapshot)
            ),
            remedy_without_controller(error),
        ),
        Err(error) => report.not_checked(CHECK, error),
    }
    None
}

/// A busy cluster times out in the same way as one without a quorum, and a recovery would discard its metadata. It is
/// therefore suggested only if a node has responded that there is no leader.
fn remedy_without_controller(error: &Error) -> &'static str {
    match error.code() {
        Some(ErrorCode::NotLeaderOrFollower | ErrorCode::NotController) => {
            "Start the stopped controllers. Only if the disks of a majority are lost, stop all controllers and \
             brokers, and follow docs/operations/recover-quorum.md to run recover-quorum on one node."
        }
        _ => {
            "Start the stopped controllers. If all are running, check their logs and their load, and try again."
        }
    }
}

/// The configured addresses of the controllers in parentheses, if a broker returned them.
fn addresses(snapshot: &Snapshot) -> String {
    let configs = snapshot.brokers.values().flat_map(|broker| &broker.configs);
    let keys = [
        "controller.quorum.voters",
        "controller.quorum.bootstrap.servers",
    ];
    let mut values = configs
        .flat_map(|configs| keys.map(|key| configs.value(key)))
        .flatten();
    let found = values.find(|value| !value.is_empty());
    found.map(|value| format!(" ({value})")).unwrap_or_default()
}

pub(super) fn check(snapshot: &Snapshot, command: CommandLine<'_>, report: &mut Report) {
    let Some(quorum) = quorum_or_report(snapshot, report) else {
        return;
    };
    let statuses = quorum
        .voters
        .iter()
        .map(|voter| (voter, voter_status(quorum, voter)));
    let failed: Vec<_> = statuses
        .filter(|(_, status)| !matches!(status, VoterStatus::Leader | VoterStatus::Follower))
        .collect();
    let voters = quorum.voters.len();
    let has_spare = voters - failed.len() > voters / 2 + 1;
    if failed.is_empty() && !has_spare && snapshot.brokers.len() > 1 {
        report.advice(
            CHECK,
            format!(
                "The cluster has {}: if one stops, no leader can be elected and no topic can be changed.",
                pluralize(voters, "controller", "controllers")
            ),
            "Run three controllers. In a dynamic quorum, add each with kafka-metadata-quorum add-controller.",
        );
    }
    let consequence = if has_spare {
        "The quorum can still tolerate another failure."
    } else {
        "The quorum cannot tolerate another failure."
    };
    for (voter, status) in failed {
        let (state, remedy) = diagnose(snapshot, voter, status, command);
        let id = voter.replica_id;
        report.problem(
            CHECK,
            format!("Controller {id} {state}. {consequence}"),
            remedy,
        );
    }
}

fn diagnose(
    snapshot: &Snapshot,
    voter: &ReplicaState,
    status: VoterStatus,
    command: CommandLine<'_>,
) -> (&'static str, String) {
    let id = voter.replica_id;
    let directory = voter.replica_directory_id;
    let tool = |arguments: &str| command("kafka-metadata-quorum", arguments);
    // A directory id can begin with a hyphen, so it is attached to its option.
    let remove = tool(&format!(
        "remove-controller --controller-id {id} --controller-directory-id={directory}"
    ));
    let start = "Start it, or check its log if it is running.";
    match status {
        VoterStatus::Replaced => (
            "is running with a new metadata directory, so it is an observer and does not vote",
            format!(
                "Remove the old voter with `{remove}`. Then run `{}` on node {id}, with that node's properties file.",
                tool("--command-config server.properties add-controller")
            ),
        ),
        VoterStatus::Lagging => (
            "has not caught up with the leader",
            format!(
                "If its lag in `{}` does not shrink, check its disk and network.",
                tool("describe --replication")
            ),
        ),
        _ if snapshot.feature("kraft.version") > 0 => (
            "is offline",
            format!("{start} If it is permanently lost, run `{remove}`."),
        ),
        _ => ("is offline", start.to_owned()),
    }
}
