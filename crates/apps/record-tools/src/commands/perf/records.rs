//! The records that `kafka-producer-perf-test` sends: their keys and payloads.

use bytes::Bytes;
use milena_cli::flat;
use milena_cli::output::{Stop, out};
use milena_cli::subcommands::Parsed;

use super::producer::TOOL;
use crate::shared::separators::split;

/// Generates records. The same seed gives the same records as with Kafka's tool.
pub struct Records {
    payload: Payload,
    key: Key,
    random: SplittableRandom,
}

enum Payload {
    /// Random letters of this length.
    Letters(usize),
    OneOf(Vec<Bytes>),
    Monotonic,
}

/// `--key-distribution`, with the range's end.
enum Key {
    None,
    Range(u32),
    Random(u32),
}

impl Records {
    pub fn from_args(parsed: &Parsed) -> Result<Records, Stop> {
        let seed = flat::number::<i64>(&TOOL, parsed, "random-seed")?;
        Ok(Records {
            key: Key::from_args(parsed)?,
            payload: Payload::from_args(parsed)?,
            random: SplittableRandom(seed.unwrap_or(0) as u64),
        })
    }

    /// Key and value of record number `index`. As in Kafka, the value is generated first.
    pub fn next(&mut self, index: u64) -> (Option<Bytes>, Bytes) {
        let random = &mut self.random;
        let payload = match &self.payload {
            Payload::Letters(size) => {
                let letters = (0..*size).map(|_| b'A' + random.below(26) as u8);
                letters.collect()
            }
            Payload::OneOf(payloads) => {
                payloads[random.below(payloads.len() as u32) as usize].clone()
            }
            Payload::Monotonic => index.to_string().into(),
        };
        let key = match self.key {
            Key::None => None,
            Key::Range(end) => Some(index % u64::from(end)),
            Key::Random(end) => Some(u64::from(random.below(end))),
        };
        (key.map(|key| key.to_string().into()), payload)
    }
}

impl Key {
    fn from_args(parsed: &Parsed) -> Result<Key, Stop> {
        let invalid = |text: &str| Err(flat::usage_error(&TOOL, text));
        let range = flat::number::<i32>(&TOOL, parsed, "record-key-range")?;
        let distribution = parsed.value("key-distribution").unwrap_or("none");
        if !["none", "range", "random"].contains(&distribution) {
            return invalid(&format!(
                "argument --key-distribution: invalid choice: '{distribution}' (choose from {{none,range,random}})"
            ));
        }
        match (range, distribution) {
            (None, "none") => Ok(Key::None),
            (None, _) => invalid(
                "--record-key-range is required when --key-distribution is 'range' or 'random'.",
            ),
            (Some(..=0), _) => invalid("--record-key-range should be greater than zero."),
            (Some(end), "range") => Ok(Key::Range(end as u32)),
            (Some(end), "random") => Ok(Key::Random(end as u32)),
            (Some(_), _) => invalid(
                "--key-distribution must be 'range' or 'random' when --record-key-range is specified.",
            ),
        }
    }
}

impl Payload {
    fn from_args(parsed: &Parsed) -> Result<Payload, Stop> {
        if let Some(size) = flat::number::<usize>(&TOOL, parsed, "record-size")? {
            return match size {
                0 => Err(flat::usage_error(
                    &TOOL,
                    "--record-size should be greater than zero.",
                )),
                size => Ok(Payload::Letters(size)),
            };
        }
        let Some(path) = parsed.value("payload-file") else {
            return Ok(Payload::Monotonic);
        };
        out(format_args!("Reading payloads from: {path}\n"));
        let bytes = std::fs::read(path).map_err(|error| format!("{path}: {error}"))?;
        let delimiter = parsed
            .value("payload-delimiter")
            .unwrap_or("\\n")
            .replace("\\n", "\n");
        let mut payloads = split(&bytes, &delimiter);
        // Empty payloads at the end are dropped.
        while payloads.pop_if(|last| last.is_empty()).is_some() {}
        out(format_args!("Number of records read: {}\n", payloads.len()));
        if payloads.is_empty() {
            return Err(Stop::Message(format!("{path} has no payload")));
        }
        let payloads = payloads.into_iter().map(Bytes::copy_from_slice);
        Ok(Payload::OneOf(payloads.collect()))
    }
}

/// Java's `SplittableRandom`, which is SplitMix64 with a 32-bit output function.
struct SplittableRandom(u64);

impl SplittableRandom {
    fn next_u32(&mut self) -> u32 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.0 ^ (self.0 >> 33)).wrapping_mul(0x62a9_d9ed_7997_05f5);
        ((z ^ (z >> 28)).wrapping_mul(0xcb24_d0a5_c88c_35b3) >> 32) as u32
    }

    /// Uniform in `0..bound`, which is at least 1 and fits into Java's int. It is called for every letter of a record,
    /// and inlining turns its divisions by a constant into multiplications.
    #[inline(always)]
    fn below(&mut self, bound: u32) -> u32 {
        let value = self.next_u32();
        if bound.is_power_of_two() {
            return value & (bound - 1);
        }
        // Numbers above the last multiple of `bound` are skipped, since they would make small results more likely.
        let limit = (1 << 31) / bound * bound;
        let mut value = value >> 1;
        while value >= limit {
            value = self.next_u32() >> 1;
        }
        value % bound
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn records(payload: Payload, key: Key, seed: u64, count: u64) -> Vec<String> {
        let random = SplittableRandom(seed);
        let mut records = Records {
            payload,
            key,
            random,
        };
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        let record = |index| {
            let (key, payload) = records.next(index);
            let key = key.as_ref().map_or("null".to_owned(), text);
            format!("{key} {}", text(&payload))
        };
        (0..count).map(record).collect()
    }

    #[test]
    fn a_seed_gives_the_records_of_kafkas_tool() {
        let letters = || Payload::Letters(5);
        assert_eq!(
            records(letters(), Key::None, 0, 3),
            ["null YQHHN", "null EBSEP", "null DNSEI"]
        );
        assert_eq!(
            records(letters(), Key::Range(2), 0, 3),
            ["0 YQHHN", "1 EBSEP", "0 DNSEI"]
        );
        assert_eq!(
            records(letters(), Key::Random(100), 0, 3),
            ["86 YQHHN", "59 BSEPD", "62 SEIFG"]
        );
        assert_eq!(
            records(Payload::Monotonic, Key::Random(100), 7, 4),
            ["96 0", "53 1", "53 2", "21 3"]
        );
    }
}
