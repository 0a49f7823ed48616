//! Rejects replayed authenticators. A Java client proves only that it held the ticket and its key some minutes ago, so
//! an eavesdropper could send the same message again. As in Java, each node keeps its own replay cache in memory.

use std::collections::BTreeSet;
use std::mem::take;
use std::sync::Mutex;
use std::time::Duration;

use milena_base::Instant;

/// Kerberos accepts an authenticator that is up to five minutes old, or five minutes in the future.
const ACCEPT_WINDOW: Duration = Duration::from_mins(10);
/// An authenticator is identified by its last bytes, which depend on all others.
const FINGERPRINT_BYTES: usize = 16;

type Fingerprint = [u8; FINGERPRINT_BYTES];

/// The authenticators of the last minutes.
#[derive(Default)]
pub struct Replays(Mutex<Seen>);

#[derive(Default)]
struct Seen {
    /// The authenticators since `rotated_at`, and those of the period before.
    recent: BTreeSet<Fingerprint>,
    older: BTreeSet<Fingerprint>,
    rotated_at: Instant,
}

impl Replays {
    /// Records the authenticator of a client's first token, which the library has verified. Returns false for a replay.
    pub fn is_new(&self, token: &[u8], now: Instant) -> bool {
        let Some(fingerprint) = proof(token).and_then(|proof| proof.last_chunk().copied()) else {
            return false;
        };
        let mut seen = self.0.lock().expect("no panic while held");
        if now.since(seen.rotated_at) >= ACCEPT_WINDOW {
            let is_long_ago = now.since(seen.rotated_at) >= 2 * ACCEPT_WINDOW;
            let recent = take(&mut seen.recent);
            seen.older = if is_long_ago { BTreeSet::new() } else { recent };
            seen.rotated_at = now;
        }
        !seen.older.contains(&fingerprint) && seen.recent.insert(fingerprint)
    }
}

/// The authenticator of the AP-REQ (RFC 4120, 5.5.1) in a token (RFC 4121, 4.1), which the client has encrypted with
/// the ticket's session key.
fn proof(token: &[u8]) -> Option<&[u8]> {
    const SEQUENCE: u8 = 0x30;
    let (_, framed) = element(token, 0x60)?;
    let (remainder, _) = element(framed, 0x06)?;
    let (_, request) = element(remainder.strip_prefix(&[1, 0])?, 0x6e)?;
    let (_, fields) = element(request, SEQUENCE)?;
    let (_, encrypted) = element(field(fields, 4)?, SEQUENCE)?;
    let (_, cipher) = element(field(encrypted, 2)?, 0x04)?;
    Some(cipher)
}

/// The field of a sequence with this tag number.
fn field(mut fields: &[u8], number: u8) -> Option<&[u8]> {
    loop {
        let tag = *fields.first()?;
        let (rest, content) = element(fields, tag)?;
        if tag == 0xa0 + number {
            return Some(content);
        }
        fields = rest;
    }
}

/// Returns the bytes after a DER element, and the element's contents.
fn element(bytes: &[u8], tag: u8) -> Option<(&[u8], &[u8])> {
    let (&[first, length], mut rest) = bytes.split_first_chunk()?;
    let mut length = usize::from(length);
    if length >= 0x80 {
        let (digits, after_digits) = rest
            .split_at_checked(length - 0x80)
            .filter(|_| length <= 0x84)?;
        rest = after_digits;
        length = digits
            .iter()
            .fold(0, |sum, digit| sum << 8 | usize::from(*digit));
    }
    let (content, remainder) = rest.split_at_checked(length)?;
    (first == tag).then_some((remainder, content))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn der(tag: u8, content: &[u8]) -> Vec<u8> {
        let length = content.len() as u8;
        let head = if length < 0x80 {
            vec![tag, length]
        } else {
            vec![tag, 0x81, length]
        };
        [&head[..], content].concat()
    }

    /// A first token with this authenticator.
    fn token(authenticator: &[u8], ticket: &[u8]) -> Vec<u8> {
        let encrypted = [der(0xa0, &der(2, &[18])), der(0xa2, &der(4, authenticator))].concat();
        let fields = [
            der(0xa0, &der(2, &[5])),
            der(0xa3, ticket),
            der(0xa4, &der(0x30, &encrypted)),
        ];
        let request = der(0x6e, &der(0x30, &fields.concat()));
        der(0x60, &[&der(6, &[42, 3]), &[1, 0][..], &request].concat())
    }

    #[test]
    fn a_replayed_authenticator_is_rejected() {
        let replays = Replays::default();
        let minutes = |minutes: u64| Instant::from_millis(minutes * 60_000);
        let first = [1; 40];
        let other = [2; 40];
        assert!(replays.is_new(&token(&first, b"t"), minutes(1)));
        assert!(replays.is_new(&token(&other, b"t"), minutes(1)));
        // An attacker can change everything around the authenticator.
        assert!(!replays.is_new(&token(&first, &[7; 90]), minutes(9)));
        assert!(!replays.is_new(&token(&first, b"t"), minutes(11)));
        assert!(!replays.is_new(b"no token", minutes(11)));
        assert!(replays.is_new(&token(&first, b"t"), minutes(40)));
    }

    #[test]
    fn no_token_is_read_beyond_its_end() {
        let whole = token(&[1; 40], b"t");
        for end in 0..whole.len() {
            assert!(proof(&whole[..end]).is_none());
        }
        assert_eq!(proof(&whole), Some(&[1; 40][..]));
    }
}
