//! Decides whether a record matches. A scan judges the stored bytes, and postpones the decision only if it depends on a
//! part that has yet to be decoded.

use std::collections::BTreeSet;

use milena_client::consumer::ConsumerRecord;
use milena_client::producer::Partitioner;
use milena_records::OldCrc;

use crate::{IntegerParts, SearchText};

/// A record must satisfy all of these. An empty text matches everything.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    /// A text in the key, the value or a header.
    pub anywhere: SearchText,
    pub key: SearchText,
    pub is_key_exact: bool,
    pub value: SearchText,
    pub header: SearchText,
    pub integers: IntegerParts,
    /// The earliest timestamp.
    pub since: Option<i64>,
    /// Only earlier timestamps match.
    pub until: Option<i64>,
}

/// In this order, `min` is "and", and `max` is "or".
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    No,
    Maybe,
    Yes,
}

/// The parts of a record that will be decoded.
#[derive(Clone, Copy, Default)]
pub struct Encoded {
    pub key: bool,
    pub value: bool,
    pub headers: bool,
}

impl Filter {
    pub fn has_text(&self) -> bool {
        let texts = [&self.anywhere, &self.key, &self.value, &self.header];
        texts.iter().any(|text| !text.is_empty())
    }

    pub(crate) fn includes_time(&self, timestamp: i64) -> bool {
        self.since.is_none_or(|since| since <= timestamp)
            && self.until.is_none_or(|until| timestamp < until)
    }

    /// Whether a decoded record has the texts.
    pub(crate) fn matches(&self, record: &ConsumerRecord, buffer: &mut Vec<u8>) -> bool {
        let parts = [&record.key, &record.value].map(|part| part.as_deref());
        let headers = record.headers.iter();
        let headers = headers.map(|header| (&header.key[..], header.value.as_deref()));
        self.judge(parts, headers, Encoded::default(), buffer) == Verdict::Yes
    }

    /// `parts` are the key and the value. `buffer` is scratch space.
    pub(crate) fn judge<'a>(
        &self,
        parts: [Option<&[u8]>; 2],
        headers: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + Clone,
        encoded: Encoded,
        buffer: &mut Vec<u8>,
    ) -> Verdict {
        let [key, value] = parts.map(Option::unwrap_or_default);
        let in_headers = |text: &SearchText, buffer: &mut Vec<u8>| {
            let has_text = |(name, value)| text.is_in_header(name, value, buffer);
            verdict(text, encoded.headers, || headers.clone().any(has_text))
        };

        let mut result = verdict(&self.key, encoded.key, || {
            if self.is_key_exact {
                self.key.equals(key)
            } else {
                self.key.is_in(key, buffer)
            }
        });
        if result != Verdict::No {
            result = result.min(in_headers(&self.header, buffer));
        }
        if result != Verdict::No {
            let text = &self.value;
            result = result.min(verdict(text, encoded.value, || text.is_in(value, buffer)));
        }
        if result != Verdict::No {
            let text = &self.anywhere;
            let in_key = verdict(text, encoded.key, || text.is_in(key, buffer));
            let in_value = verdict(text, encoded.value, || text.is_in(value, buffer));
            result = result.min(in_key.max(in_value).max(in_headers(text, buffer)));
        }
        result
    }

    /// The partitions that the default partitioners of Java and librdkafka choose for an exact key.
    pub(crate) fn likely_partitions(&self, partition_count: i32) -> BTreeSet<i32> {
        if !self.is_key_exact || self.key.is_empty() {
            return BTreeSet::new();
        }
        let mut keys = self.key.stored_forms();
        if self.integers.keys
            && let Ok(number) = self.key.as_str().parse::<i64>()
        {
            keys.push(number.to_be_bytes().into());
            keys.extend(i32::try_from(number).map(|it| it.to_be_bytes().into()));
        }
        let choices = |key: &Vec<u8>| {
            let mut crc = OldCrc::new();
            crc.update(key);
            let librdkafka = crc.sum() % partition_count.cast_unsigned();
            [
                Partitioner::for_key(key, partition_count),
                librdkafka.cast_signed(),
            ]
        };
        keys.iter().flat_map(choices).collect()
    }
}

fn verdict(text: &SearchText, is_encoded: bool, has_text: impl FnOnce() -> bool) -> Verdict {
    if text.is_empty() {
        Verdict::Yes
    } else if is_encoded {
        Verdict::Maybe
    } else if has_text() {
        Verdict::Yes
    } else {
        Verdict::No
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::display::Format;

    fn text(text: &str) -> SearchText {
        SearchText::new(text, Format::Auto)
    }

    fn exact_key(key: &str) -> Filter {
        Filter {
            key: text(key),
            is_key_exact: true,
            ..Filter::default()
        }
    }

    /// The partitions are those to which Apache Kafka's console producer and kcat wrote these keys.
    #[test]
    fn the_likely_partitions_are_those_of_java_and_librdkafka() {
        for (key, java, librdkafka) in [
            ("order-77", 0, 6),
            ("order-0", 4, 9),
            ("a", 4, 3),
            ("customer-1234", 3, 11),
            ("Zürich", 1, 6),
        ] {
            let likely = exact_key(key).likely_partitions(12);
            assert_eq!(likely, BTreeSet::from([java, librdkafka]), "{key}");
        }
    }

    #[test]
    fn a_decision_waits_only_for_an_encoded_part_that_it_needs() {
        let judge = |filter: &Filter| {
            let encoded = Encoded {
                value: true,
                ..Encoded::default()
            };
            let headers = [(&b"source"[..], Some(&b"Shop"[..]))].into_iter();
            filter.judge([Some(b"k"), Some(b"v")], headers, encoded, &mut Vec::new())
        };
        let anywhere = |wanted, key| Filter {
            anywhere: text(wanted),
            ..exact_key(key)
        };
        assert_eq!(judge(&exact_key("k")), Verdict::Yes);
        assert_eq!(judge(&anywhere("source: shop", "")), Verdict::Yes);
        assert_eq!(judge(&anywhere("other", "")), Verdict::Maybe);
        assert_eq!(judge(&anywhere("other", "K")), Verdict::No);
    }
}
