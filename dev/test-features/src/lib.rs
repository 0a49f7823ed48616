//! Gives dependencies the same features in `cargo test --package` as in `cargo test --workspace`, so that both commands
//! share one build. It has no code: start at its `Cargo.toml`.
//!
//! Crates name it only under `[dev-dependencies]`, which Cargo ignores when it selects the features of a release.
#![forbid(unsafe_code)]
