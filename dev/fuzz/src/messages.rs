//! Fuzzes every request, response, header and internal record in every version. The input has three parts: the name of
//! the message, a version byte and the body.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use bytes::Bytes;
use milena_base::{ErrorCode, Prng};
use milena_protocol::arbitrary::{Codec, Shape, codecs, refusals};

use crate::parts;

static CODECS: LazyLock<BTreeMap<&[u8], &Codec>> = LazyLock::new(|| {
    codecs()
        .iter()
        .map(|codec| (codec.name.as_bytes(), codec))
        .collect()
});

/// An instance of each version, from the generator of the protocol's tests.
pub fn seeds() -> Vec<Vec<u8>> {
    let mut prng = Prng::new(1);
    let mut seeds = Vec::new();
    for codec in codecs() {
        for version in codec.versions() {
            let value = codec.instance(version, Shape::Full, &mut prng);
            let body = codec.bytes(&value, version, false);
            seeds.push(parts::join(&[
                codec.name.as_bytes(),
                &[version as u8],
                &body[..],
            ]));
        }
    }
    seeds
}

/// Decodes the message. For a request, this also encodes the error response, which repeats parts of the request.
pub fn decode(input: &[u8]) -> bool {
    let [name, &[version], body] = parts::split(input) else {
        return false;
    };
    let Some(codec) = CODECS.get(name) else {
        return false;
    };
    let body = Bytes::copy_from_slice(body);
    if !codec.decodes(body.clone(), version.into()) {
        return false;
    }

    if let Some(refusal) = refusals()
        .iter()
        .find(|refusal| refusal.request == codec.name)
    {
        let _ = refusal.bytes(body, version.into(), ErrorCode::InvalidRequest);
    }
    true
}
