//! The states of a topic that `milena mirror` writes.

/// A topic passes through these states in order. The numbers are those of `MirrorState` in a Produce response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[repr(i8)]
pub enum MirrorState {
    /// An ordinary topic.
    #[default]
    Unmarked = 0,
    /// No client can write. The mirror has yet to confirm that no record arrived before the mark.
    Marked = 1,
    /// Only the mirror can write.
    Started = 2,
    /// Producers can write, and the mirror never can again.
    Promoted = 3,
}

impl MirrorState {
    /// `None` for −1, which is the value in a response that does not describe the log.
    pub fn from_id(id: i8) -> Option<MirrorState> {
        use MirrorState::{Marked, Promoted, Started, Unmarked};
        let mut all = [Unmarked, Marked, Started, Promoted].into_iter();
        all.find(|state| *state as i8 == id)
    }

    /// Whether ordinary producers are rejected.
    pub fn is_read_only(self) -> bool {
        matches!(self, MirrorState::Marked | MirrorState::Started)
    }
}
