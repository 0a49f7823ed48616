//! Reads the batches of a replica's log for the checks.

use std::ops::Range;

use bytes::Bytes;
use milena_base::Offset;
use milena_broker::storage::Hosted;
use milena_records::{Batch, batches};

use super::{Check, may_have_gaps, violation};

const READ_BYTES: u32 = 1 << 20;

/// Every whole batch that begins at or after `from` and ends before `upto`, as stored.
pub fn walk(
    hosted: &Hosted,
    from: Offset,
    upto: Offset,
    mut body: impl FnMut(&Batch) -> Check,
) -> Check {
    let reader = hosted.partition.reader();
    let mut offset = from;
    while offset < upto {
        let unreadable = |error: String| {
            violation(
                "log-is-readable",
                format!("{}: {error}", hosted.partition.name),
            )
        };
        let slice = match reader.read(offset, READ_BYTES, upto, true) {
            Ok(slice) => slice,
            Err(error) => return unreadable(format!("{error:?}")),
        };
        let Some(file) = slice.file else {
            if may_have_gaps(hosted) {
                return Ok(()); // all remaining records were compacted away
            }
            return unreadable(format!("nothing at {offset} below {upto}"));
        };
        let bytes = match file.read() {
            Ok(bytes) => bytes,
            Err(error) => return unreadable(error.to_string()),
        };
        let before = offset;
        for batch in batches(Bytes::from(bytes)) {
            let batch = match batch {
                Ok(batch) => batch,
                Err(error) => return unreadable(format!("{error:?}")),
            };
            let (base, last) = (batch.header().base_offset(), batch.header().last_offset());
            if last >= upto {
                return Ok(());
            }
            offset = last + 1;
            if base >= from {
                body(&batch)?;
            }
        }
        if offset == before {
            return unreadable(format!("no batch at {offset}"));
        }
    }
    Ok(())
}

/// Like [`walk`]. If `is_damaged`, it omits invalid batches, and the rest of a segment that cannot be read.
pub fn walk_intact(
    hosted: &Hosted,
    is_damaged: bool,
    mut offsets: Range<Offset>,
    mut body: impl FnMut(&Batch) -> Check,
) -> Check {
    if !is_damaged || offsets.is_empty() {
        return walk(hosted, offsets.start, offsets.end, body);
    }
    let bases = hosted
        .partition
        .reader()
        .segment_sizes()
        .into_iter()
        .map(|(base, _)| base);
    let ends = Vec::from_iter(
        bases
            .filter(|base| offsets.contains(base))
            .chain([offsets.end]),
    );
    for end in ends {
        let walked = walk(hosted, offsets.start, end, |batch| {
            batch.check_crc().map_or(Ok(()), |()| body(batch))
        });
        if walked
            .as_ref()
            .is_err_and(|it| it.invariant != "log-is-readable")
        {
            return walked;
        }
        offsets.start = end;
    }
    Ok(())
}
