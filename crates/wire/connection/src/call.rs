//! Encodes requests and decodes responses, with their headers.

use bytes::Bytes;
use milena_protocol::{
    ApiKey, DecodeError, EncodeError, Message, Reader, Request, RequestHeader, ResponseHeader, Str,
    Writer,
};

/// Encodes a request with its length prefix.
pub fn encode<R: Request>(
    request: &R,
    version: i16,
    correlation_id: i32,
    client_id: Option<Str>,
) -> Result<Bytes, EncodeError> {
    let header = RequestHeader {
        request_api_key: R::API_KEY.code(),
        request_api_version: version,
        correlation_id,
        client_id,
    };
    encode_with_body(header, |w| request.encode(w, version))
}

/// Like [`encode`], with a function that writes the body.
///
/// # Panics
///
/// Panics if the header's API key is unknown.
pub fn encode_with_body(
    header: RequestHeader,
    body: impl FnOnce(&mut Writer) -> Result<(), EncodeError>,
) -> Result<Bytes, EncodeError> {
    let api = ApiKey::from_code(header.request_api_key).expect("a key that is known");
    let version = header.request_api_version;
    let mut writer = Writer::new();
    writer.i32(0);
    header.encode(&mut writer, api.request_header_version(version))?;
    body(&mut writer)?;
    writer.patch_i32(0, (writer.wire_length() - 4) as i32);
    writer.into_bytes()
}

/// The correlation id of a response, without knowing its API. The frame has no length prefix.
pub fn correlation_id(frame: &[u8]) -> Option<i32> {
    Some(i32::from_be_bytes(*frame.first_chunk::<4>()?))
}

/// Decodes the response to a request of type `R` sent at `version`.
pub fn decode<R: Request>(frame: Bytes, version: i16) -> Result<R::Response, DecodeError> {
    let mut reader = Reader::new(frame);
    ResponseHeader::decode(&mut reader, R::API_KEY.response_header_version(version))?;
    R::Response::decode(&mut reader, version)
}

/// The body of a response to a request of `api` in this version. The frame has no length prefix.
pub fn response_body(frame: Bytes, api: ApiKey, version: i16) -> Result<Bytes, DecodeError> {
    let mut reader = Reader::new(frame);
    ResponseHeader::decode(&mut reader, api.response_header_version(version))?;
    Ok(reader.rest())
}

/// The API, header and body of a request; `None` if the API is unknown. The frame has no length prefix.
pub fn parse_request(frame: Bytes) -> Result<Option<(ApiKey, RequestHeader, Bytes)>, DecodeError> {
    let mut reader = Reader::new(frame.clone());
    let key = reader.i16()?;
    let version = reader.i16()?;
    let Some(api) = ApiKey::from_code(key).filter(|api| api.has_version(version)) else {
        return Ok(None);
    };
    let mut reader = Reader::new(frame);
    let header = RequestHeader::decode(&mut reader, api.request_header_version(version))?;
    Ok(Some((api, header, reader.rest())))
}
