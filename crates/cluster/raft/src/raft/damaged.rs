//! Keeps a voter out of elections if damage or a truncation has removed records that may be committed.
//!
//! The quorum may have committed those records with this voter and only one other. If it voted with its shorter log, a
//! candidate without the records could win. So it acts as an observer until it has reached the high watermark of a
//! leader. That covers everything that it has acknowledged, because it never follows a leader of an earlier epoch.

use milena_base::{Now, Offset, reached};

use super::Raft;
use super::blank::Blankness;
use crate::log::Fault;
use crate::message::Effect;

impl Raft {
    /// Whether this replica does not become a candidate even if it is a voter, and looks for a leader instead.
    ///
    /// That also applies to a *superseded* log, which is from before a quorum recovery (`superseded.rs`).
    pub(super) fn abstains(&self) -> bool {
        self.is_superseded() || self.log.has_lost_records()
    }

    /// Takes part in elections again if the log has reached the high watermark that the leader has just reported.
    pub(super) fn rejoin_if_caught_up(
        &mut self,
        high_watermark: Offset,
        now: Now,
        out: &mut Vec<Effect>,
    ) -> Result<(), Fault> {
        if !self.log.has_lost_records() {
            return Ok(());
        }

        let end = self.log.end_offset();
        // Offsets prove nothing until the last batch was compared with the leader's (`divergence.rs`). Neither does the
        // −1 that a new leader reports until it has committed a record of its epoch.
        let may_differ = self.fetch_position().compares_last_batch();
        if may_differ || !(Offset(1)..=end).contains(&high_watermark) {
            return Ok(());
        }

        reached("a replica with a damaged metadata log has caught up");
        self.log.flush(now)?;
        self.log.set_caught_up()?;
        if std::mem::replace(&mut self.blankness, Blankness::Ended) != Blankness::FirstCopy {
            out.push(Effect::Notice(format!(
                "the metadata log has all committed records again, up to offset {end}"
            )));
        }
        Ok(())
    }
}
