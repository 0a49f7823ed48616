//! Tracks a partition's end offset by this node's clock, to estimate append times independently of producer timestamps.

/// The maximum number of samples per partition. Beyond it, older samples are thinned out.
const SAMPLES_MAX: usize = 32;
/// An append time is precise enough if it is known to ten seconds, or to a tenth of the record's age.
const EXACT_TOLERANCE_MS: i64 = 10_000;

/// An interval, in milliseconds since the Unix epoch, during which the end offset was `end_offset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Sample {
    end_offset: i64,
    from_ms: i64,
    until_ms: i64,
}

/// A partition's end offset samples. Both the offsets and the times increase.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EndOffsetHistory(Vec<Sample>);

/// When a record was appended, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AppendTime {
    pub at: i64,
    pub is_exact: bool,
}

impl EndOffsetHistory {
    /// The most recently observed end offset.
    pub fn end_offset(&self) -> Option<i64> {
        self.0.last().map(|sample| sample.end_offset)
    }

    /// Whether the end offset was observed at or after this time.
    pub(crate) fn is_observed_since(&self, time: i64) -> bool {
        self.0.last().is_some_and(|sample| sample.until_ms >= time)
    }

    /// Records the end offset at this time.
    pub(crate) fn record(&mut self, end_offset: i64, now: i64) {
        if self.end_offset().is_some_and(|last| last > end_offset) {
            // It was truncated, or is a new topic of the same name.
            self.0.clear();
        }
        match self.0.last_mut() {
            Some(last) if last.end_offset == end_offset => last.until_ms = last.until_ms.max(now),
            _ => self.0.push(Sample {
                end_offset,
                from_ms: now,
                until_ms: now,
            }),
        }
        self.downsample();
    }

    /// Records the timestamp of the record at `offset`, clamped by the observed end offsets.
    pub(crate) fn record_timestamp(&mut self, offset: i64, timestamp: i64) {
        let next = self.0.partition_point(|sample| sample.end_offset <= offset);
        let Some(after) = self.0.get(next).copied() else {
            return;
        };
        let before = next.checked_sub(1).map(|before| self.0[before]);
        let at = timestamp.min(after.from_ms);
        let at = before.map_or(at, |before| at.max(before.until_ms));
        let sample = |end_offset| Sample {
            end_offset,
            from_ms: at,
            until_ms: at,
        };
        if after.end_offset == offset + 1 {
            self.0[next].from_ms = at;
        } else {
            self.0.insert(next, sample(offset + 1));
        }
        match before {
            Some(before) if before.end_offset == offset => self.0[next - 1].until_ms = at,
            _ => self.0.insert(next, sample(offset)),
        }
        self.downsample();
    }

    /// Drops the samples that only cover records before `offset`.
    pub(crate) fn drop_before(&mut self, offset: i64) {
        let later = self.0.partition_point(|sample| sample.end_offset <= offset);
        self.0.drain(..later.saturating_sub(1));
    }

    /// When the record at `offset` was appended, or `None` if it does not exist yet.
    pub(crate) fn append_time(&self, offset: i64, now: i64) -> Option<AppendTime> {
        let next = self.0.partition_point(|sample| sample.end_offset <= offset);
        let after = self.0.get(next)?;
        let Some(before) = next.checked_sub(1).map(|before| self.0[before]) else {
            // The record predates the first sample.
            return Some(AppendTime {
                at: after.from_ms,
                is_exact: false,
            });
        };
        // Assume that records arrived evenly between two samples.
        let records = after.end_offset - before.end_offset;
        let span = after.from_ms - before.until_ms;
        let position = (offset - before.end_offset) as f64 + 0.5;
        let at = before.until_ms + (span as f64 * position / records as f64) as i64;
        Some(AppendTime {
            at,
            is_exact: span <= EXACT_TOLERANCE_MS.max((now - at) / 10),
        })
    }

    fn downsample(&mut self) {
        if self.0.len() <= SAMPLES_MAX {
            return;
        }
        let mut index = 0;
        self.0.retain(|_| {
            index += 1;
            index > SAMPLES_MAX / 2 || index % 2 == 1
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn append_time_of(end_history: &EndOffsetHistory, offset: i64, now: i64) -> (i64, bool) {
        let appended = end_history.append_time(offset, now).unwrap();
        (appended.at, appended.is_exact)
    }

    #[test]
    fn an_append_time_is_interpolated_between_two_samples() {
        let mut end_history = EndOffsetHistory::default();
        end_history.record(10, 1_000);
        end_history.record(10, 6_000);
        end_history.record(20, 11_000);
        assert_eq!(end_history.end_offset(), Some(20));
        assert_eq!(
            end_history.append_time(20, 11_000),
            None,
            "it is not there yet"
        );
        assert_eq!(append_time_of(&end_history, 10, 11_000), (6_250, true));
        assert_eq!(append_time_of(&end_history, 19, 11_000), (10_750, true));
        assert_eq!(
            append_time_of(&end_history, 9, 11_000),
            (1_000, false),
            "it was there before the first look"
        );
    }

    #[test]
    fn a_timestamp_is_clamped_by_the_samples() {
        let mut end_history = EndOffsetHistory::default();
        end_history.record(10, 100_000);
        end_history.record_timestamp(4, 50_000);
        assert_eq!(append_time_of(&end_history, 4, 100_000), (50_000, true));
        // A producer whose clock is ahead.
        end_history.record_timestamp(9, 900_000);
        assert_eq!(append_time_of(&end_history, 9, 100_000), (100_000, true));
        // A producer whose clock is behind. The record cannot be older than an earlier one.
        end_history.record_timestamp(6, 1);
        assert_eq!(append_time_of(&end_history, 6, 100_000), (50_000, true));
        assert_eq!(end_history.end_offset(), Some(10));
        assert!(
            end_history
                .0
                .is_sorted_by_key(|sample| (sample.end_offset, sample.from_ms))
        );
    }

    #[test]
    fn samples_are_bounded_and_stay_accurate_to_a_tenth() {
        let mut end_history = EndOffsetHistory::default();
        for second in 0..100_000 {
            end_history.record(second * 7, second * 1_000);
            assert!(end_history.0.len() <= SAMPLES_MAX);
        }
        let now = 100_000_000;
        for offset in [699_900, 690_000, 600_000] {
            let (found, _) = append_time_of(&end_history, offset, now);
            let error = (found - offset / 7 * 1_000).abs();
            assert!(error <= 2_000, "{offset}: {error} ms");
        }
        end_history.drop_before(699_000);
        assert!(end_history.0[0].end_offset <= 699_000 && end_history.0[1].end_offset > 699_000);
        end_history.record(3, now);
        assert_eq!(end_history.0.len(), 1, "the partition was truncated");
    }
}
