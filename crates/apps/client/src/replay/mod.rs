//! Decides whether a record may be sent again. `milena replay` and the console follow the same rules.
//!
//! A [`Defect`] always prevents the copy. A [`Risk`] prevents it unless the user accepts that risk.

mod replacement;
mod rules;

use milena_config::topic_policy::is_internal_topic;

pub use self::replacement::Replacement;
pub use self::rules::Rules;
use crate::consumer::ConsumerRecord;
use crate::originals::Outcome;
use crate::producer::Record;
use crate::{Error, dead_letter};

/// Fails if `target` must not receive copies. `dead_letter_topic` is where they come from, if they are dead letters.
pub fn check_target(target: &str, dead_letter_topic: Option<&str>) -> Result<(), Error> {
    let reason = if is_internal_topic(target) {
        format!("The topic {target} is internal")
    } else if dead_letter_topic == Some(target) {
        format!("The target {target} is the dead-letter topic itself")
    } else {
        return Ok(());
    };
    Err(Error::Config(reason))
}

/// Why a dead letter cannot be sent.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Defect {
    NoOrigin,
    /// A share group copies no payload by default. In a compacted topic, a record without a value deletes its key.
    NoValue,
    TooLargeToRead,
    InvalidHeader,
    Aborted,
    /// Two groups have failed on one record, or a write of its dead letter was retried.
    Repeated,
    TooLargeForTarget,
    NoKey,
    RejectedTimestamp,
}

impl Defect {
    pub fn in_contents(record: &ConsumerRecord, sends_tombstones: bool) -> Option<Defect> {
        let may_lack_value =
            sends_tombstones && record.key.is_some() && dead_letter::may_be_from_connect(record);
        if record.value.is_none() && !may_lack_value {
            return Some(Defect::NoValue);
        }
        let mut names = record
            .headers
            .iter()
            .map(|header| std::str::from_utf8(&header.key));
        names
            .any(|name| name.is_err())
            .then_some(Defect::InvalidHeader)
    }

    /// Why the copy must not be written, or would be rejected. `original` is the outcome of the record's original.
    pub fn in_copy(
        copy: &Record,
        original: Outcome,
        rules: &Result<Rules, Error>,
    ) -> Option<Defect> {
        if original == Outcome::Aborted {
            return Some(Defect::Aborted);
        }
        rules.as_ref().ok()?.rejection(copy)
    }
}

/// A wrong result that a copy could have.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Risk {
    CompactedTarget,
    UndecidedOriginal,
    UnreadableOriginal,
    MissingOriginal,
    /// The origin has other records at the offsets of the originals.
    ReplacedOrigin,
    /// The dead letter may have been sent under a position that has expired.
    ExpiredPosition,
}

impl Risk {
    pub const ALL: [Risk; 6] = [
        Risk::CompactedTarget,
        Risk::UndecidedOriginal,
        Risk::UnreadableOriginal,
        Risk::MissingOriginal,
        Risk::ReplacedOrigin,
        Risk::ExpiredPosition,
    ];

    /// The risks that follow from the target and from the original. Unknown rules may include compaction.
    pub fn of_copy(
        copy: &Record,
        original: Outcome,
        replacement: &Replacement,
        rules: &Result<Rules, Error>,
    ) -> Vec<Risk> {
        let may_be_compacted = !rules.as_ref().is_ok_and(|it| !it.is_compacted);
        let of_target = (may_be_compacted && copy.key.is_some()).then_some(Risk::CompactedTarget);
        let of_original = match original {
            Outcome::Committed | Outcome::Missing if replacement.is_detected() => {
                Some(Risk::ReplacedOrigin)
            }
            Outcome::Committed | Outcome::Aborted => None,
            Outcome::Undecided => Some(Risk::UndecidedOriginal),
            Outcome::Unreadable => Some(Risk::UnreadableOriginal),
            Outcome::Missing => Some(Risk::MissingOriginal),
        };
        of_target.into_iter().chain(of_original).collect()
    }
}
