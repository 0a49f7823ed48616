//! This package contains only benchmarks. `benches/costs.rs` measures the steps of a request
//! (`cargo xtask bench --micro`), and `benches/metadata.rs` the metadata of a very large cluster
//! (`cargo xtask bench --metadata`).
#![forbid(unsafe_code)]
