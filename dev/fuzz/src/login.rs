//! The messages of a login: a byte for the mechanism, then one to three messages with [`NEXT`] between them.

use milena_auth::AuthResult;

use crate::listener::{MECHANISMS, connect, now, users};

const NEXT: u8 = 0xfe;
/// A placeholder for the server's nonce, so that the input after it is parsed too.
const NONCE: u8 = 0xfd;

/// A ticket (AP-REQ) in the frame of GSS-API; of what is encrypted only the owner's name is there.
const TICKET: &[u8] = b"\x60\x29\x06\x01\x2a\x01\x00\x6e\x22\x30\x20\xa4\x1e\x30\x1c\xa2\x1a\x04\x18 kafka/host@EXAMPLE.COM";

pub fn seeds() -> Vec<Vec<u8>> {
    let scram = b"n,,n=alice,r=fyko+d2lbbFgONRv9qkxdawL\xfec=biws,r=\xfd,p=AAAA";
    let token = b"n,a=x,n=x,r=fyko+d2lbbFgONRv9qkxdawL,tokenauth=true\xfec=biws,r=fyko,p=AAAA";
    let bearer = b"n,a=alice,\x01auth=Bearer eyJhbGciOiJub25lIn0.eyJzdWIiOiJhbGljZSIsImV4cCI6OX0.\x01k=v\x01\x01\xfe\x01";
    let ticket = [TICKET, b"\xfe\xfe\x01\0\0\0"].concat();
    let messages: [(u8, &[u8]); 6] = [
        (0, b"\0alice\0secret"),
        (1, scram),
        (1, token),
        (2, scram),
        (3, bearer),
        (4, &ticket),
    ];
    let seeds = messages.map(|(mechanism, message)| [&[mechanism], message].concat());
    seeds.to_vec()
}

pub fn log_in(input: &[u8]) -> bool {
    let Some((mechanism, messages)) = input.split_first() else {
        return false;
    };
    let (session, now) = (connect(), now());
    let mechanism = MECHANISMS[usize::from(*mechanism) % MECHANISMS.len()];
    session.handshake(mechanism, 1, now.mono);
    let mut nonce = Vec::new();
    for message in messages.split(|byte| *byte == NEXT).take(3) {
        let message = with_nonce(message, &nonce);
        match session.authenticate(&message, users(), now) {
            AuthResult::Next(challenge, _) => nonce = nonce_in(&challenge),
            _ => return false,
        }
    }
    true
}

/// The nonce in the first message of SCRAM.
pub fn nonce_in(message: &[u8]) -> Vec<u8> {
    let start = message.windows(2).position(|bytes| bytes == b"r=");
    let rest = start.map_or(&[][..], |start| &message[start + 2..]);
    let nonce = rest.split(|byte| *byte == b',').next();
    nonce.unwrap_or_default().to_vec()
}

/// Replaces each [`NONCE`] in the message with the nonce.
pub fn with_nonce(message: &[u8], nonce: &[u8]) -> Vec<u8> {
    let parts: Vec<&[u8]> = message.split(|byte| *byte == NONCE).collect();
    parts.join(nonce)
}
