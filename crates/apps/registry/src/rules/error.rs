//! The registry's errors, with Confluent's codes. Clients match on the codes and on the start of a few messages.

use milena_schemas::Limit;

pub type Result<T> = std::result::Result<T, Error>;

/// Why a request failed. `Display` is the `message` of the response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("{0}")]
    BadRequest(String),
    #[error("Unauthorized")]
    Unauthenticated,
    #[error("The user is not authorized to {0}")]
    Forbidden(String),
    #[error("HTTP 404 Not Found")]
    UnknownRoute,
    #[error("HTTP 405 Method Not Allowed")]
    MethodNotAllowed,
    #[error("The request body is larger than {0} bytes")]
    BodyTooLarge(usize),
    #[error("HTTP 415 Unsupported Media Type")]
    UnsupportedMediaType,
    #[error("The request body is empty")]
    EmptyBody,
    #[error("Subject '{0}' not found.")]
    SubjectNotFound(String),
    #[error("Version {0} not found.")]
    VersionNotFound(i32),
    /// Holds the id or the GUID, if the request named one.
    #[error("Schema {}not found", .0.as_ref().map(|id| format!("{id} ")).unwrap_or_default())]
    SchemaNotFound(Option<String>),
    #[error("Subject '{0}' was soft deleted; use permanent=true to delete it permanently")]
    SubjectSoftDeleted(String),
    #[error("Subject '{0}' must be soft deleted before it can be deleted permanently")]
    SubjectNotSoftDeleted(String),
    #[error(
        "Subject '{0}' Version {1} was soft deleted; use permanent=true to delete it permanently"
    )]
    VersionSoftDeleted(String, i32),
    #[error("Subject '{0}' Version {1} must be soft deleted before it can be deleted permanently")]
    VersionNotSoftDeleted(String, i32),
    #[error("Subject '{0}' does not have subject-level compatibility configured")]
    ConfigNotFound(String),
    #[error("Subject '{0}' does not have subject-level mode configured")]
    ModeNotFound(String),
    #[error("Schema being registered is incompatible with an earlier schema \
             for subject \"{subject}\", details: [{}]", .messages.join(", "))]
    Incompatible {
        subject: String,
        messages: Vec<String>,
    },
    #[error("Invalid schema: {0}")]
    InvalidSchema(String),
    #[error("Invalid schema: the limit of {0} was exceeded")]
    Limit(Limit),
    #[error("The version '{0}' is not valid; use a number from 1 to 2147483647, or \"latest\"")]
    InvalidVersion(String),
    #[error("Invalid compatibility level or policy '{0}'")]
    InvalidLevel(String),
    #[error("Invalid mode '{0}'; use READWRITE, READONLY, READONLY_OVERRIDE or IMPORT")]
    InvalidMode(String),
    #[error("{0}")]
    NotPermitted(String),
    #[error("One or more references exist to the schema of subject '{0}', version {1}")]
    Referenced(String, i32),
    #[error("The subject '{0}' is not valid")]
    InvalidSubject(String),
    #[error("The schema is too large: its record would exceed {0} bytes")]
    TooLarge(usize),
    #[error(
        "The schema is too large for max.message.bytes or segment.bytes of the registry's topic"
    )]
    TooLargeForTopic,
    #[error("The schema is too large for this node: with its references and the subject's largest version, it needs \
             about {} MiB of memory, and a request may use {} MiB", .needed >> 20, .available >> 20)]
    TooLargeForMemory { needed: usize, available: usize },
    #[error("Invalid rule set: {0}")]
    InvalidRuleSet(String),
    #[error("The context '{0}' is not empty")]
    ContextNotEmpty(String),
    #[error("The schema store failed: {0}")]
    Store(String),
    #[error("The schema store timed out: {0}")]
    StoreTimeout(String),
    #[error("The request could not be forwarded to the writer: {0}")]
    Forwarding(String),
    #[error("The registry has no writer at the moment")]
    NoLeader,
}

impl Error {
    /// The `error_code` of the response.
    pub fn code(&self) -> i32 {
        match self {
            Error::BadRequest(_) => 400,
            Error::Unauthenticated => 401,
            Error::Forbidden(_) => 40301,
            Error::UnknownRoute => 404,
            Error::MethodNotAllowed => 405,
            Error::BodyTooLarge(_) => 413,
            Error::UnsupportedMediaType => 415,
            Error::EmptyBody => 422,
            Error::SubjectNotFound(_) => 40401,
            Error::VersionNotFound(_) => 40402,
            Error::SchemaNotFound(_) => 40403,
            Error::SubjectSoftDeleted(_) => 40404,
            Error::SubjectNotSoftDeleted(_) => 40405,
            Error::VersionSoftDeleted(..) => 40406,
            Error::VersionNotSoftDeleted(..) => 40407,
            Error::ConfigNotFound(_) => 40408,
            Error::ModeNotFound(_) => 40409,
            Error::Incompatible { .. } => 40901,
            Error::InvalidSchema(_) => 42201,
            Error::Limit(Limit::SchemaBytes)
            | Error::TooLarge(_)
            | Error::TooLargeForTopic
            | Error::TooLargeForMemory { .. } => 42209,
            Error::Limit(_) => 42201,
            Error::InvalidVersion(_) => 42202,
            Error::InvalidLevel(_) => 42203,
            Error::InvalidMode(_) => 42204,
            Error::NotPermitted(_) => 42205,
            Error::Referenced(..) => 42206,
            Error::InvalidSubject(_) => 42208,
            Error::InvalidRuleSet(_) => 42210,
            Error::ContextNotEmpty(_) => 42211,
            Error::Store(_) => 50001,
            Error::StoreTimeout(_) => 50002,
            Error::Forwarding(_) => 50003,
            Error::NoLeader => 50004,
        }
    }

    /// The HTTP status, which is the first three digits of the code.
    pub fn status(&self) -> u16 {
        let code = self.code();
        (if code < 1000 { code } else { code / 100 }) as u16
    }
}

impl From<milena_schemas::Error> for Error {
    fn from(error: milena_schemas::Error) -> Error {
        match error {
            milena_schemas::Error::Limit(limit) => Error::Limit(limit),
            other => Error::InvalidSchema(other.to_string()),
        }
    }
}

pub(super) fn wrong_type(key: &str, expected: &str) -> Error {
    Error::BadRequest(format!("The field '{key}' must be {expected}"))
}
