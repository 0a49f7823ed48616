//! A search on behalf of a session, within the console's memory pool.

use std::sync::Arc;
use std::time::Duration;

use milena_client::Client;
use milena_protocol::Str;
use milena_search::{Event, Found, Query, Resources, Search, SearchError, Start};

use crate::memory::pool_full_error;
use crate::page_error::PageError;
use crate::schemas;
use crate::session::Session;

const RETRY_TIMEOUT: Duration = Duration::from_secs(20);

pub struct PageSearch {
    session: Arc<Session>,
    pub search: Search,
}

impl PageSearch {
    /// If `decodes_schemas` and the node has a registry, records that have a schema are searched and returned as JSON.
    pub async fn begin(
        client: Client,
        session: Arc<Session>,
        query: Query,
        decodes_schemas: bool,
    ) -> Result<PageSearch, PageError> {
        let resources = Resources {
            pool: session.memory.pool(),
            record_bytes_max: session.memory.record_bytes_max(),
            retry_timeout: RETRY_TIMEOUT,
            schemas: schemas::resolver(&session).filter(|_| decodes_schemas),
        };
        let search = Search::begin(client, query, resources).await?;
        Ok(PageSearch { session, search })
    }

    pub async fn next_event(&mut self) -> Result<Event, PageError> {
        let event = self.search.next_event().await?;
        // A search must not show records that it finds after its user has logged out.
        if self.session.is_closed() {
            return Err(PageError::new(
                401,
                "The search has stopped, because your session has ended.",
            ));
        }
        Ok(event)
    }

    /// Fails if the search has left out a partition. Unlike a page, a file cannot mention that.
    pub fn require_all_partitions(&self) -> Result<(), PageError> {
        if self.search.unreadable.is_empty() {
            return Ok(());
        }
        let partitions =
            Vec::from_iter(self.search.unreadable.iter().map(i32::to_string)).join(", ");
        let reason = format!(
            "The records cannot be read, because their partitions have no leader: {partitions}."
        );
        Err(PageError::new(503, reason))
    }

    /// The next match, or `None` at the end.
    pub async fn next_match(&mut self) -> Result<Option<Found>, PageError> {
        loop {
            self.require_all_partitions()?;
            match self.next_event().await? {
                Event::Found(found) => return Ok(Some(*found)),
                Event::Progress => {}
                Event::Exhausted | Event::LimitReached => {
                    return self.require_all_partitions().map(|()| None);
                }
            }
        }
    }
}

/// The first record of a partition at or after an offset.
pub fn first_record_from(topic: &str, partition: i32, offset: i64) -> Query {
    Query {
        topic: Str::copy(topic),
        partition: Some(partition),
        start: Start::Offset(offset),
        limit: Some(1),
        ..Query::default()
    }
}

impl From<SearchError> for PageError {
    fn from(error: SearchError) -> PageError {
        match error {
            SearchError::Client(error) => error.into(),
            SearchError::MemoryFull => pool_full_error(),
        }
    }
}
