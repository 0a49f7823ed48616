//! Lets a start notice a transaction index that has vanished, without reading the segment.
//!
//! A segment without aborted transactions has no such index, so its absence alone shows nothing, and `read_committed`
//! consumers would get the aborted records. A segment with an index therefore also has an *abort flag*: an empty file
//! such as `00000000000000001000.aborts`. A start rebuilds the indexes of a segment that has only the flag.
//!
//! A wrong flag costs one rebuild, and a start adds the missing ones. So flags need no sync of their own, a failure to
//! change one is ignored, and they may be left behind by Apache Kafka and older versions, which do not know them.

use milena_base::Offset;
use milena_disk::OpenMode;

use super::{Env, Segment};
use crate::names::leading_offset;

/// A later format needs another suffix.
const SUFFIX: &str = ".aborts";

/// The base offset of the segment, if this is the name of an abort flag.
pub(crate) fn parse_abort_flag(name: &str) -> Option<Offset> {
    leading_offset(name).filter(|_| name.ends_with(SUFFIX))
}

/// Creates or removes the flag of the segment at `base`. The caller holds the partition's lock.
pub(crate) fn set_abort_flag(env: &Env, base: Offset, has_aborts: bool) {
    let path = env.dir().join(format!("{:020}{SUFFIX}", base.0));
    let _ = if has_aborts {
        env.disk.open(&path, OpenMode::Create).map(drop)
    } else {
        env.disk.remove_file(&path)
    };
}

impl Segment {
    /// Removes the flag of a segment that is being deleted or replaced, if it has one.
    pub(crate) fn remove_abort_flag(&self) {
        if self.has_aborts() {
            set_abort_flag(&self.env, self.base, false);
        }
    }
}
