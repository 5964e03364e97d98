//! Converts JSON requests to gRPC messages.

use base64::{
    Engine as _, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig, general_purpose::STANDARD},
};
use bytes::{BufMut as _, Bytes, BytesMut};
use futures_util::{StreamExt as _, stream::BoxStream};
use prost::Message as _;
use prost_reflect::{DeserializeOptions, DynamicMessage, Kind, MessageDescriptor};
use serde_json::Value;
use tonic::Status;

use super::Messages;

/// A base64 decoder that is as lenient as Go's.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// Encodes the first JSON value in `text` as a gRPC frame. Empty text yields an empty message.
pub(super) fn frame(text: &[u8], kind: &MessageDescriptor) -> Result<Bytes, Status> {
    let text = String::from_utf8_lossy(text);
    let reader = || serde_json::Deserializer::from_str(if text.trim().is_empty() { "{}" } else { &text });
    // Fields from later versions are ignored.
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    let message =
        DynamicMessage::deserialize_with_options(kind.clone(), &mut reader(), &options).or_else(|error| {
            let retry = || {
                let mut value = reader().into_iter::<Value>().next()?.ok()?;
                normalize_base64(&mut value, &Kind::Message(kind.clone()));
                DynamicMessage::deserialize_with_options(kind.clone(), value, &options).ok()
            };
            retry().ok_or_else(|| Status::invalid_argument(complaint(&error)))
        })?;
    let mut frame = BytesMut::zeroed(1);
    frame.put_u32(message.encoded_len() as u32);
    message.encode(&mut frame).expect("buffers grow");
    Ok(frame.freeze())
}

/// Normalises base64 values that contain line breaks, such as the `base64` command produces.
fn normalize_base64(value: &mut Value, kind: &Kind) {
    match (value, kind) {
        (Value::Array(items), _) => items.iter_mut().for_each(|item| normalize_base64(item, kind)),
        (Value::String(text), Kind::Bytes) => {
            if let Ok(bytes) =
                BASE64.decode(text.replace(['\r', '\n'], "").replace('-', "+").replace('_', "/"))
            {
                *text = STANDARD.encode(bytes);
            }
        }
        (Value::Object(fields), Kind::Message(message)) => {
            for (name, value) in fields {
                if let Some(field) =
                    message.get_field_by_name(name).or_else(|| message.get_field_by_json_name(name))
                {
                    normalize_base64(value, &field.kind());
                }
            }
        }
        _ => {}
    }
}

/// Splits a streamed body into JSON objects of at most `max_bytes` each.
pub(super) fn messages(
    text: BoxStream<'static, Result<Bytes, Status>>,
    kind: MessageDescriptor,
    max_bytes: usize,
) -> Messages {
    let objects = futures_util::stream::try_unfold(
        (text.fuse(), Splitter::default()),
        move |(mut text, mut splitter)| async move {
            loop {
                if let Some(object) = splitter.next() {
                    return Ok(Some((object, (text, splitter))));
                }
                if splitter.held.len() > max_bytes {
                    return Err(Status::invalid_argument(
                        "the request is larger than --max-request-bytes allows",
                    ));
                }
                match text.next().await {
                    Some(piece) => splitter.held.extend_from_slice(&piece?),
                    None if splitter.held.is_empty() => return Ok(None),
                    None => return Ok(Some((splitter.held, (text, Splitter::default())))),
                }
            }
        },
    );
    objects.map(move |object: Result<BytesMut, Status>| frame(&object?, &kind)).boxed()
}

/// Finds the boundaries between JSON objects in a stream, reading each byte only once.
#[derive(Default)]
struct Splitter {
    held: BytesMut,
    scanned: usize,
    depth: usize,
    in_string: bool,
    escaped: bool,
}

