//! Integration tests of the transaction coordinator.

mod bad_input;
mod patterns;
mod states;
mod transcripts;
mod world;
