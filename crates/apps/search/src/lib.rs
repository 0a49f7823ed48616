//! `search` finds records in a topic, for the console and for `milena records`. It decides which offsets are read next,
//! whether a record matches, and in which order the matches are returned. It joins no group, commits nothing and prints
//! nothing.
//!
//! Start at [`Search`]. It asks `merge` for *windows*, which are short ranges of offsets. `fetch` reads several of them
//! with one request, and `scan` filters the batches on another thread. Only possible matches come back. They wait in
//! `merge` until no unread record can precede them, and their schemas are decoded last.
//!
//! The console is not optimized, so the public functions are not generic, and return boxed futures.
#![forbid(unsafe_code)]

mod bounds;
mod contents;
pub mod display;
mod fetch;
mod filter;
mod found;
mod integers;
pub mod json_line;
mod merge;
mod query;
mod scan;
mod schemas;
mod search;
mod text;
pub mod times;
mod window;

pub use filter::Filter;
pub use found::{Found, TransactionOutcome, ValueSchema};
pub use integers::IntegerParts;
pub use query::{Order, Query, Resources, Start};
pub use schemas::decode;
pub use search::{Event, Search, SearchError};
pub use text::SearchText;
pub use window::Counts;

/// A future that is compiled in this crate.
pub type Call<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + 'a>>;
