//! The memory that the console's requests share.
//!
//! The console runs in the broker's process, and a few kilobytes of compressed records can expand to many megabytes
//! for each of its connections. Searches, downloads, large pages and large forms therefore count against one pool. A
//! search reserves memory before each fetch, and before it keeps a record.

use milena_base::{BytePool, HeldBytes};

use crate::page_error::PageError;

/// The console does not decompress a larger record with any budget.
pub const RECORD_BYTES_MAX: usize = 32 << 20;
const POOL_BYTES_MIN: u64 = 64 << 20;

#[derive(Clone)]
pub struct ConsoleMemory(BytePool);

impl ConsoleMemory {
    /// Takes a quarter of the node's budget.
    pub fn new(budget_bytes: u64) -> ConsoleMemory {
        ConsoleMemory(BytePool::new(POOL_BYTES_MIN.max(budget_bytes / 4)))
    }

    /// A larger record is listed without its contents. A reader holds up to twice this size.
    pub fn record_bytes_max(&self) -> usize {
        RECORD_BYTES_MAX.min(self.0.limit_bytes() as usize / 8)
    }

    pub fn pool(&self) -> BytePool {
        self.0.clone()
    }

    pub fn hold(&self, bytes: usize) -> Result<HeldBytes, PageError> {
        self.0.try_hold(bytes).ok_or_else(pool_full_error)
    }
}

pub fn pool_full_error() -> PageError {
    let reason = "The console has too little free memory. Close live views, or try again later.";
    PageError::new(503, reason)
}
