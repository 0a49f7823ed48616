//! Groups neighbouring segments, each of which becomes one segment. A group fits into `segment.bytes` and
//! `segment.index.bytes`, and spans at most 2³¹ offsets. The sizes before the cleaning count, as in Kafka
//! (`Cleaner.groupSegmentsBySize`).

use std::ops::Range;
use std::sync::Arc;

use milena_base::Offset;

use crate::options::LogOptions;
use crate::segment::Segment;

/// The groups of `segments`. `end` is the offset after the last segment.
pub(super) fn group(
    segments: &[Arc<Segment>],
    options: &LogOptions,
    end: Offset,
) -> Vec<Range<usize>> {
    let mut groups = Vec::new();
    let mut from = 0;
    while from < segments.len() {
        let mut sizes = Sizes::of(&segments[from]);
        let mut to = from + 1;
        while to < segments.len() {
            let next = segments.get(to + 1).map_or(end, |next| next.base());
            let spans = next - 1 - segments[from].base();
            let combined = sizes.plus(&segments[to]);
            // The distance does not matter for a segment without batches.
            let is_near = segments[to].size() == 0 || spans <= i64::from(i32::MAX);
            if !combined.fit(options) || !is_near {
                break;
            }
            sizes = combined;
            to += 1;
        }
        groups.push(from..to);
        from = to;
    }
    groups
}

#[derive(Clone, Copy)]
struct Sizes {
    log: u64,
    offsets: u64,
    times: u64,
}

impl Sizes {
    fn of(segment: &Segment) -> Sizes {
        let (offsets, times) = segment.index_bytes();
        Sizes {
            log: u64::from(segment.size()),
            offsets,
            times,
        }
    }

    fn plus(self, segment: &Segment) -> Sizes {
        let other = Sizes::of(segment);
        Sizes {
            log: self.log + other.log,
            offsets: self.offsets + other.offsets,
            times: self.times + other.times,
        }
    }

    fn fit(self, options: &LogOptions) -> bool {
        self.log <= u64::from(options.segment_bytes)
            && self.offsets <= u64::from(options.segment_index_bytes)
            && self.times <= u64::from(options.segment_index_bytes)
    }
}
