//! The client's OAUTHBEARER message (RFC 7628): a token and optional extensions.

/// Terminates each part of the message. On its own, it acknowledges the server's error.
pub const END: u8 = 1;
const SCHEME: &str = "Bearer ";

pub fn encode(token: &str, extensions: &[(String, String)]) -> String {
    let mut message = format!("n,,\x01auth={SCHEME}{token}\x01");
    for (name, value) in extensions {
        message += &format!("{name}={value}\x01");
    }
    message + "\x01"
}

/// The message as the server parses it. Extensions are ignored.
pub struct Message<'a> {
    pub authorization_id: &'a str,
    pub token: &'a str,
}

impl Message<'_> {
    pub fn parse(message: &[u8]) -> Option<Message<'_>> {
        let message = str::from_utf8(message).ok()?;
        let (header, parts) = message.split_once('\x01')?;
        let authorization_id = header.strip_prefix("n,")?.strip_suffix(',')?;
        let authorization_id = match authorization_id {
            "" => "",
            id => id.strip_prefix("a=")?,
        };
        let mut parts = parts.strip_suffix("\x01\x01")?.split('\x01');
        let token = parts.find_map(|part| part.strip_prefix("auth="))?;
        let (scheme, token) = token.split_once(' ')?;
        scheme
            .eq_ignore_ascii_case(SCHEME.trim())
            .then_some(Message {
                authorization_id,
                token: token.trim_start(),
            })
    }
}
