//! A client connection that ignores throttle times.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use bytes::Bytes;
use milena_connection::call;
use milena_protocol::{Request, Str};

/// Longer than any throttle time in these tests.
const TIMEOUT: Duration = Duration::from_secs(40);

pub struct Wire {
    stream: TcpStream,
    client_id: Str,
}

impl Wire {
    pub fn connect(port: u16, client_id: &str) -> Result<Wire, String> {
        let stream = TcpStream::connect(("127.0.0.1", port)).map_err(|e| e.to_string())?;
        let result = stream.set_read_timeout(Some(TIMEOUT));
        result.map_err(|e| e.to_string())?;
        Ok(Wire {
            stream,
            client_id: Str::copy(client_id),
        })
    }

    pub fn call<R: Request>(&mut self, version: i16, request: &R) -> Result<R::Response, String> {
        let failed = |e: &dyn std::fmt::Display| format!("{:?} v{version}: {e}", R::API_KEY);
        let client_id = Some(self.client_id.clone());
        let frame = call::encode(request, version, 7, client_id).map_err(|e| failed(&e))?;
        self.stream.write_all(&frame).map_err(|e| failed(&e))?;
        let mut length = [0; 4];
        let read = self.stream.read_exact(&mut length);
        read.map_err(|e| failed(&e))?;
        let mut body = vec![0; i32::from_be_bytes(length) as usize];
        let read = self.stream.read_exact(&mut body);
        read.map_err(|e| failed(&e))?;
        call::decode::<R>(Bytes::from(body), version).map_err(|e| failed(&e))
    }
}
