//! What a search looks for, and what it may use.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_base::BytePool;
use milena_protocol::Str;
use milena_registry::resolver::Resolver;

use crate::Filter;

#[derive(Clone, Debug, Default)]
pub struct Query {
    pub topic: Str,
    /// `None` for all partitions.
    pub partition: Option<i32>,
    pub start: Start,
    pub order: Order,
    /// The [`Search::positions`](crate::Search::positions) of the search that this one continues.
    pub positions: BTreeMap<i32, i64>,
    /// The search ends after this many matches.
    pub limit: Option<usize>,
    pub filter: Filter,
}

/// The lowest offset that is searched. [`Filter::since`] can raise it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Start {
    #[default]
    Beginning,
    End,
    Offset(i64),
    /// Offsets of single partitions. The others are not read.
    Offsets(BTreeMap<i32, i64>),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Order {
    #[default]
    OldestFirst,
    NewestFirst,
    /// Oldest first, and then the records that arrive later.
    Follow,
}

pub struct Resources {
    /// The search counts its memory here. For speed, it uses up to half of the pool, and at most 56 MiB.
    pub pool: BytePool,
    /// The contents of a record that is larger after decompression are neither searched nor returned.
    pub record_bytes_max: usize,
    /// A partition that cannot be read for this long is left out, and reported as unreadable.
    pub retry_timeout: Duration,
    /// Without it, keys and values that have a schema stay as they are stored.
    pub schemas: Option<Resolver>,
}
