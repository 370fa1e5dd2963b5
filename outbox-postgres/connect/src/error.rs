//! Why no connection was opened.

/// Why no connection was opened. No text contains a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The text is not a connection string.
    #[error("{0}")]
    Malformed(String),
    /// A parameter is invalid or unsupported, or the server rejected the login.
    #[error("{problem}. Hint: {hint}")]
    Rejected {
        /// What failed.
        problem: String,
        /// How to fix it.
        hint: String,
    },
    /// No suitable host is available. A later attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
}

impl ConnectError {
    pub(crate) fn rejected(problem: impl Into<String>, hint: impl Into<String>) -> Self {
        Self::Rejected {
            problem: problem.into(),
            hint: hint.into(),
        }
    }
}
