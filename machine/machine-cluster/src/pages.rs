//! Reads paginated lists from fleet's API, which returns units, states and machines in pages of 100 by default.

use serde_json::Value;

/// Fetches all pages of `path` and merges their items into one response. `path` must not have a query string.
pub(crate) fn read_all<E>(path: &str, get: impl Fn(&str) -> Result<Value, E>) -> Result<Value, E> {
    let mut whole = get(path)?;
    let Some(fields) = whole.as_object_mut() else { return Ok(whole) };
    let mut next = fields.remove("nextPageToken").unwrap_or_default();
    while let Some(token) = next.as_str().filter(|token| !token.is_empty()) {
        let page = get(&format!("{path}?nextPageToken={token}"))?;
        for (name, field) in &mut *fields {
            if let (Value::Array(items), Value::Array(more)) = (field, &page[name]) {
                items.extend_from_slice(more);
            }
        }
        next = page["nextPageToken"].clone();
    }
    Ok(whole)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_list_is_read_up_to_its_empty_last_page() {
        let get = |path: &str| match path {
            "/state" => Ok(json!({"states": [1, 2], "nextPageToken": "b"})),
            "/state?nextPageToken=b" => Ok(json!({"states": [3, 4], "nextPageToken": "c"})),
            "/state?nextPageToken=c" => Ok(json!({})),
            other => Err(other.to_owned()),
        };
        assert_eq!(read_all("/state", get), Ok(json!({"states": [1, 2, 3, 4]})));
    }
}
