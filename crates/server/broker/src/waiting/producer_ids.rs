//! Allocates producer ids.
//!
//! An id must be unique in the cluster, but a metadata write for each producer would be slow. The controller therefore
//! grants a broker a block of ids, from which the broker serves producers on its own. If the block is exhausted, they
//! wait for the next one.

use std::collections::VecDeque;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};

use milena_base::ErrorCode;
use milena_controller::ControllerResponse;
use milena_protocol::{AllocateProducerIdsRequest, InitProducerIdResponse};

use crate::events::controller_call::ControllerCallback;
use crate::events::coordinators::TxnEvent;
use crate::events::reply::{Outbox, ReplyTo};
use crate::view::View;

/// The maximum number of producers waiting for the next block.
const WAITING_PRODUCERS_MAX: usize = 10_000;

/// The block in use, and the producers that wait for the next.
#[derive(Debug, Default)]
struct ProducerIdBlock {
    next_id: i64,
    end: i64,
    is_requested: bool,
    waiting_producers: VecDeque<ReplyTo>,
    /// The transaction coordinator waits for the next block.
    is_coordinator_waiting: bool,
}

impl ProducerIdBlock {
    fn take_id(&mut self) -> Option<i64> {
        let id = self.next_id;
        (id < self.end).then(|| {
            self.next_id += 1;
            id
        })
    }
}

/// This broker's block of producer ids.
pub struct ProducerIds {
    view: Arc<View>,
    block: Mutex<ProducerIdBlock>,
}

impl fmt::Debug for ProducerIds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ProducerIds")
    }
}

impl ProducerIds {
    pub(super) fn new(view: Arc<View>) -> ProducerIds {
        ProducerIds {
            view,
            block: Mutex::default(),
        }
    }

    fn block(&self) -> MutexGuard<'_, ProducerIdBlock> {
        self.block.lock().expect("no panic while held")
    }

    /// Requests the next block from the controller, unless a request is in flight.
    fn request_block(self: &Arc<Self>, block: &mut ProducerIdBlock, out: &mut Outbox) {
        if !std::mem::replace(&mut block.is_requested, true) {
            let request = AllocateProducerIdsRequest {
                broker_id: self.view.node().0,
                broker_epoch: self.view.broker_epoch(),
            };
            self.view.call_controller(request, Some(self.clone()), out);
        }
    }

    /// Whether an id is available for the transaction coordinator. If not, [`TxnEvent::ProducerIdsResponse`] is posted
    /// when a block is granted or refused.
    pub(crate) fn ensure_available(self: &Arc<Self>, out: &mut Outbox) -> bool {
        let mut block = self.block();
        let is_available = block.next_id < block.end;
        if !is_available {
            block.is_coordinator_waiting = true;
            self.request_block(&mut block, out);
        }
        is_available
    }

    /// Responds with a new id, either now or once the controller grants a block.
    pub(crate) fn respond_with_new_id(self: &Arc<Self>, to: ReplyTo, out: &mut Outbox) {
        let mut block = self.block();
        if let Some(id) = block.take_id() {
            return out.reply(to, &success_response(id));
        }
        if block.waiting_producers.len() >= WAITING_PRODUCERS_MAX {
            return out.reply(to, &error_response(ErrorCode::CoordinatorLoadInProgress));
        }
        block.waiting_producers.push_back(to);
        self.request_block(&mut block, out);
    }
}

/// For the transaction coordinator.
impl milena_txn::ProducerIds for ProducerIds {
    fn next_id(&self) -> Option<i64> {
        self.block().take_id()
    }
}

impl ControllerCallback for ProducerIds {
    /// Handles a granted or refused block.
    fn on_response(self: Arc<Self>, response: ControllerResponse, out: &mut Outbox) {
        let ControllerResponse::AllocateProducerIds(response) = response else {
            return;
        };

        let mut block = self.block();
        block.is_requested = false;
        if std::mem::take(&mut block.is_coordinator_waiting) {
            out.post(TxnEvent::ProducerIdsResponse);
        }

        if response.error_code != 0 {
            for to in std::mem::take(&mut block.waiting_producers) {
                // The error is retriable, and the broker may be registered by the time the client retries.
                out.reply(to, &error_response(ErrorCode::CoordinatorLoadInProgress));
            }
            return;
        }

        block.next_id = response.producer_id_start;
        block.end = response.producer_id_start + i64::from(response.producer_id_len);
        while let Some(&to) = block.waiting_producers.front() {
            let Some(id) = block.take_id() else {
                return self.request_block(&mut block, out);
            };
            out.reply(to, &success_response(id));
            block.waiting_producers.pop_front();
        }
    }
}

fn success_response(producer_id: i64) -> InitProducerIdResponse {
    InitProducerIdResponse {
        producer_id,
        producer_epoch: 0,
        ..InitProducerIdResponse::default()
    }
}

pub(crate) fn error_response(code: ErrorCode) -> InitProducerIdResponse {
    InitProducerIdResponse {
        error_code: code.code(),
        producer_id: -1,
        producer_epoch: -1,
        ..InitProducerIdResponse::default()
    }
}
