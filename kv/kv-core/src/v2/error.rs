//! The errors of the v2 API, each with its code, message and HTTP status.

use serde::Serialize;

/// An error with a v2 error code.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyError {
    pub code: u16,
    pub cause: String,
}

impl KeyError {
    pub(crate) fn new(code: u16, cause: impl Into<String>) -> Self {
        Self { code, cause: cause.into() }
    }

    /// etcd's text for the code.
    #[must_use]
    pub fn message(&self) -> &'static str {
        match self.code {
            100 => "Key not found",
            101 => "Compare failed",
            102 => "Not a file",
            104 => "Not a directory",
            105 => "Key already exists",
            107 => "Root is read only",
            108 => "Directory not empty",
            110 => "The request requires user authentication",
            201 => "PrevValue is Required in POST form",
            202 => "The given TTL in POST form is not a number",
            203 => "The given index in POST form is not a number",
            209 => "Invalid field",
            210 => "Invalid POST form",
            211 => "Value provided on refresh",
            212 => "A TTL must be provided on refresh",
            300 => "Raft Internal Error",
            301 => "During Leader Election",
            400 => "watcher is cleared due to etcd recovery",
            401 => "The event in requested index is outdated and cleared",
            _ => "Unknown error",
        }
    }

    /// Returns the HTTP status that goes with the code.
    #[must_use]
    pub fn status(&self) -> u16 {
        match self.code {
            100 => 404,
            101 | 105 => 412,
            102 | 108 => 403,
            110 => 401,
            300 | 301 => 500,
            _ => 400,
        }
    }

    /// Returns the JSON body of the error response.
    #[must_use]
    pub fn to_json(&self, index: i64) -> String {
        #[derive(Serialize)]
        #[serde(rename_all = "camelCase")]
        struct Body<'a> {
            error_code: u16,
            message: &'a str,
            cause: &'a str,
            index: i64,
        }
        let body = Body { error_code: self.code, message: self.message(), cause: &self.cause, index };
        serde_json::to_string(&body).expect("names are text")
    }
}