impl Splitter {
    /// Returns the next complete object, or the whole buffer if it does not start with an object.
    fn next(&mut self) -> Option<BytesMut> {
        if self.depth == 0 {
            let blanks = self.held.len() - self.held.trim_ascii_start().len();
            drop(self.held.split_to(blanks));
            if *self.held.first()? != b'{' {
                return Some(self.held.split());
            }
        }
        while let Some(byte) = self.held.get(self.scanned).copied() {
            self.scanned += 1;
            match byte {
                _ if self.escaped => self.escaped = false,
                b'\\' if self.in_string => self.escaped = true,
                b'"' => self.in_string = !self.in_string,
                b'{' if !self.in_string => self.depth += 1,
                b'}' if !self.in_string => self.depth -= 1,
                _ => {}
            }
            if self.depth == 0 {
                return Some(self.held.split_to(std::mem::take(&mut self.scanned)));
            }
        }
        None
    }
}

/// Describes a JSON error, in etcd's wording where etcd has an equivalent.
fn complaint(error: &serde_json::Error) -> String {
    let text = error.to_string();
    if error.is_eof() {
        return "unexpected EOF".to_owned();
    }
    for (ours, theirs) in [("a boolean", "bool"), ("a map", "map[string]json.RawMessage")] {
        if let Some((_, got)) = text.split_once("invalid type: ")
            && got.contains(&format!(", expected {ours}"))
        {
            let kind = match got.split([' ', ',']).next() {
                Some("sequence") => "array",
                Some("map") => "object",
                Some("boolean") => "bool",
                Some("string") => "string",
                _ => "number",
            };
            return format!("json: cannot unmarshal {kind} into Go value of type {theirs}");
        }
    }
    if let Some((_, at)) = text.split_once("invalid base64").and_then(|(_, rest)| rest.split_once("offset "))
    {
        let digits: String = at.chars().take_while(char::is_ascii_digit).collect();
        return format!("illegal base64 data at input byte {digits}");
    }
    text
}

#[cfg(test)]
mod tests {
    use kv_api::etcdserverpb::{AuthRoleAddRequest, TxnRequest};
    use prost_reflect::DescriptorPool;

    use super::*;

    fn kind(name: &str) -> MessageDescriptor {
        let pool = DescriptorPool::decode(kv_api::DESCRIPTORS).expect("compiled in");
        pool.get_message_by_name(&format!("etcdserverpb.{name}")).expect("it is there")
    }

    async fn names(text: &str, piece: usize) -> Vec<String> {
        let pieces: Vec<_> =
            text.as_bytes().chunks(piece).map(|piece| Ok(Bytes::copy_from_slice(piece))).collect();
        let frames = messages(futures_util::stream::iter(pieces).boxed(), kind("AuthRoleAddRequest"), 40);
        let name = |frame: Result<Bytes, Status>| match frame {
            Ok(frame) => AuthRoleAddRequest::decode(frame.slice(5..)).expect("a message").name,
            Err(status) => status.message().to_owned(),
        };
        frames.map(name).collect().await
    }

    #[tokio::test]
    async fn objects_are_found_however_the_text_is_cut() {
        for piece in 1..60 {
            let text = r#" {"name":"}\"{"}{"name":"\\","x":{}}  {} {"name""#;
            assert_eq!(names(text, piece).await, ["}\"{", "\\", "", "unexpected EOF"], "{piece}");
        }
        assert!(names(" \n", 1).await.is_empty());
        assert!(names(&"{".repeat(99), 7).await[0].contains("larger than"));
    }

    #[test]
    fn base64_may_have_line_breaks_at_any_depth() {
        let text = br#"{"success":[{"requestPut":{"key":"YR==","value":"YWJj\r\nZGVm\n"}}]}"#;
        let txn = TxnRequest::decode(frame(text, &kind("TxnRequest")).expect("valid").slice(5..));
        assert_eq!(txn.expect("a message").success, [kv_client::op::put("a", "abcdef")]);
        assert!(frame(br#"{"key":"YW Jj"}"#, &kind("PutRequest")).is_err());
    }
}
