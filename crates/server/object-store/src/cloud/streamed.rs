//! Streams the body of a request from a file.
//!
//! `object_store` accepts only bodies in memory, and passes no extension along with a part. It therefore gets a
//! placeholder of the right length that takes no memory, and the HTTP client replaces that with the task's file.

use std::io::{self, Read};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use milena_disk::FileSlice;
use milena_http_client::{Body, Request};
use object_store::PutPayload;

static ZEROS: [u8; 16 << 10] = [0; 16 << 10];

tokio::task_local!(static CURRENT: StreamedBody);

#[derive(Clone)]
pub(super) struct StreamedBody {
    pub slice: FileSlice,
    /// The digest of the bytes as they were verified. The store rejects a body that differs.
    pub md5: Option<[u8; 16]>,
}

impl StreamedBody {
    pub fn placeholder(&self) -> PutPayload {
        let length = self.slice.length as usize;
        let starts = (0..length).step_by(ZEROS.len());
        let zeros = |start: usize| Bytes::from_static(&ZEROS[..ZEROS.len().min(length - start)]);
        starts.map(zeros).collect()
    }

    /// Runs a call whose request has the placeholder as its body.
    pub async fn scope<T>(self, call: impl Future<Output = T>) -> T {
        CURRENT.scope(self, call).await
    }

    /// The file that replaces the body of a PUT with this length. A call may also request credentials, but never with
    /// a PUT that has a body.
    pub fn replacing(length: usize) -> Option<StreamedBody> {
        let current = CURRENT.try_with(StreamedBody::clone).ok();
        current.filter(|current| current.slice.length as usize == length)
    }

    pub fn attach_to(self, mut request: Request) -> Request {
        if let Some(md5) = self.md5 {
            request = request.header("content-md5", &STANDARD.encode(md5));
        }
        let length = self.slice.length.into();
        request.body(Body::from_reader(SliceReader(self.slice), length))
    }
}

struct SliceReader(FileSlice);

impl Read for SliceReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = buffer.len().min(self.0.length as usize);
        self.0
            .file
            .read_exact_at(&mut buffer[..length], self.0.position)?;
        self.0.position += length as u64;
        self.0.length -= length as u32;
        Ok(length)
    }
}
