//! `registry` is a schema registry with Confluent's REST API and Confluent's format of the topic `_schemas`.
//!
//! [`rules`] holds the state and decides every change. [`rest`] maps a request to those rules and applies the ACLs.
//! Neither performs I/O or reads a clock. [`service`] runs them on a cluster as follows:
//!
//! 1. Pass every record of `_schemas` to [`rules::State::replay`], in order. Nothing else changes the state.
//! 2. Pass each request to [`rest::handle`]. If the outcome has no records, send its response. If a read returns 404,
//!    the state may be behind the topic: catch up and handle the request once more.
//! 3. Handle a request for which [`rest::Request::may_write`] is true only on the single writer, one at a time, and
//!    only after replaying to the end of the topic. Append the outcome's records in order, replay them, and then send
//!    the response. If the append fails, send [`rest::Response::error`] with one of the store errors of
//!    [`rules::Error`].
//!
//! To decode a record, pass its schema id to [`rules::State::by_id`] and the result to [`rules::State::parse`].
//!
//! ```
//! use milena_registry::rest::{Request, handle};
//! use milena_registry::rules::State;
//!
//! let mut state = State::default();
//! let body = br#"{"schema": "\"string\""}"#;
//! let request = Request { method: "POST", path: "/subjects/orders-value/versions", query: "", body };
//! let outcome = handle(&state, &request, &|_operation, _resource| true);
//! for (offset, record) in (0..).zip(&outcome.records) {
//!     state.replay(offset, &record.key, record.value.as_deref()).unwrap();
//! }
//! assert_eq!(outcome.response.status, 200);
//! assert_eq!(&*state.by_id(1, None).unwrap().subject, "orders-value");
//! ```

#![forbid(unsafe_code)]

pub mod resolver;
pub mod rest;
pub mod rules;
pub mod service;
