//! The message for an environment variable. It is not generated, because its value is `bytes` on the wire, and a string
//! in the engine.

use bytes::{Buf, BufMut};
use engine_runtime::binary_text;
use prost::DecodeError;
use prost::encoding::{self, DecodeContext, WireType};

const KEY: u32 = 1;
const VALUE: u32 = 2;

/// An environment variable of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct KeyValue {
    /// The variable's name.
    pub key: String,
    /// The value, in which bytes that are not UTF-8 are escaped as [`binary_text`] describes.
    pub value: String,
}

impl prost::Message for KeyValue {
    fn encode_raw(&self, buffer: &mut impl BufMut) {
        encoding::string::encode(KEY, &self.key, buffer);
        encoding::bytes::encode(VALUE, &binary_text::decode(&self.value), buffer);
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buffer: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        match tag {
            KEY => encoding::string::merge(wire_type, &mut self.key, buffer, context),
            VALUE => {
                let mut value: Vec<u8> = Vec::new();
                encoding::bytes::merge(wire_type, &mut value, buffer, context)?;
                self.value = binary_text::encode(&value);
                Ok(())
            }
            _ => encoding::skip_field(wire_type, tag, buffer, context),
        }
    }

    fn encoded_len(&self) -> usize {
        encoding::string::encoded_len(KEY, &self.key)
            + encoding::bytes::encoded_len(VALUE, &binary_text::decode(&self.value))
    }

    fn clear(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    #[test]
    fn a_value_has_its_own_bytes_on_the_wire() {
        let wire = b"\x0a\x01A\x12\x04a\xff\xfeb";
        let variable = KeyValue::decode(wire.as_slice()).unwrap();
        assert_eq!(variable.key, "A");
        assert_eq!((variable.encode_to_vec(), variable.encoded_len()), (wire.to_vec(), wire.len()));
    }
}
