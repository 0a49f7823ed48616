//! The results of `--delete`.

use std::collections::BTreeSet;

use milena_base::ErrorCode;
use milena_cli::exceptions::exception;
use milena_cli::output::{self, out};
use milena_client::Error;
use milena_client::groups::GroupListing;

use super::Kind;

/// The groups that were deleted, and those that were not.
#[derive(Default)]
pub struct Deletions {
    deleted: Vec<String>,
    /// One line for each group that was not deleted.
    failures: String,
    any_remain: bool,
}

impl Deletions {
    /// Whether the group is listed as empty. Records a failure if not.
    pub fn check_empty(&mut self, kind: Kind, listed: &[GroupListing], id: &str) -> bool {
        let reason = match find(listed, id) {
            Some(group) if group.state == "Empty" => return true,
            Some(_) => {
                self.any_remain = true;
                let class = exception(ErrorCode::NonEmptyGroup);
                format!("{class}: {} group '{id}' is not EMPTY.", kind.name())
            }
            None if kind == Kind::Streams => format!(
                "java.lang.IllegalArgumentException: Group '{id}' does not exist or is not a streams group."
            ),
            None => {
                let class = exception(ErrorCode::GroupIdNotFound);
                format!("{class}: Group '{id}' is not a {} group.", kind.noun())
            }
        };
        self.fail(id, &reason);
        false
    }

    pub fn record(&mut self, id: &str, result: Result<(), Error>) {
        match result {
            Ok(()) => self.deleted.push(format!("'{id}'")),
            Err(error) => {
                self.any_remain |= !is_not_found(&error);
                self.fail(id, &output::with_exception(&error));
            }
        }
    }

    fn fail(&mut self, id: &str, reason: &str) {
        self.failures += &format!("* Group '{id}' could not be deleted due to: {reason}\n");
    }

    /// Prints the results. Returns true if none of the groups remain.
    pub fn print(self, kind: Kind) -> bool {
        let noun = kind.noun();
        let failures = self.failures;
        let deleted = self.deleted.join(", ");
        // Kafka's tool for streams groups quotes an empty list, and ends one more sentence with a period.
        let (none, period) = if kind == Kind::Streams {
            ("''", ".")
        } else {
            ("", "")
        };
        if failures.is_empty() {
            let deleted = if deleted.is_empty() { none } else { &deleted };
            out(format_args!(
                "Deletion of requested {noun} groups ({deleted}) was successful.\n"
            ));
            return true;
        }
        out(format_args!(
            "\nError: Deletion of some {noun} groups failed:\n{failures}"
        ));
        if !deleted.is_empty() {
            out(format_args!(
                "\nThese {noun} groups were deleted successfully: {deleted}{period}\n"
            ));
        }
        !self.any_remain
    }
}

/// The ids that are listed as empty groups.
pub fn empty_groups<'a>(listed: &[GroupListing], ids: &'a BTreeSet<String>) -> Vec<&'a str> {
    let is_empty = |id: &&str| find(listed, id).is_some_and(|group| group.state == "Empty");
    ids.iter().map(String::as_str).filter(is_empty).collect()
}

/// `listed` is sorted by id.
fn find<'a>(listed: &'a [GroupListing], id: &str) -> Option<&'a GroupListing> {
    let index = listed.partition_point(|group| group.id.as_str() < id);
    listed.get(index).filter(|group| group.id == id)
}

/// Whether the error means that the target of a deletion does not exist. Kafka's tool prints this as an error, but it
/// does not affect the exit status.
pub fn is_not_found(error: &Error) -> bool {
    use ErrorCode::{GroupIdNotFound, UnknownTopicOrPartition};
    matches!(
        error.code(),
        Some(GroupIdNotFound | UnknownTopicOrPartition)
    )
}
