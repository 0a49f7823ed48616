//! Keeps a voter whose disk was replaced from electing a leader that lacks committed records.
//!
//! A static voter is *blank* if it starts with neither a record nor a `quorum-state` file. Either the cluster is new, or
//! the voter has lost records that it and only one other voter had committed. Only a dynamic quorum can tell, because a
//! new disk has another directory id. With its empty log, the voter would grant its vote to any candidate.
//!
//! So a blank voter takes part only in an election among empty logs. Whichever of these comes first ends that state:
//! - It votes for an empty candidate, or becomes one. A majority is then empty, so the cluster is new. The voter is an
//!   ordinary one from then on, because it must be able to elect a leader that failed before it replicated anything.
//! - It learns of a leader, or of a candidate with records. It then abstains like a voter with a damaged log, until it
//!   has caught up (`damaged.rs`).
//!
//! No `quorum-state` file is written meanwhile, so the voter is still blank after a restart.

use milena_base::{Now, Offset, Plant, planted, reached};

use super::Raft;
use crate::log::Fault;
use crate::message::Effect;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Blankness {
    /// The voter does not know yet whether the cluster is new.
    Blank,
    /// It has found a leader, and fetches the log. That is normal, so the operator gets no message.
    FirstCopy,
    Ended,
}

impl Raft {
    pub(super) fn is_blank(&self) -> bool {
        self.blankness == Blankness::Blank
    }

    /// Whether a replica without a `quorum-state` file is blank. With one or two voters, each has all committed
    /// records, so any candidate may lead. No election would be possible without this vote either.
    pub(super) fn starts_blank(&self) -> bool {
        let voters = self.control.voters();
        self.control.kraft_version() == 0
            && self.is_voter()
            && voters.majority() < voters.len()
            && self.log.end_offset() == Offset::ZERO
            && !self.log.has_lost_records()
            && !planted(Plant::BlankVoterVotes)
    }

    /// Ends the blank state if the new role has a vote or a leader.
    pub(super) fn end_blank_by_role(&mut self) -> Result<(), Fault> {
        if !self.is_blank() {
            return Ok(());
        }
        if self.role.voted().is_some() {
            self.blankness = Blankness::Ended;
        } else if self.role.leader(self.config.node).is_some() {
            self.log.set_records_lost()?;
            self.blankness = Blankness::FirstCopy;
        }
        Ok(())
    }

    /// Ends the blank state because a candidate has records. An election among empty logs could now discard those, so
    /// this replica ends its own too.
    pub(super) fn end_blank_by_candidate(
        &mut self,
        now: Now,
        out: &mut Vec<Effect>,
    ) -> Result<(), Fault> {
        reached("a voter with an empty log is asked to elect one with records");
        self.log.set_records_lost()?;
        self.blankness = Blankness::Ended;
        out.push(Effect::Notice(
            "this controller's metadata log is empty, but another one has records, so it takes no part in elections \
             until it has caught up with a leader. Start the other controllers. If a majority of them has lost its \
             disks, run milena recover-quorum"
                .to_owned(),
        ));
        self.become_unattached(self.epoch, now, out)
    }
}
