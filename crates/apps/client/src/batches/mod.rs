//! Requests about many items, such as groups, partitions or ACLs.
//!
//! A round trip for each item would make a command's time the product of the items and the distance to the brokers.
//! All such requests therefore follow one rule:
//! - The items are divided by the node that is responsible for them, and then into chunks that a broker accepts.
//! - All nodes are asked concurrently, so one that does not respond delays no other.
//! - A node's requests are pipelined within a window. An API without batches has chunks of one item.
//! - Each item has its own result, and only the items with a retriable error are sent again.
//!
//! An API implements [`Batched`], and [`call_each`] executes it.

mod attempt;
pub(crate) mod routes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_base::{BrokerId, ErrorCode};
use milena_protocol::Request;
use tokio::time::timeout_at;

use self::attempt::Attempt;
pub use self::routes::{Coordinators, Route};
use crate::client::Retries;
use crate::{Client, Connection, Error, Node};

/// The default size of a chunk. A controller accepts 10,000 records for one request, and an item can need several.
pub const ITEMS_MAX: usize = 1_000;
/// No further request is sent to a node that has this many unanswered items.
pub const ITEMS_IN_FLIGHT_MAX: usize = 5_000;

/// The result of each item.
pub type Results<K, T> = BTreeMap<K, Result<T, Error>>;
/// What a response says about its items, or the error of the whole request.
pub type Parsed<K, T> = Result<Results<K, T>, Error>;

/// How one API is asked about many items.
pub trait Batched {
    /// Identifies an item. Each node receives its items in this order.
    type Key: Ord + Clone + Send + 'static;
    /// An item's result. If it is a `Result` itself, its error is not retried.
    type Output;
    type Request: Request;

    /// The name of the call in the error after a timeout.
    const CALL: &'static str;
    const VERSION_MAX: i16 = i16::MAX;

    fn route(&self, key: &Self::Key) -> Route;

    fn request(&self, keys: &[Self::Key], connection: &Connection) -> Self::Request;

    fn parse(
        &self,
        keys: &[Self::Key],
        response: <Self::Request as Request>::Response,
        from: &Recipient,
    ) -> Parsed<Self::Key, Self::Output>;

    /// The most items in one request to this peer.
    fn items_max(&self, _connection: &Connection) -> usize {
        ITEMS_MAX
    }

    /// Whether two adjacent items can be in the same request.
    fn can_share_request(&self, _first: &Self::Key, _second: &Self::Key) -> bool {
        true
    }

    /// The error of an item that its response does not mention.
    fn omitted(&self, _key: &Self::Key) -> Error {
        Error::refused(ErrorCode::UnknownServerError, None)
    }

    /// For a non-idempotent change: the result, if this error means that an attempt whose response was lost has
    /// succeeded. See [`Client::change`].
    fn already_applied(&self, _error: &Error) -> Option<Self::Output> {
        None
    }

    /// Resolves [`Route::Leader`] with the client's metadata.
    fn leader(&self, client: &Client, topic: &str, partition: i32) -> Result<BrokerId, Error> {
        Ok(client.leader(topic, partition)?.node)
    }
}

/// The node that a request was sent to.
#[derive(Debug)]
pub struct Recipient {
    pub connection: Arc<Connection>,
    /// `None` unless the route leads to a node with a certain id.
    pub node: Option<Node>,
}

/// Executes a call, and returns a result for every key. The remaining items time out once no item has been completed
/// for `default.api.timeout.ms`, so the number of items alone causes no timeout.
pub async fn call_each<B: Batched>(
    client: &mut Client,
    batched: &B,
    keys: Vec<B::Key>,
) -> Results<B::Key, B::Output> {
    call_each_at(client, &mut Coordinators::default(), batched, keys).await
}

/// Like [`call_each`], for a single item.
pub async fn call_one<B: Batched>(
    client: &mut Client,
    batched: &B,
    key: B::Key,
) -> Result<B::Output, Error> {
    only(call_each(client, batched, vec![key]).await)
}

/// The result of a call with one key.
pub fn only<K, T>(results: Results<K, T>) -> Result<T, Error> {
    let result = results.into_values().next();
    result.expect("every key has a result")
}

