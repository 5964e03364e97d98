//! Resources, by which a config refers to content at a URL.

use std::io::Read as _;

use super::section;

section! {
    /// A reference to content that has to be fetched or decoded.
    pub struct Resource {
        /// The content's compression: `gzip`, or unset.
        pub compression: Option<String>,
        /// The extra headers of the HTTP request (since spec 3.1).
        pub http_headers: Vec<HttpHeader>,
        /// The content's URL.
        pub source: Option<String>,
        /// The content's expected hash.
        pub verification: Verification,
    }

    /// One header of a request.
    pub struct HttpHeader {
        /// The header's name.
        pub name: String,
        /// The header's value. If unset, a parent config's header of this name is removed.
        pub value: Option<String>,
    }

    /// The expected hash of a resource.
    pub struct Verification {
        /// The hash of the content after decompression: `sha512-HEX` or, since spec 3.1, `sha256-HEX`.
        pub hash: Option<String>,
    }
}

impl Resource {
    /// Returns the decompressed contents of a `data:` URL. Returns `None` if the contents have to be fetched, are
    /// damaged, or expand to 32 MiB or more.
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
