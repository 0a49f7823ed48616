//! An encoded message, ready to be sent. It may contain slices of files, which can be sent without reading them.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use milena_disk::FileSlice;
use milena_protocol::{ApiKey, EncodeError, Encoded, ErrorCounts, Message, ResponseHeader, Writer};

#[derive(Clone, Debug)]
pub enum FramePart {
    Bytes(Bytes),
    Slice(FileSlice),
}

impl FramePart {
    pub fn len(&self) -> usize {
        match self {
            FramePart::Bytes(bytes) => bytes.len(),
            FramePart::Slice(slice) => slice.length as usize,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// An encoded message with its length prefix.
#[derive(Clone, Debug)]
pub struct Frame {
    pub parts: Vec<FramePart>,
    /// The client is throttled for this time after the frame (KIP-219).
    pub throttle_time: Duration,
    /// Whether the server closes the connection after the frame.
    pub closes_connection: bool,
    /// The API and the error codes of the response, for metrics and the request log. `None` if the frame is not a
    /// response.
    pub response_errors: Option<(ApiKey, ErrorCounts)>,
}

impl Frame {
    /// Encodes a response. `slices[id]` replaces `Records::External { id, .. }` in the message.
    pub fn response<M: Message>(
        api: ApiKey,
        version: i16,
        correlation_id: i32,
        body: &M,
        slices: Vec<FileSlice>,
    ) -> Result<Frame, EncodeError> {
        let encode = |writer: &mut Writer| {
            if api == ApiKey::Fetch {
                // The quorum sends the same in-memory records to every broker, so frames refer to them instead of
                // copying them.
                writer.share_records();
            }
            body.encode(writer, version)
        };
        let encoded = encode_response(api, version, correlation_id, encode)?;
        Ok(Frame::from_encoded(api, encoded, slices))
    }

    /// Like [`Frame::response`], for a caller that has no concrete [`Message`] type. `encode` writes the body, which
    /// cannot contain file slices.
    pub fn response_with_encoder(
        api: ApiKey,
        version: i16,
        correlation_id: i32,
        encode: impl FnOnce(&mut Writer) -> Result<(), EncodeError>,
    ) -> Result<Frame, EncodeError> {
        let encoded = encode_response(api, version, correlation_id, encode)?;
        Ok(Frame::from_encoded(api, encoded, Vec::new()))
    }

    /// A SASL token with only a length prefix, as clients expect it after version 0 of SaslHandshake.
    pub fn raw_sasl_token(message: &[u8]) -> Frame {
        let mut bytes = BytesMut::with_capacity(4 + message.len());
        bytes.put_i32(message.len() as i32);
        bytes.put_slice(message);
        Frame::from_parts(vec![FramePart::Bytes(bytes.freeze())])
    }

    fn from_parts(parts: Vec<FramePart>) -> Frame {
        Frame {
            parts,
            throttle_time: Duration::ZERO,
            closes_connection: false,
            response_errors: None,
        }
    }

    /// Assembles the parts of a frame. The encoder has left a *hole* wherever it did not copy records, and each hole is
    /// filled with shared bytes or with a file slice.
    fn from_encoded(api: ApiKey, encoded: Encoded, slices: Vec<FileSlice>) -> Frame {
        let mut bytes = encoded.bytes;
        let mut parts = Vec::with_capacity(1 + 2 * encoded.holes.len());
        let mut consumed = 0;
        let mut slices: Vec<Option<FileSlice>> = slices.into_iter().map(Some).collect();
        let mut shared = encoded.shared.into_iter().peekable();

        for (index, hole) in encoded.holes.iter().enumerate() {
            let before = bytes.split_to(hole.at - consumed);
            consumed = hole.at;
            if !before.is_empty() {
                parts.push(FramePart::Bytes(before));
            }

            if let Some((_, records)) = shared.next_if(|(hole_index, _)| *hole_index == index) {
                parts.push(FramePart::Bytes(records));
                continue;
            }
            let slice = slices[hole.id as usize].take();
            parts.push(FramePart::Slice(slice.expect("each slice is sent once")));
        }
        if !bytes.is_empty() {
            parts.push(FramePart::Bytes(bytes));
        }

        Frame {
            response_errors: Some((api, encoded.error_counts)),
            ..Frame::from_parts(parts)
        }
    }

    /// Throttles the client after this frame.
    #[must_use]
    pub fn with_throttle_time(mut self, throttle_time: Duration) -> Frame {
        self.throttle_time = throttle_time;
        self
    }

    /// The bytes in memory, which exclude the file slices.
    pub fn memory_bytes(&self) -> usize {
        let in_memory = self
            .parts
            .iter()
            .filter(|part| matches!(part, FramePart::Bytes(_)));
        in_memory.map(FramePart::len).sum()
    }

    /// Bytes on the wire.
    pub fn wire_length(&self) -> usize {
        self.parts.iter().map(FramePart::len).sum()
    }
}

fn encode_response(
    api: ApiKey,
    version: i16,
    correlation_id: i32,
    encode: impl FnOnce(&mut Writer) -> Result<(), EncodeError>,
) -> Result<Encoded, EncodeError> {
    let mut writer = Writer::new();
    // This is a placeholder for the length prefix.
    writer.i32(0);
    let header = ResponseHeader { correlation_id };
    header.encode(&mut writer, api.response_header_version(version))?;
    encode(&mut writer)?;
    writer.patch_i32(0, (writer.wire_length() - 4) as i32);
    Ok(writer.finish())
}
