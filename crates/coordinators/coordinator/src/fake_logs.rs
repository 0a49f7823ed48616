//! Logs in memory, for tests of coordinators. They accept or refuse appends. The high watermark follows the log end, unless a test holds it.

use std::collections::BTreeMap;

use milena_base::{Epoch, ErrorCode, Offset};

use crate::event::{Event, LoadedRecord, LogEnd, Payload};

/// In-memory logs. The methods return the next events for the coordinator, in order.
#[derive(Debug, Default)]
pub struct FakeLogs {
    /// By shard.
    pub records: BTreeMap<i32, Vec<LoadedRecord>>,
    /// The error for every append.
    pub append_error: Option<ErrorCode>,
    /// Whether the high watermark is held back.
    pub hold_high_watermark: bool,
    high_watermarks: BTreeMap<i32, Offset>,
}

impl FakeLogs {
    pub fn log_end(&self, shard: i32) -> Offset {
        let last = self.records.get(&shard).and_then(|log| log.last());
        last.map_or(Offset::ZERO, |record| record.offset + 1)
    }

    /// Loads a shard's log, in two parts.
    pub fn load(&mut self, shard: i32, epoch: Epoch) -> Vec<Event> {
        let log_end = self.log_end(shard);
        let end = LogEnd {
            log_end,
            high_watermark: *self.high_watermarks.entry(shard).or_insert(log_end),
        };
        let log = self
            .records
            .get(&shard)
            .map(Vec::as_slice)
            .unwrap_or_default();
        let (first, second) = log.split_at(log.len() / 2);
        let records_event = |records: &[LoadedRecord]| Event::Records {
            shard,
            epoch,
            records: records.to_vec(),
            high_watermark: end.high_watermark,
        };
        let result = Ok(end);
        let loaded = Event::Loaded {
            shard,
            epoch,
            result,
        };
        vec![records_event(first), records_event(second), loaded]
    }

    /// `producer_id` is −1 outside of transactions.
    pub fn append(&mut self, shard: i32, producer_id: i64, payloads: Vec<Payload>) -> Vec<Event> {
        if let Some(error) = self.append_error {
            let result = Err(error);
            return vec![Event::Appended { shard, result }];
        }
        let base = self.log_end(shard);
        for payload in payloads {
            self.push(shard, producer_id, payload);
        }
        let result = Ok(base);
        let appended = Event::Appended { shard, result };
        if self.hold_high_watermark {
            vec![appended]
        } else {
            vec![self.advance_high_watermark(shard), appended]
        }
    }

    /// Appends a record that did not come from this coordinator, as if another broker had led the partition.
    pub fn append_committed(&mut self, shard: i32, producer_id: i64, payload: Payload) {
        self.push(shard, producer_id, payload);
        self.high_watermarks.insert(shard, self.log_end(shard));
    }

    fn push(&mut self, shard: i32, producer_id: i64, payload: Payload) {
        let offset = self.log_end(shard);
        let record = LoadedRecord {
            offset,
            producer_id,
            payload,
        };
        self.records.entry(shard).or_default().push(record);
    }

    /// Advances the high watermark to the end of each log.
    pub fn release_high_watermarks(&mut self) -> Vec<Event> {
        self.hold_high_watermark = false;
        let shards: Vec<i32> = self.records.keys().copied().collect();
        shards
            .into_iter()
            .map(|shard| self.advance_high_watermark(shard))
            .collect()
    }

    /// Advances the high watermark to the end of one log.
    pub fn advance_high_watermark(&mut self, shard: i32) -> Event {
        let offset = self.log_end(shard);
        self.high_watermarks.insert(shard, offset);
        Event::HighWatermark { shard, offset }
    }

    pub fn set_high_watermark(&mut self, shard: i32, offset: Offset) {
        self.high_watermarks.insert(shard, offset);
    }

    /// Drops the records that are not committed.
    pub fn truncate_uncommitted(&mut self, shard: i32) {
        let committed = *self.high_watermarks.get(&shard).unwrap_or(&Offset::ZERO);
        let log = self.records.entry(shard).or_default();
        log.retain(|record| record.offset < committed);
    }
}

/// For tests: an enum of all requests of a coordinator, and one of all responses, which can be compared and printed.
#[macro_export]
macro_rules! any_request {
    ($shard:ty: $requests:ident $responses:ident { $($name:ident $request:ty => $response:ty;)* }) => {
        #[derive(Clone, Debug)]
        pub enum $requests {
            $($name($request),)*
        }

        #[derive(Clone, Debug, PartialEq)]
        pub enum $responses {
            $($name($response),)*
        }

        $(impl From<$request> for $requests {
            fn from(request: $request) -> $requests {
                $requests::$name(request)
            }
        })*

        impl $requests {
            pub fn dispatch<Destination>(
                self,
                dispatcher: &mut $crate::Dispatcher<$shard, Destination>,
                to: Destination,
                context: $crate::RequestContext,
                now: milena_base::Now,
            ) {
                match self {
                    $($requests::$name(request) => {
                        $crate::Request::<$shard>::dispatch(request, dispatcher, to, context, now)
                    })*
                }
            }
        }

        impl From<Box<dyn $crate::Response>> for $responses {
            fn from(response: Box<dyn $crate::Response>) -> $responses {
                let response: Box<dyn std::any::Any> = response;
                $(let response = match response.downcast::<$response>() {
                    Ok(response) => return $responses::$name(*response),
                    Err(other) => other,
                };)*
                unreachable!("{response:?} answers none of the requests")
            }
        }
    };
}
