//! Strings and JSON.

use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::Bytes;
use milena_protocol::{Json, SaslAuthenticateRequest, Str};

/// `Borrow` requires this, so that a map keyed by `Str` can be queried with `&str`.
#[test]
fn it_hashes_and_sorts_as_a_str() {
    let hash = |value: &dyn Fn(&mut DefaultHasher)| {
        let mut hasher = DefaultHasher::new();
        value(&mut hasher);
        hasher.finish()
    };
    let text = Str::from_static("kůň");
    assert_eq!(hash(&|h| text.hash(h)), hash(&|h| "kůň".hash(h)));
    assert!(Str::from_static("a") < Str::from_static("b"));
}

#[test]
fn malformed_text_is_repaired_and_good_text_is_not_copied() {
    let wire = Bytes::from_static(b"caf\xc3\xa9");
    assert_eq!(
        Str::from_wire(wire.clone()).as_bytes().as_ptr(),
        wire.as_ptr()
    );
    assert_eq!(Str::from_wire(Bytes::from_static(b"a\xff")), "a\u{fffd}");
}

#[test]
fn numbers_and_strings_are_formatted_like_jackson() {
    for (x, expected) in [
        (2048.0, "2048.0"),
        (0.5, "0.5"),
        (1e7, "1.0E7"),
        (-1.5e-9, "-1.5E-9"),
        (f64::MAX, "1.7976931348623157E308"),
        (0.001, "0.001"),
    ] {
        assert_eq!(Json::Float(x).to_string(), expected);
    }
    let text = Json::Text("a\"\\\n\u{1f}é".into());
    assert_eq!(text.to_string(), "\"a\\\"\\\\\\n\\u001Fé\"");
    for (bytes, base64) in [(&b"a"[..], "YQ=="), (b"ab\xff", "YWL/"), (b"", "")] {
        let request = SaslAuthenticateRequest {
            auth_bytes: Bytes::from_static(bytes),
        };
        let expected = Json::object([("authBytes", Json::Text(base64.into()))]);
        assert_eq!(Json::of(&request, 0), Ok(expected));
    }
}
