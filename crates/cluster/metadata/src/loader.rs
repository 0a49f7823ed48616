//! Builds images from committed batches and snapshots (Kafka's `MetadataLoader` and `MetadataBatchLoader`).
//!
//! A metadata transaction becomes visible atomically. While it is open, no image is published, and an abort discards
//! its records. A snapshot never contains a partial transaction.

use milena_protocol::MetadataRecord;

use crate::{Delta, Image, Provenance, ReplayError};

/// The result of a batch or snapshot. The new image is `image()` of this delta.
pub type Loaded = Delta;

#[derive(Debug)]
enum Transaction {
    None,
    /// The pending delta has the records since the transaction began.
    Open,
}

/// Loads batches and snapshots. Its image is the last published one.
#[derive(Debug)]
pub struct Loader {
    image: Image,
    pending: Delta,
    transaction: Transaction,
}

impl Default for Loader {
    fn default() -> Loader {
        Loader::new(Image::default())
    }
}

impl Loader {
    /// Starts from an image with no open metadata transaction.
    pub fn new(image: Image) -> Loader {
        Loader {
            pending: Delta::new(&image),
            image,
            transaction: Transaction::None,
        }
    }

    /// The last published image.
    pub fn image(&self) -> &Image {
        &self.image
    }

    pub fn in_transaction(&self) -> bool {
        matches!(self.transaction, Transaction::Open)
    }

    /// Replays a committed batch. `last` holds its last offset, epoch and time. A control batch has no records. Returns
    /// the deltas to publish, oldest first: none while a metadata transaction is open, and two if a transaction begins
    /// after other records and ends within the batch.
    pub fn load_batch(
        &mut self,
        records: &[MetadataRecord],
        last: Provenance,
    ) -> Result<Vec<Loaded>, ReplayError> {
        let mut published = Vec::new();
        let first = last.offset - (records.len() as i64 - 1);
        for (at, record) in records.iter().enumerate() {
            let before = Provenance {
                offset: first + at as i64 - 1,
                ..last
            };
            self.load_record(record, at > 0, before, &mut published)?;
        }
        if !self.in_transaction() {
            published.push(self.publish(last));
        }
        Ok(published)
    }

    /// Replaces the metadata by a snapshot that ends at `last`.
    pub fn load_snapshot(
        &mut self,
        records: impl IntoIterator<Item = MetadataRecord>,
        last: Provenance,
    ) -> Result<Loaded, ReplayError> {
        let mut image = Image::default();
        for record in records {
            image.replay(&record)?;
        }
        image.provenance = last;
        Ok(self.replace_image(image))
    }

    /// Replaces the metadata by the image of a snapshot.
    pub fn replace_image(&mut self, image: Image) -> Loaded {
        let delta = Delta::between(&self.image, &image);
        *self = Loader::new(image);
        delta
    }

    fn load_record(
        &mut self,
        record: &MetadataRecord,
        not_first: bool,
        before: Provenance,
        published: &mut Vec<Loaded>,
    ) -> Result<(), ReplayError> {
        use MetadataRecord as R;
        match (record, &self.transaction) {
            (R::BeginTransaction(_), Transaction::None) => {
                if not_first {
                    published.push(self.publish(before));
                }
                self.transaction = Transaction::Open;
            }
            (R::BeginTransaction(_), Transaction::Open) => {
                return Err(ReplayError::new(
                    "a metadata transaction began while another was in progress",
                ));
            }
            (R::EndTransaction(_), Transaction::Open) => self.transaction = Transaction::None,
            (R::AbortTransaction(_), Transaction::Open) => {
                self.transaction = Transaction::None;
                self.pending = Delta::new(&self.image);
            }
            (R::EndTransaction(_) | R::AbortTransaction(_), Transaction::None) => {
                return Err(ReplayError::new(
                    "a metadata transaction ended, but none was in progress",
                ));
            }
            (record, _) => self.pending.replay(record)?,
        }
        Ok(())
    }

    fn publish(&mut self, last: Provenance) -> Loaded {
        self.pending.set_provenance(last);
        self.image = self.pending.image().clone();
        std::mem::replace(&mut self.pending, Delta::new(&self.image))
    }
}
