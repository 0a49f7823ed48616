//! `queued.max.request.bytes`: the total memory for requests that are being received or executed. Small requests that
//! fit in a connection's read-ahead buffer are exempt, so heartbeats and fetches never wait for large requests.

use std::sync::Arc;

use milena_config::{NodeConfig, keys};
use milena_connection::{InputBuffer, READ_AHEAD_BYTES};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The memory for requests, shared by connections.
#[derive(Clone, Default)]
pub struct RequestMemory(Option<Arc<Semaphore>>, usize);

impl RequestMemory {
    pub fn from_config(config: &NodeConfig) -> RequestMemory {
        let bytes = usize::try_from(config.get(keys::QUEUED_MAX_REQUEST_BYTES)).unwrap_or(0);
        let bytes = bytes.min(Semaphore::MAX_PERMITS);
        RequestMemory((bytes > 0).then(|| Arc::new(Semaphore::new(bytes))), bytes)
    }

    /// The total and free bytes, or `None` without a limit.
    pub fn usage(&self) -> Option<(usize, usize)> {
        let free = self.0.as_ref()?.available_permits();
        Some((self.1, free))
    }

    pub fn reservation(&self) -> MemoryReservation {
        MemoryReservation {
            memory: self.clone(),
            permit: None,
        }
    }
}

/// The memory that is reserved for the request of one connection.
pub struct MemoryReservation {
    memory: RequestMemory,
    permit: Option<OwnedSemaphorePermit>,
}

impl MemoryReservation {
    /// Frees the memory of an earlier request. Returns how much has to be reserved before more of the current one is read.
    pub fn bytes_to_reserve(&mut self, input: &InputBuffer) -> u32 {
        if self.memory.0.is_none() {
            return 0;
        }
        let bytes = input.next_frame_length().unwrap_or(0) as u32;
        if self
            .permit
            .as_ref()
            .is_some_and(|permit| permit.num_permits() != bytes as usize)
        {
            self.permit = None;
        }
        let is_small = bytes as usize <= READ_AHEAD_BYTES;
        if self.permit.is_some() || is_small || input.has_frame() {
            0
        } else {
            bytes
        }
    }

    /// Waits until this much is free, and reserves it.
    pub async fn acquire(&mut self, bytes: u32) {
        if let Some(memory) = &self.memory.0 {
            // The semaphore is never closed.
            self.permit = memory.clone().acquire_many_owned(bytes).await.ok();
        }
    }
}
