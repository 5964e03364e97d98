//! Writes JSON as Go programs do, with fields in struct order and empty values omitted. Users parse this output with
//! grep and sed.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use kv_api::{
    etcdserverpb::{DeleteRangeResponse, Member, PutResponse, RangeResponse, ResponseHeader},
    mvccpb::KeyValue,
};

/// Encodes a JSON string with Go's escapes.
pub(crate) fn text(text: &str) -> String {
    let plain = serde_json::Value::from(text).to_string();
    let escaped = [('<', "\\u003c"), ('>', "\\u003e"), ('&', "\\u0026")];
    escaped.iter().fold(plain, |text, (letter, code)| text.replace(*letter, code))
}

pub(crate) fn base64(bytes: &[u8]) -> String {
    format!("\"{}\"", STANDARD.encode(bytes))
}

pub(crate) fn list(items: impl IntoIterator<Item = String>) -> String {
    format!("[{}]", items.into_iter().collect::<Vec<_>>().join(","))
}

pub(crate) fn texts(items: &[String]) -> String {
    list(items.iter().map(|item| text(item)))
}

/// Builds a JSON object from fields whose values are already encoded.
pub(crate) fn full(fields: &[(&str, String)]) -> String {
    let field = |(name, value): &(&str, String)| format!("\"{name}\":{value}");
    format!("{{{}}}", fields.iter().map(field).collect::<Vec<_>>().join(","))
}

/// Builds a JSON object from encoded fields, omitting empty fields.
pub(crate) fn object(fields: &[(&str, String)]) -> String {
    let is_empty = |value: &str| ["", "0", "false", "null", "\"\"", "[]"].contains(&value);
    let left: Vec<_> = fields.iter().filter(|(_, value)| !is_empty(value)).cloned().collect();
    full(&left)
}

/// Returns the header's fields, for replies that inline them instead of nesting a header object.
pub(crate) fn header_fields(header: Option<&ResponseHeader>) -> Vec<(&'static str, String)> {
    let Some(header) = header else { return Vec::new() };
    let fields = [
        ("cluster_id", header.cluster_id.to_string()),
        ("member_id", header.member_id.to_string()),
        ("revision", header.revision.to_string()),
        ("raft_term", header.raft_term.to_string()),
    ];
    fields.into_iter().filter(|(_, value)| value != "0").collect()
}

/// Encodes the header as JSON, or returns an empty string if there is no header.
pub(crate) fn header(header: Option<&ResponseHeader>) -> String {
    header.map_or_else(String::new, |header| full(&header_fields(Some(header))))
}

pub(crate) fn pair(pair: &KeyValue) -> String {
    object(&[
        ("key", base64(&pair.key)),
        ("create_revision", pair.create_revision.to_string()),
        ("mod_revision", pair.mod_revision.to_string()),
        ("version", pair.version.to_string()),
        ("value", base64(&pair.value)),
        ("lease", pair.lease.to_string()),
    ])
}

pub(crate) fn put(reply: &PutResponse) -> String {
    let previous = reply.prev_kv.as_ref().map(pair).unwrap_or_default();
    object(&[("header", header(reply.header.as_ref())), ("prev_kv", previous)])
}

pub(crate) fn range(reply: &RangeResponse) -> String {
    object(&[
        ("header", header(reply.header.as_ref())),
        ("kvs", list(reply.kvs.iter().map(pair))),
        ("more", reply.more.to_string()),
        ("count", reply.count.to_string()),
    ])
}

pub(crate) fn delete(reply: &DeleteRangeResponse) -> String {
    object(&[
        ("header", header(reply.header.as_ref())),
        ("deleted", reply.deleted.to_string()),
        ("prev_kvs", list(reply.prev_kvs.iter().map(pair))),
    ])
}

pub(crate) fn member(member: &Member) -> String {
    object(&[
        ("ID", member.id.to_string()),
        ("name", text(&member.name)),
        ("peerURLs", texts(&member.peer_ur_ls)),
        ("clientURLs", texts(&member.client_ur_ls)),
        ("isLearner", member.is_learner.to_string()),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_keep_their_order_and_empty_ones_are_left_out() {
        let reply = RangeResponse {
            header: Some(ResponseHeader { cluster_id: 3, member_id: 2, revision: 5, raft_term: 0 }),
            kvs: vec![KeyValue { key: "foo".into(), version: 1, ..Default::default() }],
            more: false,
            count: 1,
        };
        let expected = r#"{"header":{"cluster_id":3,"member_id":2,"revision":5},"kvs":[{"key":"Zm9v","version":1}],"count":1}"#;
        assert_eq!(range(&reply), expected);
        assert_eq!(text("a<b"), "\"a\\u003cb\"");
    }
}
