//! Shows and searches keys, values and headers as the numbers that Kafka's integer serializers wrote.

use bytes::Bytes;
use milena_client::consumer::ConsumerRecord;
use milena_client::dead_letter::{is_error_text, signed_big_endian};
use milena_records::Header;

/// The parts of a record that hold integers. Their bytes do not reveal that.
#[derive(Clone, Copy, Debug, Default)]
pub struct IntegerParts {
    pub keys: bool,
    pub values: bool,
    pub headers: bool,
}

impl IntegerParts {
    pub fn is_empty(self) -> bool {
        !(self.keys || self.values || self.headers)
    }

    /// Replaces these parts with their decimal text. A part that has no integer's size keeps its bytes.
    pub(crate) fn decode(self, record: &mut ConsumerRecord) {
        let headers = record.headers.iter_mut();
        let headers = headers.map(|header| (self.headers && !is_text(header), &mut header.value));
        let parts = [
            (self.keys, &mut record.key),
            (self.values, &mut record.value),
        ];
        for (is_integer, part) in parts.into_iter().chain(headers) {
            if is_integer && let Some(number) = part.as_deref().and_then(big_endian) {
                *part = Some(Bytes::from(number.to_string()));
            }
        }
    }
}

/// A record has both numbers and text in its headers, and a word such as `payments` has the size of a long.
fn is_text(header: &Header) -> bool {
    let mut bytes = header.value.as_deref().unwrap_or_default().iter();
    is_error_text(header) || bytes.all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(byte))
}

/// Reads Java's byte, short, int or long.
fn big_endian(bytes: &[u8]) -> Option<i64> {
    signed_big_endian(bytes).filter(|_| bytes.len().is_power_of_two())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_of_every_size_keep_their_sign() {
        assert_eq!(big_endian(&[0xff]), Some(-1));
        assert_eq!(big_endian(&300_i16.to_be_bytes()), Some(300));
        assert_eq!(big_endian(&(-70_000_i32).to_be_bytes()), Some(-70_000));
        assert_eq!(big_endian(&i64::MIN.to_be_bytes()), Some(i64::MIN));
        assert_eq!((big_endian(b""), big_endian(b"abc")), (None, None));
    }
}
