//! The digest of what a consumer reads: the offsets and values of each partition, in their order.

use std::collections::BTreeMap;

use milena_records::{crc32c, crc32c_append};

/// One record.
#[derive(Clone, Copy, Debug)]
pub struct Row {
    pub partition: i32,
    pub offset: i64,
    checksum: u32,
}

impl Row {
    pub fn new(partition: i32, offset: i64, value: &[u8]) -> Row {
        Row {
            partition,
            offset,
            checksum: crc32c(value),
        }
    }

    /// Parses a reader's line: partition, offset and value. The console consumer puts labels before the numbers.
    pub fn parse(line: &[u8]) -> Option<Row> {
        let mut fields = line
            .strip_suffix(b"\n")?
            .splitn(3, |byte| matches!(byte, b' ' | b'\t'));
        let mut number = || {
            str::from_utf8(fields.next()?)
                .ok()?
                .rsplit(':')
                .next()?
                .parse::<i64>()
                .ok()
        };
        let (partition, offset) = (number()?, number()?);
        Some(Row::new(partition as i32, offset, fields.next()?))
    }
}

/// The number of records and a checksum for each partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Digest(BTreeMap<i32, (u64, u32)>);

impl Digest {
    pub fn add(&mut self, row: Row) {
        let (count, checksum) = self.0.entry(row.partition).or_default();
        *count += 1;
        *checksum = crc32c_append(*checksum, &row.offset.to_be_bytes());
        *checksum = crc32c_append(*checksum, &row.checksum.to_be_bytes());
    }

    pub fn records(&self) -> u64 {
        self.0.values().map(|(count, _)| count).sum()
    }

    /// Describes the first partition that differs.
    pub fn difference(&self, expected: &Digest) -> Option<String> {
        let mut partitions = expected.0.keys().chain(self.0.keys());
        let partition = partitions.find(|it| self.0.get(it) != expected.0.get(it))?;
        let (found, expected) = (self.0.get(partition), expected.0.get(partition));
        Some(format!(
            "partition {partition} has the count and checksum {found:?} instead of {expected:?}"
        ))
    }
}

impl FromIterator<Row> for Digest {
    fn from_iter<I: IntoIterator<Item = Row>>(rows: I) -> Digest {
        let mut digest = Digest::default();
        rows.into_iter().for_each(|row| digest.add(row));
        digest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_offsets_and_values_change_the_digest() {
        let digest = |text: &str| -> Digest {
            let lines = text.split_inclusive('\n');
            lines
                .map(|line| Row::parse(line.as_bytes()).unwrap())
                .collect()
        };
        let expected = digest("0 0 a\n0 1 b\n1 0 c\n");
        assert_eq!(
            digest("Partition:1\tOffset:0\tc\n0 0 a\n0 1 b\n").difference(&expected),
            None
        );
        for other in [
            "0 1 b\n0 0 a\n1 0 c\n",
            "0 0 a\n0 2 b\n1 0 c\n",
            "0 0 a\n0 1 x\n1 0 c\n",
            "0 0 a\n0 1 b\n",
        ] {
            assert!(digest(other).difference(&expected).is_some(), "{other}");
        }
    }
}
