//! Parses the fields of a request's query string and form body.

use kv_core::v2::KeyError;
use kv_listener::query::fields;

use crate::BufferedRequest;

/// Returns etcd's message for an invalid field. etcd quotes every field name except `prevExist`.
fn invalid(name: &str) -> String {
    if name == "prevExist" {
        return "invalid value for prevExist".to_owned();
    }
    format!("invalid value for \"{name}\"")
}

/// A request's fields: first from the query string, then from the body.
pub(super) struct Form {
    fields: Vec<(String, String)>,
}

impl Form {
    pub(super) fn of(request: &BufferedRequest) -> Self {
        let is_form = request
            .headers
            .get(http::header::CONTENT_TYPE)
            .is_some_and(|kind| kind.as_bytes().starts_with(b"application/x-www-form-urlencoded"));
        let mut all = fields(&request.query);
        if is_form {
            all.extend(fields(&request.body));
        }
        Self { fields: all }
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.fields.iter().rev().find(|(field, _)| field == name).map(|(_, value)| value.as_str())
    }

    pub(super) fn flag(&self, name: &str) -> Result<Option<bool>, KeyError> {
        match self.get(name) {
            None => Ok(None),
            Some("true" | "1" | "t" | "True" | "TRUE") => Ok(Some(true)),
            Some("false" | "0" | "f" | "False" | "FALSE") => Ok(Some(false)),
            Some(_) => Err(KeyError { code: 209, cause: invalid(name) }),
        }
    }

    pub(super) fn number(&self, name: &str, code: u16) -> Result<Option<u64>, KeyError> {
        match self.get(name) {
            None | Some("") => Ok(None),
            Some(text) => {
                let bad = |_| KeyError { code, cause: invalid(name) };
                text.parse().map(Some).map_err(bad)
            }
        }
    }
}
