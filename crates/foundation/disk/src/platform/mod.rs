//! The file system calls that differ between operating systems.
//!
//! `linux` and `portable` have the same functions. macOS uses `portable`, and so does Linux with the feature
//! `portable`. Tests always compile it.

#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod linux;
#[cfg(any(test, not(target_os = "linux"), feature = "portable"))]
mod portable;

#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub use linux::*;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub use portable::*;
