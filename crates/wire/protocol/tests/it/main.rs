//! Integration tests of `protocol`: tables, known encodings, and every message in every version.

mod all_messages;
mod known_bytes;
mod limits;
mod redirects;
mod text;
