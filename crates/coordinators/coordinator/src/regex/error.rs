//! The reasons why a regular expression is rejected.

/// Clients receive these messages inside a longer sentence, so they have no final period.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegexError {
    #[error("unexpected )")]
    UnexpectedParenthesis,
    #[error("missing closing )")]
    MissingParenthesis,
    #[error("missing closing ]")]
    MissingBracket,
    #[error("missing argument to repetition operator")]
    MissingRepeatArgument,
    #[error("invalid nested repetition operator")]
    NestedRepeat,
    #[error("invalid repeat count")]
    InvalidRepeatCount,
    #[error("invalid named capture")]
    InvalidNamedCapture,
    #[error("duplicate capture group name")]
    DuplicateCaptureName,
    #[error("invalid or unsupported Perl syntax")]
    UnsupportedPerlSyntax,
    #[error("trailing backslash at end of expression")]
    TrailingBackslash,
    #[error("invalid escape sequence")]
    InvalidEscape,
    #[error("invalid character class range")]
    InvalidClassRange,
    #[error("expression nests too deeply")]
    TooDeep,
    #[error("expression is too large")]
    TooLarge,
}
