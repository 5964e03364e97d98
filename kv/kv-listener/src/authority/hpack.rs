//! Implements just enough of HPACK (RFC 7541) to overwrite an invalid `:authority` in place.
//!
//! The replacement has the same encoded length as the original, and its decoded length is no greater. It therefore
//! takes no more room in the server's dynamic table, so the server never evicts an entry that the client still refers
//! to by index.

use std::ops::Range;

use http::uri::Authority;

/// The index of `:authority` in HPACK's static table.
const AUTHORITY_INDEX: usize = 1;
const HUFFMAN: u8 = 0x80;
/// The symbols of HPACK's Huffman code, grouped by code length from 1 to 15 bits. The code is canonical, so their order
/// determines their codes.
const SYMBOLS: [&[u8]; 15] = [
    b"",
    b"",
    b"",
    b"",
    b"012aceiost",
    b" %-./3456789=A_bdfghlmnpru",
    b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz",
    b"&*,;XZ",
    b"",
    b"!\"()?",
    b"'+|",
    b"#>",
    b"\0$@[]~",
    b"^}",
    b"<`{",
];

/// Overwrites an invalid `:authority`. A header block that cannot be parsed is left for the server to handle.
pub(super) fn correct(block: &mut [u8]) {
    let Some(value) = (Reader { block, next: 0 }).find_authority() else { return };
    let Some(text) = value.decode(block) else { return };
    if Authority::try_from(text.as_slice()).is_err() && value.bytes.len() <= text.len() {
        block[value.head] &= !HUFFMAN;
        block[value.bytes].fill(b'x');
    }
}

/// The position of a string literal in its header block.
struct Literal {
    head: usize,
    bytes: Range<usize>,
}

impl Literal {
    fn decode(&self, block: &[u8]) -> Option<Vec<u8>> {
        let bytes = block.get(self.bytes.clone())?;
        if block[self.head] & HUFFMAN == 0 {
            return Some(bytes.to_vec());
        }
        // `rank` counts from the first code of this length.
        let mut text = Vec::new();
        let mut length = 0;
        let mut rank = 0;
        for bit in bytes.iter().flat_map(|byte| (0..8).rev().map(move |shift| (byte >> shift) & 1)) {
            let symbols = SYMBOLS.get(length)?;
            rank = rank * 2 + usize::from(bit);
            if let Some(symbol) = symbols.get(rank) {
                text.push(*symbol);
                length = 0;
                rank = 0;
            } else {
                length += 1;
                rank -= symbols.len();
            }
        }
        Some(text)
    }
}

struct Reader<'b> {
    block: &'b [u8],
    next: usize,
}

impl Reader<'_> {
    fn find_authority(mut self) -> Option<Literal> {
        loop {
            // An indexed field, a literal that is added to the table, a new table size, any other literal.
            let (mask, has_value) = match *self.block.get(self.next)? {
                0x80.. => (0x7f, false),
                0x40..0x80 => (0x3f, true),
                0x20..0x40 => (0x1f, false),
                _ => (0x0f, true),
            };
            let index = self.integer(mask)?;
            if !has_value {
                continue;
            }
            let is_authority = match index {
                0 => self.literal()?.decode(self.block)? == b":authority",
                index => index == AUTHORITY_INDEX,
            };
            let value = self.literal()?;
            if is_authority {
                return Some(value);
            }
        }
    }

    fn literal(&mut self) -> Option<Literal> {
        let head = self.next;
        let length = self.integer(!HUFFMAN)?;
        self.next += length;
        Some(Literal { head, bytes: self.next - length..self.next })
    }

    fn integer(&mut self, mask: u8) -> Option<usize> {
        let mut value = usize::from(self.byte()? & mask);
        if value < usize::from(mask) {
            return Some(value);
        }
        for shift in [0, 7, 14, 21] {
            let byte = self.byte()?;
            value += usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    fn byte(&mut self) -> Option<u8> {
        self.next += 1;
        self.block.get(self.next - 1).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn corrected(block: &[u8]) -> Vec<u8> {
        let mut block = block.to_vec();
        correct(&mut block);
        block
    }

    #[test]
    fn only_invalid_authorities_are_replaced_in_huffman_code() {
        let cases = [
            ("#initially=[https://a:1;b:2]", "ffa35464987451ea0ffdce94d68b8c303b81fb8ee0bff9", false),
            ("http://127.0.0.1:2379", "9d29aee30c044eae05c0b86e09975f", false),
            ("/run/kv.sock", "62cb6a63af75d07275", false),
            ("kv-1.example:2379", "ebdd60ae5f23a6ba0b704cbaff", true),
            ("[fd00::1]:2379", "ffdcb200172e07ff9704cbafff", true),
        ];
        for (text, code, is_valid) in cases {
            let code = hex::decode(code).expect("hex");
            let block = [vec![0x41, HUFFMAN | code.len() as u8], code.clone()].concat();
            assert_eq!(Literal { head: 1, bytes: 2..block.len() }.decode(&block), Some(text.into()));
            let replaced = [vec![0x41, code.len() as u8], vec![b'x'; code.len()]].concat();
            assert_eq!(corrected(&block), if is_valid { block.clone() } else { replaced }, "{text}");
        }
    }

    #[test]
    fn a_long_authority_is_found_in_each_form_but_not_within_a_value() {
        for name in [&b"\x41"[..], b"\x01", b"\x11", b"\x40\x0a:authority"] {
            let block =
                |fill| [b"\x3f\xe1\x1f\x83\x44\x03\x41\x01/", name, b"\x7f\x49", &[fill; 200]].concat();
            let invalid = block(b'/');
            assert_eq!(corrected(&invalid), block(b'x'));
            for end in 0..invalid.len() {
                assert_eq!(corrected(&invalid[..end]), invalid[..end]);
            }
        }
    }
}
