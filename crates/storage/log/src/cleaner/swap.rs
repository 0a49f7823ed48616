//! Puts a cleaned segment in the place of the old ones. `log/swap.rs` has the steps.

use std::sync::Arc;

use milena_base::Now;

use super::{Cleaning, Phase};
use crate::error::Fault;
use crate::log::Log;

impl Log {
    /// Replaces the old segments by the one that the last step has completed. Returns `false` if the log has lost some
    /// of the old segments or records meanwhile, or if a file of the new one is missing. The caller then abandons the
    /// cleaning, and calls [`Log::complete_swap`].
    ///
    /// This takes no sync. The next step renames the files and is [`Ready`](super::CleanStep::Ready) again, so that
    /// another call ends the swap.
    pub fn replace_segments(&mut self, cleaning: &mut Cleaning, now: Now) -> Result<bool, Fault> {
        self.check_writable()?;
        cleaning.swap = None;
        self.complete_swap()?;
        if cleaning.is_outdated() {
            return Ok(false);
        }
        let Phase::Copying { current, .. } = &mut cleaning.phase else {
            return Ok(true);
        };
        let Some(copying) = current.take_if(|copying| copying.is_ready) else {
            return Ok(true);
        };
        let old = &cleaning.view[copying.group.clone()];
        let Some(swap) = self.prepare_swap(old, Arc::clone(&copying.target))? else {
            *current = Some(copying);
            return Ok(false);
        };

        // All records that the cleaning has read are durable, which a gap requires.
        self.allow_gaps(swap.next_base)?;
        for segment in old {
            let pinned = segment.pin_files();
            self.guard(pinned)?;
        }
        cleaning.swap = Some(self.begin_swap(swap, now));
        Ok(true)
    }
}
