//! journald's native protocol: a datagram of `NAME=value` lines. A multi-line field is sent as the name, a newline, the
//! value's length in eight bytes, and the value.

/// The socket to which clients send their datagrams.
pub(crate) const SOCKET: &str = "/run/systemd/journal/socket";

/// Parses the fields of a datagram, stopping at the first malformed field. Drops fields that a client may not set.
pub(crate) fn parse(mut datagram: &[u8]) -> Vec<(String, String)> {
    let mut fields = Vec::new();
    while let Some((name, value, rest)) = next_field(datagram) {
        let name = String::from_utf8_lossy(name);
        if is_field_name(&name) {
            fields.push((name.into_owned(), String::from_utf8_lossy(value).into_owned()));
        }
        datagram = rest;
    }
    fields
}

fn next_field(bytes: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let (name, rest) = bytes.split_at(bytes.iter().position(|byte| b"=\n".contains(byte))?);
    let (value, rest) = match rest.split_first()? {
        (b'=', rest) => rest.split_at(rest.iter().position(|byte| *byte == b'\n')?),
        (_, rest) => {
            let (length, rest) = rest.split_first_chunk()?;
            rest.split_at_checked(usize::try_from(u64::from_le_bytes(*length)).ok()?)?
        }
    };
    Some((name, value, rest.strip_prefix(b"\n")?))
}

/// Returns whether a client may use this field name. Names with a leading underscore are reserved for the journal.
pub(crate) fn is_field_name(name: &str) -> bool {
    name.len() <= 64
        && name.starts_with(|c: char| c.is_ascii_uppercase())
        && name.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_')
}

/// Encodes fields in the format of the native protocol, for storage in a record.
pub(super) fn encode(fields: &[(String, String)], buffer: &mut Vec<u8>) {
    for (name, value) in fields {
        buffer.extend_from_slice(name.as_bytes());
        if value.contains('\n') {
            buffer.push(b'\n');
            buffer.extend_from_slice(&(value.len() as u64).to_le_bytes());
        } else {
            buffer.push(b'=');
        }
        buffer.extend_from_slice(value.as_bytes());
        buffer.push(b'\n');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_are_read_and_trusted_fields_are_not() {
        let fields = parse(b"A=1=2\n_PID=1\nlower=x\nB\n\x03\0\0\0\0\0\0\0x\ny\nC\n\xff\0\0\0\0\0\0\0torn\n");
        assert_eq!(fields, [("A".into(), "1=2".into()), ("B".into(), "x\ny".into())]);
        let mut stored = Vec::new();
        encode(&fields, &mut stored);
        assert_eq!(parse(&stored), fields);
    }
}
