//! Integration tests of `protocol`: tables, known encodings, and every message in every version.

mod every;
mod known;
