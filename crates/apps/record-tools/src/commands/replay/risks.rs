//! The wrong results that a replay could have. Each prevents the run, unless its flag accepts it.
//!
//! The whole run is refused, because the position passes a skipped dead letter for good.

use std::collections::BTreeMap;

use milena_client::replay::Risk;

use super::dead_letters;
use super::flags::Command;
use super::target::Target;

/// The flag that accepts a risk.
pub fn flag(risk: Risk) -> &'static str {
    match risk {
        Risk::CompactedTarget => "overwrite-keys",
        Risk::UndecidedOriginal | Risk::UnreadableOriginal => "send-unchecked",
        Risk::MissingOriginal | Risk::ReplacedOrigin => "send-without-original",
        Risk::ExpiredPosition => "send-old",
    }
}

fn describe(risk: Risk, count: u64, command: &Command, target: &Target) -> String {
    const IF_ABORTED: &str = "If it was aborted, the copy would commit it";
    const REPLACES: &str =
        "would replace the current value of each key, even if that is newer or was deleted";
    let letters = dead_letters(count);
    let Target { topic, origin, .. } = target;
    match (risk, &target.rules) {
        (Risk::CompactedTarget, Ok(_)) => {
            format!(
                "{topic} is compacted, so {letters} {REPLACES}. Choose another target with --to"
            )
        }
        (Risk::CompactedTarget, Err(error)) => format!(
            "The settings of {topic} cannot be read: {}. If it is compacted, {letters} {REPLACES}. The check requires \
                 DESCRIBE_CONFIGS",
            error.to_string().trim_end_matches('.')
        ),
        (Risk::UndecidedOriginal, _) => format!(
            "For {letters}, the original follows an open transaction in {origin}. {IF_ABORTED}. Wait until that \
                 transaction ends"
        ),
        (Risk::UnreadableOriginal, _) => format!(
            "For {letters}, the original cannot be read. {IF_ABORTED}. The check requires READ on {origin}, and its \
                 leaders"
        ),
        (Risk::MissingOriginal, _) => {
            format!("For {letters}, the original is deleted or its offset is unknown. {IF_ABORTED}")
        }
        (Risk::ReplacedOrigin, _) => format!(
            "{origin} has another record at the offset of an original, so it was created again or is not the origin. \
                 For {letters}, the original may therefore be unknown. {IF_ABORTED}"
        ),
        (Risk::ExpiredPosition, _) => format!(
            "No position is stored, and a replay more than offsets.retention.minutes ago may already have sent \
                 {letters}. Set the offsets of the group {} if it has",
            command.group_of(origin)
        ),
    }
}

/// The number of dead letters with each risk.
#[derive(Default)]
pub struct Risks(BTreeMap<Risk, u64>);

impl Risks {
    pub fn add(&mut self, risk: Risk) {
        *self.0.entry(risk).or_default() += 1;
    }

    /// One line for each risk that the command does not accept.
    pub fn describe_refused(&self, command: &Command, target: &Target) -> String {
        let refused = self
            .0
            .iter()
            .filter(|(risk, _)| !command.accepted_risks.contains(risk));
        let lines = refused.map(|(risk, count)| {
            format!(
                "Refused: {}. To send anyway, add --{}.\n",
                describe(*risk, *count, command, target),
                flag(*risk)
            )
        });
        lines.collect()
    }
}
