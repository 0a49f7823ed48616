//! Reads PEM from a file or from a property value, in which lines may be joined by spaces or by a literal `\n`.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use crate::error::FormatError;

const BEGIN: &str = "-----BEGIN ";
const DASHES: &str = "-----";

/// A decoded PEM block.
pub struct Block {
    /// For example `CERTIFICATE`.
    pub label: String,
    pub der: Vec<u8>,
}

/// Decodes all blocks and ignores the text between them.
pub fn blocks(text: &str) -> Result<Vec<Block>, FormatError> {
    let mut blocks = Vec::new();
    let mut rest = text;
    while let Some((_, after)) = rest.split_once(BEGIN) {
        let (label, after) = after.split_once(DASHES).ok_or(FormatError::IncompletePem)?;
        let (body, after) = after
            .split_once(&format!("-----END {label}{DASHES}"))
            .ok_or(FormatError::IncompletePem)?;
        if body.contains("Proc-Type:") {
            return Err(FormatError::LegacyEncryption(label.to_owned()));
        }
        let digits: String = body.replace("\\n", "").split_whitespace().collect();
        let der = BASE64_STANDARD
            .decode(&digits)
            .map_err(|_| FormatError::InvalidBase64(label.to_owned()))?;
        let label = label.to_owned();
        blocks.push(Block { label, der });
        rest = after;
    }
    Ok(blocks)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_are_decoded_with_any_line_separator() {
        let lines =
            "Subject: x\n-----BEGIN CERTIFICATE-----\nAAEC\nAwQ=\n-----END CERTIFICATE-----\n";
        for text in [
            lines.to_owned(),
            lines.replace('\n', " "),
            lines.replace('\n', "\\n"),
            lines.replace('\n', "\r\n"),
        ] {
            let blocks = blocks(&text).expect("valid PEM");
            let all: Vec<_> = blocks.iter().map(|b| (&*b.label, &*b.der)).collect();
            assert_eq!(all, [("CERTIFICATE", &[0, 1, 2, 3, 4][..])], "{text}");
        }
        for (text, error) in [
            ("-----BEGIN A", FormatError::IncompletePem),
            ("-----BEGIN A-----\nAAEC", FormatError::IncompletePem),
            (
                "-----BEGIN A-----!-----END A-----",
                FormatError::InvalidBase64("A".into()),
            ),
        ] {
            assert_eq!(blocks(text).err(), Some(error), "{text}");
        }
    }
}
