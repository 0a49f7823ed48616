//! Reports the progress of a restore, which can take many minutes.
//!
//! This crate prints nothing, so the command supplies a function that receives each change. Bytes are counted as well
//! as objects, because one object can hold a whole log.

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

/// The completed and the total work of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StepProgress {
    pub step: Step,
    pub done: usize,
    pub total: usize,
    /// The size of the batches that were read. One object can hold a whole log.
    pub bytes: u64,
}

impl StepProgress {
    fn new(step: Step, total: usize) -> StepProgress {
        StepProgress {
            step,
            done: 0,
            total,
            bytes: 0,
        }
    }
}

/// Passes each change to a function.
pub struct Progress {
    report: Box<dyn Fn(StepProgress)>,
    state: Cell<StepProgress>,
}

impl Progress {
    pub fn new(report: impl Fn(StepProgress) + 'static) -> Progress {
        Progress {
            report: Box::new(report),
            state: Cell::new(StepProgress::new(Step::ListSegments, 0)),
        }
    }

    pub(super) fn begin(&self, step: Step, total: usize) {
        self.state.set(StepProgress::new(step, total));
    }

    /// The total grows if a log has to be read again.
    pub(super) fn advance(&self) {
        self.update(|it| {
            it.done += 1;
            it.total = it.total.max(it.done);
        });
    }

    pub(super) fn add_bytes(&self, bytes: usize) {
        self.update(|it| it.bytes += bytes as u64);
    }

    /// The size of the batches that the current step has read.
    pub fn bytes(&self) -> u64 {
        self.state.get().bytes
    }

    fn update(&self, change: impl FnOnce(&mut StepProgress)) {
        let mut state = self.state.get();
        change(&mut state);
        self.state.set(state);
        (self.report)(state);
    }
}
