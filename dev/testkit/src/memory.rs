//! Measures peak memory use, to check that decoders allocate only in proportion to their input.

/// The result of `peak_memory`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Peak {
    /// The most bytes that were allocated at one moment, beyond those allocated before.
    pub bytes: u64,
    /// The total number of allocations.
    pub allocations: u64,
}

/// Runs `work` and returns this thread's allocations during it. Other threads are ignored.
pub fn peak_memory(work: impl FnOnce()) -> Peak {
    let info = allocation_counter::measure(work);
    Peak {
        bytes: info.bytes_max,
        allocations: info.count_total,
    }
}

/// Runs `work` and returns this thread's net allocation in bytes: allocated minus freed.
pub fn retained_memory(work: impl FnOnce()) -> i64 {
    allocation_counter::measure(work).bytes_current
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retained_memory_excludes_earlier_allocations() {
        let (before, mut retained) = (vec![0_u8; 500], Vec::new());
        assert_eq!(retained_memory(|| retained = vec![0_u8; 3000]), 3000);
        assert_eq!(retained_memory(|| drop((before, retained))), -3500);
    }

    #[test]
    fn the_peak_includes_freed_memory() {
        let peak = peak_memory(|| {
            drop(Vec::<u8>::with_capacity(1000));
            drop(Vec::<u8>::with_capacity(3000));
        });
        assert_eq!((peak.bytes, peak.allocations), (3000, 2));
    }
}
