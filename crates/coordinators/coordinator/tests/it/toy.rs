//! A shard that keeps numbers under names.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use milena_base::{ErrorCode, Offset};
use milena_coordinator::{
    KeyValue, Options, ReplyHandle, Response, Shard, ShardContextOf, ShardOperation, Write, WriteOf,
};
use milena_protocol::{EncodeError, Writer};

type ShardContext<'a> = ShardContextOf<'a, Toy>;

#[derive(Debug, Default)]
pub struct Toy {
    numbers: BTreeMap<String, i64>,
    deferred: Vec<ReplyHandle<ToyResponse>>,
    pub failures: Vec<ErrorCode>,
}

#[derive(Clone, Debug)]
pub enum ToyOperation {
    Put(&'static str, i64),
    Add(&'static str, i64),
    PutAll(Vec<(&'static str, i64)>, bool),
    PutThenAdd(&'static str, i64),
    PutUnencodable,
    Get(&'static str),
    GetUncommitted(&'static str),
    Describe(&'static str),
    /// Writes a record unless one was appended after the request.
    Confirm,
    SetTimer(u64),
    Defer,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ToyResponse {
    Done,
    Value(Option<i64>),
    Failed(ErrorCode),
}

pub fn record(key: &str, value: i64) -> KeyValue {
    KeyValue {
        key: key.as_bytes().to_vec().into(),
        value: Some(value.to_be_bytes().to_vec().into()),
    }
}

type Put = (String, i64);

fn put(key: &str, value: i64) -> Put {
    (key.to_string(), value)
}

impl milena_protocol::Failable for ToyResponse {
    fn failed(self, error: ErrorCode) -> ToyResponse {
        ToyResponse::Failed(error)
    }
}

impl Response for ToyResponse {
    fn encode(&self, _: &mut Writer, _: i16) -> Result<(), EncodeError> {
        unreachable!("it is looked at, not sent")
    }

    fn set_throttle_time_ms(&mut self, _: i32) {}
}

impl ShardOperation<Toy> for ToyOperation {
    type Output = ToyResponse;

    fn decide(
        self,
        shard: &mut Toy,
        reply_handle: ReplyHandle<ToyResponse>,
        context: &mut ShardContext<'_>,
    ) -> Option<WriteOf<Toy>> {
        let write = match self {
            ToyOperation::Put(key, value) => Write::new(vec![put(key, value)]),
            ToyOperation::Add(key, value) => {
                let sum = shard.numbers.get(key).unwrap_or(&0) + value;
                Write::new(vec![put(key, sum)])
            }
            ToyOperation::PutAll(pairs, non_atomic) => {
                let write = Write::new(pairs.iter().map(|(k, v)| put(k, *v)).collect());
                if non_atomic {
                    write.non_atomic()
                } else {
                    write
                }
            }
            ToyOperation::PutThenAdd(key, value) => {
                Write::new(vec![put(key, value)]).with_post_write_action(key.to_string())
            }
            ToyOperation::PutUnencodable => Write::new(vec![put("unwritable", 0)]),
            ToyOperation::Get(key) => {
                let value = context.committed_state(shard).get(key).copied();
                context.reply(reply_handle, ToyResponse::Value(value));
                return None;
            }
            ToyOperation::Describe(key) => {
                let value = context.described_state(shard).get(key).copied();
                context.reply(reply_handle, ToyResponse::Value(value));
                return None;
            }
            ToyOperation::GetUncommitted(key) => {
                let value = ToyResponse::Value(shard.numbers.get(key).copied());
                return Some(Write::new(Vec::new()).respond(reply_handle, value));
            }
            ToyOperation::Confirm if context.has_appended_since(reply_handle) => {
                Write::new(Vec::new())
            }
            ToyOperation::Confirm => Write::new(vec![put("probe", 0)]),
            ToyOperation::SetTimer(at) => {
                context.schedule("alarm", milena_base::Instant::from_millis(at));
                return None;
            }
            ToyOperation::Defer => {
                shard.deferred.push(reply_handle);
                return None;
            }
        };
        Some(write.respond(reply_handle, ToyResponse::Done))
    }

    fn reject(self, error: ErrorCode) -> ToyResponse {
        ToyResponse::Failed(error)
    }
}

impl Shard for Toy {
    type Shared = ();
    type Record = Put;
    type Timer = &'static str;
    type PostWriteAction = String;
    type Task = Infallible;
    type History = ();
    type Snapshot = BTreeMap<String, i64>;

    fn new(_: i32, (): &()) -> Toy {
        Toy::default()
    }

    fn options((): &()) -> Options {
        Options {
            commit_timeout: Duration::from_millis(5000),
            batch_bytes_max: 110,
            ..Options::default()
        }
    }

    fn on_timer(&mut self, timer: &'static str, _: &mut ShardContext<'_>) -> Option<WriteOf<Toy>> {
        Some(Write::new(vec![put(timer, 1)]))
    }

    fn on_write_complete(
        &mut self,
        key: String,
        result: Result<(), ErrorCode>,
        _: &mut ShardContext<'_>,
    ) -> Option<WriteOf<Toy>> {
        match result {
            Ok(()) => Some(Write::new(vec![put(&key, self.numbers[&key] + 1)])),
            Err(error) => {
                self.failures.push(error);
                None
            }
        }
    }

    fn replay(&mut self, _: Offset, _: i64, (key, value): Put) {
        self.numbers.insert(key, value);
    }

    fn end_transaction(&mut self, _: i64, _: bool) {}

    fn on_loaded(&mut self, _: &mut ShardContext<'_>) -> Option<WriteOf<Toy>> {
        None
    }

    fn on_unloaded(&mut self, context: &mut ShardContext<'_>) {
        for reply_handle in self.deferred.drain(..) {
            context.reply(reply_handle, ToyResponse::Failed(ErrorCode::NotCoordinator));
        }
    }

    fn snapshot(&self) -> BTreeMap<String, i64> {
        self.numbers.clone()
    }

    fn encode((key, value): &Put) -> Result<KeyValue, String> {
        match key.as_str() {
            "unwritable" => Err("too long".to_string()),
            key => Ok(record(key, *value)),
        }
    }

    fn decode(record: KeyValue) -> Result<Option<Put>, String> {
        let key = String::from_utf8(record.key.to_vec()).map_err(|error| error.to_string())?;
        let value = record.value.as_deref().and_then(|v| v.try_into().ok());
        let value = value.map(i64::from_be_bytes);
        Ok(value.map(|value| (key, value)))
    }
}
