//! Reads the objects (pieces) of one log's backup in order.
//!
//! A log can have hundreds of small pieces, and one round trip for each would dominate a restore. So several are opened
//! at a time, within a limit on memory. If the original cluster is still running, it can replace the pieces meanwhile.
//! The reader then lists the log again, and its caller starts over with the newer copy.
//!
//! One copy is a *chain*: a piece with the whole log, followed by pieces with what was appended since. A chain is
//! identified by the leader epoch and the time at which it began, so the greater of two is the newer.

use std::collections::VecDeque;

use futures_util::future::join_all;
use milena_base::{Plant, TopicIdPartition, planted};
use milena_tiered::RemoteStorage;

use crate::blobs::Input;
use crate::layout::{Layout, Piece, current_chain};
use crate::{Error, RELISTINGS_MAX};

/// The number of logs that are read at a time.
pub(super) const CONCURRENT_LOGS: usize = 8;
/// The number of pieces of a log that are opened at a time.
const CONCURRENT_PIECES: usize = 16;
/// No further piece of a log is opened once the open ones have this size. Each holds a download of up to 4 MiB.
const OPENED_BYTES_MAX: u64 = 8 << 20;

pub(super) struct PieceReader<'a> {
    storage: &'a RemoteStorage,
    layout: &'a Layout,
    id: TopicIdPartition,
    pieces: Vec<Piece>,
    /// The number of pieces that were opened.
    position: usize,
    opened: VecDeque<(Piece, Result<Input, Error>)>,
    relistings: usize,
}

impl<'a> PieceReader<'a> {
    pub fn new(
        storage: &'a RemoteStorage,
        layout: &'a Layout,
        id: TopicIdPartition,
        pieces: Vec<Piece>,
    ) -> PieceReader<'a> {
        PieceReader {
            storage,
            layout,
            id,
            pieces,
            position: 0,
            opened: VecDeque::new(),
            relistings: 0,
        }
    }

    pub fn first(&self) -> Option<&Piece> {
        self.pieces.first()
    }

    /// Returns the next piece with its contents. Opening a piece downloads its first bytes, and all pieces of a group
    /// are open before the first is returned. A request left in flight would not be polled while the caller reads, and
    /// could time out.
    pub async fn next(&mut self) -> Option<(Piece, Result<Input, Error>)> {
        if self.opened.is_empty() {
            let storage = self.storage;
            let layout = self.layout;
            let id = self.id;
            let open = async |piece: &Piece| {
                (*piece, Input::open(storage, &layout.piece(id, piece)).await)
            };
            let pieces = self.pieces[self.position..].iter().take(CONCURRENT_PIECES);
            let mut bytes = 0;
            let pieces = pieces.take_while(|piece| {
                let fits = bytes < OPENED_BYTES_MAX;
                bytes += piece.stored_bytes;
                fits
            });
            self.opened = join_all(pieces.map(open)).await.into();
            self.position += self.opened.len();
        }
        self.opened.pop_front()
    }

    /// Starts again with a newer copy of the log, if a running cluster has written one.
    pub async fn switch_to_newer_copy(&mut self) -> Result<bool, Error> {
        let is_stream = self.pieces.iter().any(|it| it.stream.is_some());
        if is_stream || self.relistings == RELISTINGS_MAX || planted(Plant::RestoreListsOnce) {
            return Ok(false);
        }
        let chain = current_chain(&self.layout.pieces_of(self.storage, self.id).await?);
        let chain_of = |pieces: &[Piece]| pieces.last().map(|it| it.chain);
        if chain_of(&chain) <= chain_of(&self.pieces) {
            return Ok(false);
        }
        *self = PieceReader {
            relistings: self.relistings + 1,
            ..PieceReader::new(self.storage, self.layout, self.id, chain)
        };
        Ok(true)
    }

    /// Whether the caller has to start again, because `result` shows that an object was replaced.
    pub async fn must_repeat<T>(&mut self, result: &Result<T, Error>) -> Result<bool, Error> {
        Ok(result.as_ref().is_err_and(Error::is_not_found) && self.switch_to_newer_copy().await?)
    }
}
