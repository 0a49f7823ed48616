//! Reports how far a restore is.

use std::cell::Cell;

/// The long steps of a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Counts tiered partitions.
    ListSegments,
    /// Counts the objects of backed-up logs.
    VerifyLogs,
    /// Counts those objects too.
    WriteLogs,
}

/// Passes the current step, the completed work and the total work to a function.
pub struct Progress {
    report: Box<dyn Fn(Step, usize, usize)>,
    state: Cell<(Step, usize, usize)>,
}

impl Progress {
    pub fn new(report: impl Fn(Step, usize, usize) + 'static) -> Progress {
        Progress {
            report: Box::new(report),
            state: Cell::new((Step::ListSegments, 0, 0)),
        }
    }

    pub(super) fn begin(&self, step: Step, total: usize) {
        self.state.set((step, 0, total));
    }

    /// The total grows if a log has to be read again.
    pub(super) fn advance(&self) {
        let (step, done, total) = self.state.get();
        let (done, total) = (done + 1, total.max(done + 1));
        self.state.set((step, done, total));
        (self.report)(step, done, total);
    }
}
