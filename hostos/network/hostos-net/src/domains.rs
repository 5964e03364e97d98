//! Decodes lists of domains in DNS wire format, as sent by DHCP servers and routers. It does no I/O.

use crate::is_name;

/// The limit on labels and pointers per name, since pointers may form a loop. No valid name has more.
const MAX_STEPS: usize = 255;

/// Decodes a list of domains, up to the first damaged entry. Names that are unsafe to write into a file are omitted.
pub(crate) fn decode(bytes: &[u8]) -> Vec<String> {
    let mut found = Vec::new();
    let mut at = 0;
    while let Some((name, next)) = name_at(bytes, at) {
        found.extend(is_name(&name).then_some(name));
        at = next;
    }
    found
}

/// Decodes the name at `at`, and returns it with the offset of the next name.
fn name_at(bytes: &[u8], mut at: usize) -> Option<(String, usize)> {
    let mut labels = Vec::new();
    let mut next = None;
    for _ in 0..MAX_STEPS {
        match usize::from(*bytes.get(at)?) {
            0 => return Some((labels.join("."), next.unwrap_or(at + 1))),
            length @ 1..64 => {
                labels.push(String::from_utf8_lossy(bytes.get(at + 1..=at + length)?));
                at += 1 + length;
            }
            pointer @ 0xC0.. => {
                next.get_or_insert(at + 2);
                at = (pointer & 0x3F) << 8 | usize::from(*bytes.get(at + 1)?);
            }
            _ => return None,
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pointers_are_followed_but_not_in_circles() {
        assert_eq!(decode(b"\x01a\x04test\x00\x01b\xC0\x02\x01c\xC0\x08"), ["a.test", "b.test", "c.b.test"]);
        assert_eq!(decode(b"\x01a\x00\x01b\xC0\x03"), ["a"]);
        assert_eq!(decode(b"\x01a\x00\xFF\xFF"), ["a"]);
    }

    #[test]
    fn a_domain_that_would_break_a_file_is_dropped() {
        assert_eq!(decode(b"\x05a\nb c\x00\x01d\x00"), ["d"]);
    }
}
