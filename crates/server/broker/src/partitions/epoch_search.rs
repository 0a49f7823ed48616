//! Finds the last leader epoch of a log, and the ends of its uncommitted epochs, for the controller's comparison of logs.
//!
//! The search only asks where an epoch ends, which is all that a Fetch request can tell about another broker's log. A
//! broker describes its own logs with the same search, so that both kinds of reports are comparable.
//!
//! A *leader epoch* numbers the terms of a partition's leaders. A log is *emptied* if retention or DeleteRecords has
//! removed all its records.

use std::ops::ControlFlow;

use milena_base::{Plant, planted};
use milena_controller::{EpochEnd, LogEnd, UNCOMMITTED_ENDS_MAX};

/// A log that ends at 0 has neither a start offset nor an epoch to search for.
pub(crate) const EMPTY_LOG: LogEnd = LogEnd {
    epoch: -1,
    offset: 0,
    start_offset: 0,
    high_watermark: 0,
    has_lost_records: false,
    recorded_start: 0,
    uncommitted_ends: Vec::new(),
};

/// Searches for the epoch of a log's last record, which is the earliest epoch that ends at the log end offset. Later
/// epochs belong to leaders that wrote nothing, and do not show which replica has more records.
///
/// In an emptied log, every epoch ends at the log end offset. In that case the result is the latest epoch that the log
/// knows, or −1.
#[derive(Clone, Debug)]
pub(crate) struct EpochSearch {
    start_offset: i64,
    end_offset: i64,
    /// The highest one in any response.
    high_watermark: i64,
    /// This epoch and all earlier ones end before the log does, or are known to an emptied log. Initially −1.
    lower_epoch: i32,
    /// The earliest probed epoch for which that is not true.
    upper_epoch: i32,
    /// The epoch that the broker returned for `upper_epoch`, if the log knows it.
    found_epoch: Option<i32>,
    /// The result is usually one of the latest epochs, so the search descends from there in growing steps.
    stride: i32,
    /// The epoch to name in the next fetch.
    pub probe_epoch: i32,
    /// The response to the probe of `lower_epoch`.
    lower_end: Option<Probe>,
    /// The result so far, once the last epoch is known and the earlier ones are probed.
    log: Option<LogEnd>,
}

/// The response to a probe: the end of the last epoch up to the probed one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Probe {
    pub end: EpochEnd,
    pub high_watermark: i64,
}

/// Describes a log of this broker exactly as a query would. `probe` returns `None` for an epoch that is later than all
/// epochs of the log.
pub(crate) fn describe_local_log(
    start_offset: i64,
    end_offset: i64,
    leader_epoch: i32,
    probe: impl Fn(i32) -> Option<Probe>,
) -> LogEnd {
    if end_offset == 0 {
        return EMPTY_LOG;
    }
    let mut search = EpochSearch::new(start_offset, end_offset, leader_epoch);
    // Each probe narrows the range of epochs, or adds one of a limited number of ends.
    loop {
        let response = probe(search.probe_epoch);
        match search.on_probe_response(response) {
            ControlFlow::Break(log) => return log,
            ControlFlow::Continue(next) => search = next,
        }
    }
}

impl EpochSearch {
    pub fn new(start_offset: i64, end_offset: i64, leader_epoch: i32) -> EpochSearch {
        // Only the simulator enables this bug, to show that it detects the election of a stale replica.
        let start_offset = if planted(Plant::EmptiedLogLoses) {
            0
        } else {
            start_offset.min(end_offset)
        };
        let search = EpochSearch {
            start_offset,
            end_offset,
            high_watermark: start_offset,
            lower_epoch: -1,
            upper_epoch: leader_epoch.saturating_add(1).max(1),
            found_epoch: None,
            stride: 1,
            probe_epoch: 0,
            lower_end: None,
            log: None,
        };
        search.with_next_probe()
    }

    fn with_next_probe(mut self) -> EpochSearch {
        let middle = self.lower_epoch + (self.upper_epoch - self.lower_epoch) / 2;
        self.probe_epoch = middle.max(self.upper_epoch.saturating_sub(self.stride));
        self.stride = self.stride.saturating_mul(2);
        self
    }

    /// `response` is `None` if the probed epoch is later than all epochs of the log.
    pub fn on_probe_response(
        mut self,
        response: Option<Probe>,
    ) -> ControlFlow<LogEnd, EpochSearch> {
        if let Some(log) = self.log.take() {
            return self.add_earlier_epoch(log, response);
        }

        if let Some(probe) = response {
            self.high_watermark = self.high_watermark.max(probe.high_watermark);
        }
        let is_emptied = self.start_offset >= self.end_offset;
        match response {
            Some(probe) if probe.end.offset < self.end_offset || is_emptied => {
                self.lower_epoch = self.probe_epoch;
                self.lower_end = response.filter(|_| !is_emptied);
            }
            _ => {
                self.upper_epoch = self.probe_epoch;
                self.found_epoch = response.map(|probe| probe.end.epoch);
            }
        }
        if self.lower_epoch + 1 < self.upper_epoch {
            return ControlFlow::Continue(self.with_next_probe());
        }

        let log = LogEnd {
            epoch: self.found_epoch.unwrap_or(self.lower_epoch),
            offset: self.end_offset,
            start_offset: self.start_offset,
            high_watermark: self.high_watermark,
            has_lost_records: false,
            recorded_start: 0,
            uncommitted_ends: Vec::new(),
        };
        let previous = self.lower_end;
        self.add_earlier_epoch(log, previous)
    }

    /// Adds the end of an epoch unless the records after it are committed, and then probes the epoch before it.
    fn add_earlier_epoch(
        mut self,
        mut log: LogEnd,
        response: Option<Probe>,
    ) -> ControlFlow<LogEnd, EpochSearch> {
        let is_uncommitted = |probe: &Probe| (0..=probe.end.offset).contains(&probe.high_watermark);
        let Some(Probe { mut end, .. }) = response.filter(is_uncommitted) else {
            return ControlFlow::Break(log);
        };
        if end.offset <= self.start_offset {
            // A broker then repeats the probed epoch, although the log has no record of it or of an earlier one.
            end.epoch = -1;
        }
        log.uncommitted_ends.push(end);
        if end.epoch <= 0 || log.uncommitted_ends.len() == UNCOMMITTED_ENDS_MAX {
            return ControlFlow::Break(log);
        }

        self.probe_epoch = end.epoch - 1;
        self.log = Some(log);
        ControlFlow::Continue(self)
    }
}
