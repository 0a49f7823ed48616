//! Sends every item once: in chunks, to all nodes concurrently, and within a window for each node.

use std::collections::{BTreeMap, VecDeque};

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use milena_protocol::Request;

use super::{Batched, ITEMS_IN_FLIGHT_MAX, Recipient};
use crate::{Client, Connection, Error, Target};

/// The window of one node. A broker executes these requests one at a time, and all must fit in `request.timeout.ms`.
const REQUESTS_IN_FLIGHT_MAX: usize = 100;

type Response<B> = <<B as Batched>::Request as Request>::Response;
type Outcome<B> = (<B as Batched>::Key, Result<<B as Batched>::Output, Error>);

enum Event<K, R> {
    Opened(Target, Result<Connection, Error>),
    Responded(Target, Vec<K>, Result<R, Error>),
}

/// The items of one node.
struct Queue<K> {
    unsent: VecDeque<K>,
    /// `None` until the connection is open.
    recipient: Option<Recipient>,
    requests_in_flight: usize,
    items_in_flight: usize,
}

pub(super) struct Attempt<'a, B: Batched> {
    batched: &'a B,
    queues: BTreeMap<Target, Queue<B::Key>>,
    events: FuturesUnordered<BoxFuture<'static, Event<B::Key, Response<B>>>>,
    /// The results that [`Attempt::next`] has not returned yet.
    ready: VecDeque<Outcome<B>>,
    /// The items that were sent, and may have been executed despite their errors.
    pub(super) maybe_applied: Vec<B::Key>,
}

impl<'a, B: Batched> Attempt<'a, B> {
    /// An item without a target fails with its error.
    pub(super) async fn start(
        client: &mut Client,
        batched: &'a B,
        targets: Vec<(B::Key, Result<Target, Error>)>,
    ) -> Attempt<'a, B> {
        let mut attempt = Attempt {
            batched,
            queues: BTreeMap::new(),
            events: FuturesUnordered::new(),
            ready: VecDeque::new(),
            maybe_applied: Vec::new(),
        };
        for (key, target) in targets {
            match target {
                Ok(target) => attempt.queue(target).unsent.push_back(key),
                Err(error) => attempt.ready.push_back((key, Err(error))),
            }
        }

        let targets = Vec::from_iter(attempt.queues.keys().copied());
        let has_several_targets = targets.len() > 1;
        for target in targets {
            let opening = match target {
                Target::Node(id) if has_several_targets => client.start_opening(id),
                _ => None,
            };
            if let Some(opening) = opening {
                let opened = async move { Event::Opened(target, opening.await) };
                attempt.events.push(Box::pin(opened));
            } else {
                let connection = client.connection(target).await;
                let recipient = connection.map(|it| client.recipient(target, it));
                attempt.on_opened(target, recipient);
            }
        }
        attempt
    }

    /// The next result, or `None` once every item has had one.
    pub(super) async fn next(&mut self, client: &mut Client) -> Option<Outcome<B>> {
        while self.ready.is_empty() {
            match self.events.next().await? {
                Event::Opened(target, connection) => {
                    let recipient = connection.map(|it| client.adopt(target, it));
                    self.on_opened(target, recipient);
                }
                Event::Responded(target, keys, response) => {
                    self.on_response(target, keys, response);
                }
            }
        }
        self.ready.pop_front()
    }

    fn queue(&mut self, target: Target) -> &mut Queue<B::Key> {
        self.queues.entry(target).or_insert_with(|| Queue {
            unsent: VecDeque::new(),
            recipient: None,
            requests_in_flight: 0,
            items_in_flight: 0,
        })
    }

    fn on_opened(&mut self, target: Target, recipient: Result<Recipient, Error>) {
        match recipient {
            Ok(recipient) => {
                self.queue(target).recipient = Some(recipient);
                self.fill_window(target);
            }
            Err(error) => {
                let keys = std::mem::take(&mut self.queue(target).unsent);
                let failed = keys.into_iter().map(|key| (key, Err(error.clone())));
                self.ready.extend(failed);
            }
        }
    }

    fn fill_window(&mut self, target: Target) {
        let queue = self.queues.get_mut(&target).expect("it has items");
        let connection = &queue.recipient.as_ref().expect("it is open").connection;
        let items_max = self.batched.items_max(connection).max(1);
        while !queue.unsent.is_empty()
            && queue.requests_in_flight < REQUESTS_IN_FLIGHT_MAX
            && queue.items_in_flight < ITEMS_IN_FLIGHT_MAX
        {
            let keys = take_chunk(self.batched, &mut queue.unsent, items_max);
            let request = self.batched.request(&keys, connection);
            match connection.send_capped(&request, B::VERSION_MAX) {
                Ok(pending) => {
                    queue.requests_in_flight += 1;
                    queue.items_in_flight += keys.len();
                    self.events.push(Box::pin(async move {
                        let response = pending.response().await;
                        Event::Responded(target, keys, response)
                    }));
                }
                Err(error) => {
                    let failed = keys.into_iter().map(|key| (key, Err(error.clone())));
                    self.ready.extend(failed);
                }
            }
        }
    }

    fn on_response(
        &mut self,
        target: Target,
        keys: Vec<B::Key>,
        response: Result<Response<B>, Error>,
    ) {
        let queue = self.queues.get_mut(&target).expect("it has items");
        queue.requests_in_flight -= 1;
        queue.items_in_flight -= keys.len();

        let batched = self.batched;
        let recipient = queue.recipient.as_ref().expect("it is open");
        let mut parsed = response.and_then(|response| batched.parse(&keys, response, recipient));
        for key in keys {
            let result = match &mut parsed {
                Ok(results) => results.remove(&key),
                Err(error) => Some(Err(error.clone())),
            };
            let result = result.unwrap_or_else(|| Err(batched.omitted(&key)));
            if result.as_ref().is_err_and(Error::may_have_executed) {
                self.maybe_applied.push(key.clone());
            }
            self.ready.push_back((key, result));
        }
        self.fill_window(target);
    }
}

/// Removes the items of the next request.
fn take_chunk<B: Batched>(
    batched: &B,
    unsent: &mut VecDeque<B::Key>,
    items_max: usize,
) -> Vec<B::Key> {
    let pairs = unsent.iter().zip(unsent.iter().skip(1)).take(items_max - 1);
    let followers = pairs.take_while(|(first, second)| batched.can_share_request(first, second));
    let count = 1 + followers.count();
    unsent.drain(..count).collect()
}
