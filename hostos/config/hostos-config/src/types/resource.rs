//! Bytes from somewhere: what a config says of content that it does not hold itself.

use std::io::Read as _;

use super::section;

section! {
    /// Bytes to fetch.
    pub struct Resource {
        /// `gzip`, or nothing.
        pub compression: Option<String>,
        /// Sent with an HTTP request (3.1).
        pub http_headers: Vec<HttpHeader>,
        /// A URL.
        pub source: Option<String>,
        /// What the bytes must be.
        pub verification: Verification,
    }

    /// One header of a request.
    pub struct HttpHeader {
        /// Name.
        pub name: String,
        /// Value; without it, the header of a parent config is removed.
        pub value: Option<String>,
    }

    /// What the bytes must be.
    pub struct Verification {
        /// `sha512-HEX`, or `sha256-HEX` (3.1), of the bytes as they are stored.
        pub hash: Option<String>,
    }
}

impl Resource {
    /// The decompressed contents of a `data:` URL. `None` if they have to be fetched, are damaged, or expand to 32 MiB.
    #[must_use]
    pub fn inline_bytes(&self) -> Option<Vec<u8>> {
        let bytes = crate::data_url::decode(self.source.as_deref()?).ok()?;
        if self.compression.as_deref() != Some("gzip") {
            return Some(bytes);
        }
        let mut plain = Vec::new();
        let mut decoder = flate2::read::MultiGzDecoder::new(bytes.as_slice()).take(32 << 20);
        decoder.read_to_end(&mut plain).ok()?;
        (decoder.limit() > 0).then_some(plain)
    }
}
