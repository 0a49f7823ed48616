//! `object-store` implements the ports of `tiered` for S3, GCS, Azure and a directory.
#![forbid(unsafe_code)]
