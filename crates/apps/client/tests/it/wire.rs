//! The broker side of a connection, for scripted brokers.

use std::io::{Read, Write};
use std::net::TcpStream;

use bytes::Bytes;
use milena_connection::{Frame, FramePart, call};
use milena_protocol::api_versions_response::ApiVersion;
use milena_protocol::{ApiKey, ApiVersionsResponse, Message, RequestHeader};

/// Reads the next request. Returns `None` if the connection is closed.
pub fn next_request(mut socket: &TcpStream) -> Option<(ApiKey, RequestHeader, Bytes)> {
    let mut length = [0; 4];
    socket.read_exact(&mut length).ok()?;
    let mut frame = vec![0; i32::from_be_bytes(length) as usize];
    socket.read_exact(&mut frame).ok()?;
    let request = call::parse_request(frame.into());
    Some(request.expect("a header").expect("known"))
}

pub fn respond<M: Message>(mut socket: &TcpStream, header: &RequestHeader, body: &M) {
    let api = ApiKey::from_code(header.request_api_key).expect("known");
    let (version, id) = (header.request_api_version, header.correlation_id);
    let frame = Frame::response(api, version, id, body, Vec::new()).expect("it can be written");
    for part in frame.parts {
        let FramePart::Bytes(bytes) = part else {
            panic!("no files here");
        };
        // The client may have disconnected.
        let _ = socket.write_all(&bytes);
    }
}

/// An ApiVersions response with one version per API.
pub fn versions(apis: &[(ApiKey, i16)]) -> ApiVersionsResponse {
    let version = |(api, version): &(ApiKey, i16)| ApiVersion {
        api_key: api.code(),
        min_version: *version,
        max_version: *version,
    };
    ApiVersionsResponse {
        api_keys: apis.iter().map(version).collect(),
        ..Default::default()
    }
}
