//! Integration tests of the transaction coordinator.

mod bad_input;
mod states;
mod transcripts;
mod world;
