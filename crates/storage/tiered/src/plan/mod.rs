//! Decides which segments are uploaded and deleted.
