//! Verifies the checksums of a segment's batches while it is uploaded in pieces. After the upload, all replicas delete
//! their copies, so a batch that is corrupt on the leader's disk would otherwise be lost.

use milena_records::{LOG_OVERHEAD_BYTES, OldCrc, crc32c_append};

use super::RemoteError;

const MAGIC_AT: usize = 16;
/// A batch's offset, length, leader epoch, magic byte and checksum. Messages of the older formats are longer too.
const HEAD_BYTES: usize = 21;

enum Checksum {
    Current(u32),
    /// Message formats 0 and 1.
    Old(OldCrc),
}

/// The rest of the batch whose head has been read.
struct Body {
    remaining: usize,
    expected: u32,
    found: Checksum,
}

impl Body {
    /// Returns `None` if the batch's length is impossible.
    fn after(head: &[u8]) -> Option<Body> {
        let word = |at: usize| Some(u32::from_be_bytes(*head[at..].first_chunk()?));
        let remaining = (word(8)? as usize + LOG_OVERHEAD_BYTES).checked_sub(HEAD_BYTES)?;
        let (expected, found) = if head[MAGIC_AT] < 2 {
            let mut crc = OldCrc::new();
            crc.update(&head[MAGIC_AT..]);
            (word(LOG_OVERHEAD_BYTES)?, Checksum::Old(crc))
        } else {
            (word(MAGIC_AT + 1)?, Checksum::Current(0))
        };
        (remaining > 0).then_some(Body {
            remaining,
            expected,
            found,
        })
    }

    fn add(&mut self, bytes: &[u8]) {
        self.remaining -= bytes.len();
        match &mut self.found {
            Checksum::Current(crc) => *crc = crc32c_append(*crc, bytes),
            Checksum::Old(crc) => crc.update(bytes),
        }
    }

    fn is_valid(&self) -> bool {
        match &self.found {
            Checksum::Current(crc) => *crc == self.expected,
            Checksum::Old(crc) => crc.sum() == self.expected,
        }
    }
}

#[derive(Default)]
pub(super) struct Verifier {
    head: Vec<u8>,
    body: Option<Body>,
    position: usize,
    batch_position: usize,
}

impl Verifier {
    /// Checks the next bytes of the segment.
    pub fn add(&mut self, mut bytes: &[u8]) -> Result<(), RemoteError> {
        while !bytes.is_empty() {
            let missing = HEAD_BYTES - self.head.len();
            let needed = self.body.as_ref().map_or(missing, |body| body.remaining);
            let (piece, rest) = bytes.split_at(needed.min(bytes.len()));
            bytes = rest;
            self.position += piece.len();
            match &mut self.body {
                Some(body) => body.add(piece),
                None => self.head.extend_from_slice(piece),
            }
            if piece.len() == needed {
                self.end_part()?;
            }
        }
        Ok(())
    }

    /// Continues after a complete head or body.
    fn end_part(&mut self) -> Result<(), RemoteError> {
        match self.body.take() {
            None => self.body = Some(Body::after(&self.head).ok_or_else(|| self.corrupt())?),
            Some(body) if body.is_valid() => {
                self.head.clear();
                self.batch_position = self.position;
            }
            Some(_) => return Err(self.corrupt()),
        }
        Ok(())
    }

    /// Checks that the segment does not end within a batch.
    pub fn finish(self) -> Result<(), RemoteError> {
        if self.head.is_empty() {
            Ok(())
        } else {
            Err(self.corrupt())
        }
    }

    fn corrupt(&self) -> RemoteError {
        let position = self.batch_position;
        RemoteError::Local(format!("the batch at position {position} is corrupt"))
    }
}

#[cfg(test)]
mod tests {
    use milena_base::Timestamp;
    use milena_records::{BatchBuilder, Compression, NewRecord};

    use super::*;

    fn verify(bytes: &[u8], piece_bytes: usize) -> Result<(), RemoteError> {
        let mut verifier = Verifier::default();
        for piece in bytes.chunks(piece_bytes) {
            verifier.add(piece)?;
        }
        verifier.finish()
    }

    #[test]
    fn a_flipped_bit_or_a_partial_batch_is_detected_in_pieces_of_any_size() {
        let mut builder = BatchBuilder::new(Compression::None);
        let record = NewRecord {
            timestamp: Timestamp(1),
            key: None,
            value: Some(b"value"),
            headers: &[],
        };
        builder.append(record).unwrap();
        let batch = builder.build().to_bytes();
        // Format 0: the magic byte, the attributes, a null key and a null value.
        let message = [[0, 0].as_slice(), &[0xff; 8]].concat();
        let mut crc = OldCrc::new();
        crc.update(&message);
        let prefix = [0, 0, 14, crc.sum()].map(u32::to_be_bytes).concat();
        let segment = [&batch[..], &prefix, &message, &batch[..]].concat();
        let second = batch.len();
        let third = second + prefix.len() + message.len();
        for piece_bytes in [1, 7, HEAD_BYTES, 1000] {
            assert_eq!(verify(&segment, piece_bytes), Ok(()));
            assert!(verify(&segment[..segment.len() - 1], piece_bytes).is_err());
            let covered = (8..12).chain(MAGIC_AT + 1..second).chain(second + 8..third);
            for at in covered {
                let mut damaged = segment.clone();
                damaged[at] ^= 4;
                assert!(verify(&damaged, piece_bytes).is_err(), "position {at}");
            }
        }
    }
}