/// Like [`call_each`], but looks up only the coordinators that are not known yet.
pub async fn call_each_at<B: Batched>(
    client: &mut Client,
    coordinators: &mut Coordinators,
    batched: &B,
    keys: Vec<B::Key>,
) -> Results<B::Key, B::Output> {
    let mut call = Call {
        batched,
        retries: Retries::new(B::CALL, client.config().api_timeout),
        remaining: keys.into_iter().map(|key| (key, None)).collect(),
        maybe_applied: BTreeSet::new(),
        results: Results::new(),
    };
    while !call.remaining.is_empty() {
        let is_in_time = call.attempt(client, coordinators).await.is_some();
        let last_error = call.remaining.values().flatten().next().cloned();
        let resumed = match last_error {
            _ if !is_in_time => Err(client.abandon(&mut call.retries)),
            Some(error) => client.back_off(&mut call.retries, error).await,
            None => Ok(()),
        };
        if let Err(error) = resumed {
            call.fail_remaining(&error);
        }
    }
    call.results
}

/// Makes one attempt, with the leaders in the client's metadata, and calls `on_result` for every key. The results so
/// far therefore remain if the caller times out.
pub async fn try_each<B: Batched>(
    client: &mut Client,
    coordinators: &mut Coordinators,
    batched: &B,
    keys: Vec<B::Key>,
    mut on_result: impl FnMut(B::Key, Result<B::Output, Error>),
) {
    let targets = coordinators.resolve(client, batched, keys).await;
    let mut attempt = Attempt::start(client, batched, targets).await;
    while let Some((key, result)) = attempt.next(client).await {
        on_result(key, result);
    }
}

/// The state of a call between its attempts.
struct Call<'a, B: Batched> {
    batched: &'a B,
    retries: Retries,
    /// The items without a final result, with their last errors.
    remaining: BTreeMap<B::Key, Option<Error>>,
    /// The items that an earlier attempt may have changed.
    maybe_applied: BTreeSet<B::Key>,
    results: Results<B::Key, B::Output>,
}

impl<B: Batched> Call<'_, B> {
    /// Sends the remaining items once. Returns `None` if the call has timed out.
    async fn attempt(
        &mut self,
        client: &mut Client,
        coordinators: &mut Coordinators,
    ) -> Option<()> {
        let batched = self.batched;
        let keys = Vec::from_iter(self.remaining.keys().cloned());
        let start = async {
            let targets = match routes::refresh_metadata(client, batched, &keys).await {
                Ok(()) => coordinators.resolve(client, batched, keys).await,
                Err(error) => Vec::from_iter(keys.into_iter().map(|key| (key, Err(error.clone())))),
            };
            Attempt::start(client, batched, targets).await
        };
        let mut attempt = timeout_at(self.retries.deadline(), start).await.ok()?;

        loop {
            let next = timeout_at(self.retries.deadline(), attempt.next(client));
            match next.await.ok()? {
                Some((key, Err(error))) if error.is_retriable() => {
                    coordinators.forget(batched.route(&key));
                    self.remaining.insert(key, Some(error));
                }
                Some((key, result)) => self.complete(client, key, result),
                None => break,
            }
        }
        self.maybe_applied.extend(attempt.maybe_applied);
        Some(())
    }

    fn complete(&mut self, client: &mut Client, key: B::Key, result: Result<B::Output, Error>) {
        let result = match result {
            Err(error) if self.maybe_applied.contains(&key) => {
                self.batched.already_applied(&error).ok_or(error)
            }
            result => result,
        };
        if result.is_ok() {
            client.record_success();
        }
        self.retries.extend(client.config().api_timeout);
        self.remaining.remove(&key);
        self.results.insert(key, result);
    }

    /// Ends the call. A timeout names each item's own last error.
    fn fail_remaining(&mut self, error: &Error) {
        for (key, last_error) in std::mem::take(&mut self.remaining) {
            let mut error = error.clone();
            if let Error::TimedOut { last, .. } = &mut error {
                *last = last_error.map(Box::new);
            }
            self.results.insert(key, Err(error));
        }
    }
}
