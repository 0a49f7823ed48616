//! An error code with its message, like Kafka's `ApiError`.

use crate::ErrorCode;

/// The reason why all or part of a request is rejected. It is returned to the client and not logged as an error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiError {
    pub code: ErrorCode,
    /// `None` becomes a null message. The client then shows the text of the code.
    pub message: Option<String>,
}

impl ApiError {
    pub fn new(code: ErrorCode, message: impl Into<String>) -> ApiError {
        let message = Some(message.into());
        ApiError { code, message }
    }
}

impl From<ErrorCode> for ApiError {
    fn from(code: ErrorCode) -> ApiError {
        ApiError {
            code,
            message: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_message_differs_from_a_null_message() {
        let code = ErrorCode::InvalidRequest;
        assert_eq!(ApiError::from(code).message, None);
        assert_eq!(ApiError::new(code, "").message.as_deref(), Some(""));
    }
}
